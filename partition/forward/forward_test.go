package forward

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/desired"
	"saru/partition"
	"saru/partition/nft"
	"saru/test/testnet"
)

// Whatever somebody takes away of what hands frames on, it is seen and put back.
func TestForwarderIsKept(t *testing.T) {
	p := newPair(t)
	var f *Forwarder
	must(t, testnet.Within(p.director, func() error {
		eth0, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		f, err = Open(nft.Config{
			Name: "saru", Interface: "eth0", MAC: eth0.Attrs().HardwareAddr, ShareID: 1, Fragments: 1000, Own: true, Lease: time.Second,
			Plan: partition.Plan{VIPs: []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")}, Buckets: 256, Default: partition.Division{Sense: partition.SrcPort}},
		})
		return err
	}))
	must(t, f.Set(nft.Routes{All: []nft.MAC{{2, 2}}, Open: map[int]nft.MAC{7: {2, 2}}}))
	for _, c := range []struct{ done, named string }{
		{"true", ""},
		{"nft flush table netdev saru_forward", "the table saru_forward"},
		{"nft delete table netdev saru_forward", "the table saru_forward"},
		{"tc qdisc del dev eth0 clsact", "the fence on eth0"},
	} {
		p.run(p.director, c.done)
		look, err := desired.Reconcile(f)
		must(t, err)
		if says := strings.Join(look.Restored, "; "); len(look.Broken) > 0 || (says == "") != (c.named == "") || !strings.Contains(says, c.named) {
			t.Errorf("%s: %+v, want %q restored", c.done, look, c.named)
		}
		if out := p.run(p.director, "nft list map netdev saru_forward open"); !strings.Contains(out, "02:02:00:00:00:00") {
			t.Errorf("%s: frames are not handed on as before: %s", c.done, out)
		}
	}
	must(t, testnet.Within(p.director, func() error { return errors.Join(f.Close(), f.Close()) }))
}
