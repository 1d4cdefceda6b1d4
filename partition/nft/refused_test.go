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
	var reload, watch *nftables.Conn
	for _, c := range []**nftables.Conn{&reload, &watch} {
		d.do(func() (err error) { *c, err = nftables.New(nftables.AsLasting()); return err })
		defer (*c).CloseLasting()
	}
	d.run("nft add table inet operators") // Verify reads only after a transaction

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
	if ok, err := d.filter.Verify(); !ok {
		t.Errorf("the table counts as changed: %v", err)
	}
	if <-refused == nil {
		t.Error("the kernel took the reload")
	}
}
