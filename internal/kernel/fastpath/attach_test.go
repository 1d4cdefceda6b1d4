package fastpath_test

import (
	"errors"
	"reflect"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/fastpath"
	"saru/test/need"
	"saru/test/testnet"
)

func (d *director) countQdiscs(name string) (n int) {
	link, err := d.h.LinkByName(name)
	must(d.t, err)
	all, err := d.h.QdiscList(link)
	must(d.t, err)
	for _, q := range all {
		if q.Type() == "clsact" {
			n++
		}
	}
	return n
}

func (d *director) expectPlacements(want ...fastpath.Placement) {
	d.t.Helper()
	var got []fastpath.Placement
	d.do(func() (err error) { got, err = d.path.Attach(); return err })
	if !reflect.DeepEqual(got, want) {
		d.t.Fatalf("got %+v, want %+v", got, want)
	}
}

func TestProgramsFollowTheInterfaces(t *testing.T) {
	need.Kernel(t, need.CountedClock)
	need.BPF(t)
	need.Capabilities(t, unix.CAP_SYS_ADMIN)
	d := &director{t: t, ns: testnet.NewNamespace(t)}
	d.h = testnet.Handle(t, d.ns)
	open := func() (err error) {
		d.path, err = fastpath.Open(fastpath.Config{ShareID: 1, WantsXDP: true})
		return err
	}
	d.do(open)
	d.addTap(0)
	card := fastpath.Placement{Interface: "tap0", Hook: fastpath.XDP}
	d.expectPlacements(card)

	testnet.AddVeth(t, d.h, "veth0", testnet.NewNamespace(t), "peer")
	d.expectPlacements(card)
	testnet.LinkUp(t, d.h, "veth0")
	veth := fastpath.Placement{Interface: "veth0", Hook: fastpath.TC}
	d.expectPlacements(card, veth)

	link, err := d.h.LinkByName("veth0")
	must(t, err)
	must(t, d.h.QdiscDel(&netlink.GenericQdisc{QdiscType: "clsact", QdiscAttrs: netlink.QdiscAttrs{LinkIndex: link.Attrs().Index, Parent: netlink.HANDLE_CLSACT}}))
	d.expectPlacements(card, veth)
	if d.countQdiscs("veth0") != 1 {
		t.Error("removed programs were not restored")
	}

	testnet.AddBridge(t, d.h, "br0")
	bridge, err := d.h.LinkByName("br0")
	must(t, err)
	must(t, d.h.LinkSetMaster(link, bridge))
	d.expectPlacements(card, fastpath.Placement{Interface: "br0", Hook: fastpath.TC})
	must(t, d.path.Close())
	if d.countQdiscs("veth0")+d.countQdiscs("br0")+d.countQdiscs("tap0") != 0 || d.link(0).Attrs().Xdp.Attached {
		t.Error("programs are left")
	}

	d.do(open)
	defer d.path.Close()
	var removed []string
	d.do(func() (err error) {
		_, attachErr := d.path.Attach()
		removed, err = fastpath.RemoveLeftovers()
		return errors.Join(attachErr, err)
	})
	if len(removed) != 4 || d.countQdiscs("br0")+d.countQdiscs("tap0") != 0 {
		t.Errorf("of a crash's leftovers these were removed: %q", removed)
	}
}
