package nft_test

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/google/nftables"
)

// Firewall files begin with "flush ruleset". If such a file is only checked (nft -c), or the
// kernel refuses it, the table stays. But the kernel counts it as empty meanwhile.
func TestRefusedReloadIsNoChange(t *testing.T) {
	d := newNetwork(t, 1, config(time.Minute)).directors[0]
	d.run("nft add table inet operators") // Verify reads only after a transaction
	d.duringRefusedReload(func() {
		if ok, err := d.filter.Verify(); !ok {
			t.Errorf("the table counts as changed: %v", err)
		}
	})
}

// An added chain shows only in the kernel's count. No transaction follows the refused one.
func TestRefusedReloadHidesNoChain(t *testing.T) {
	d := newNetwork(t, 1, config(time.Minute)).directors[0]
	d.run("nft add chain inet saru more { type filter hook input priority 0 ; policy drop ; }")
	d.duringRefusedReload(func() { d.filter.Verify() })
	if ok, err := d.filter.Verify(); ok || err != nil {
		t.Errorf("after the reload: %v, %v", ok, err)
	}
}

// duringRefusedReload calls f while the kernel works on a reload that it will refuse.
func (d *director) duringRefusedReload(f func()) {
	t := d.t
	var reload, watch *nftables.Conn
	for _, c := range []**nftables.Conn{&reload, &watch} {
		d.do(func() (err error) { *c, err = nftables.New(nftables.AsLasting()); return err })
		defer (*c).CloseLasting()
	}

	reload.FlushRuleset()
	table := reload.AddTable(&nftables.Table{Name: "firewall", Family: nftables.TableFamilyINet})
	blocked := &nftables.Set{Table: table, Name: "blocked", KeyType: nftables.TypeIPAddr}
	must(t, reload.AddSet(blocked, nil))
	addresses := make([]nftables.SetElement, 100_000)
	for i := range addresses {
		addresses[i].Key = binary.BigEndian.AppendUint32(nil, uint32(i))
	}
	for some := range slices.Chunk(addresses, 1000) {
		must(t, reload.SetAddElements(blocked, some))
	}
	reload.DelChain(&nftables.Chain{Name: "missing", Table: table})
	refused := make(chan error, 1)
	go func() { refused <- reload.Flush() }()

	for begun := false; !begun && len(refused) == 0; time.Sleep(time.Millisecond) {
		ours, err := watch.ListTableOfFamily("saru", nftables.TableFamilyINet)
		must(t, err)
		begun = ours.Use == 0
	}
	f()
	if <-refused == nil {
		t.Error("the kernel took the reload")
	}
}
