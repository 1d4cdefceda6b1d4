package forward

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"pgregory.net/rapid"

	"saru/internal/desired"
	"saru/partition"
	"saru/partition/nft"
	"saru/test/lib/testnet"
)

func (p *hostPair) openForwarder(t *testing.T, program Program) (f *Forwarder) {
	must(t, testnet.Within(p.director, func() error {
		eth0, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		f, err = Open(nft.Config{
			Name: "saru", Interface: "eth0", MAC: eth0.Attrs().HardwareAddr, ShareID: 1, Fragments: 1000, Own: true, Lease: time.Second,
			Plan: partition.Plan{VIPs: []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")}, Buckets: 256, Default: partition.Division{Sense: partition.SrcPort}},
		}, program)
		return err
	}))
	return f
}

// If another program removes the Fence or the forwarding rules, Reconcile notices and restores
// them.
func TestReconcileRestoresFenceAndRules(t *testing.T) {
	p := newHostPair(t)
	f := p.openForwarder(t, nil)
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
		if restored := strings.Join(look.RepairedDifferences, "; "); len(look.RemainingDifferences) > 0 || (restored == "") != (c.named == "") || !strings.Contains(restored, c.named) {
			t.Errorf("%s: %+v, want %q restored", c.done, look, c.named)
		}
		if out := p.run(p.director, "nft list map netdev saru_forward open"); !strings.Contains(out, "7 : 02:02:00:00:00:00") {
			t.Errorf("%s: frames are not handed on as before: %s", c.done, out)
		}
	}
	must(t, testnet.Within(p.director, func() error { return errors.Join(f.Close(), f.Close()) }))
}

// idleProgram stands for the BPF filter, which the tests of package nft run.
type idleProgram struct{}

func (idleProgram) SetRoutes(nft.Routes, time.Duration) error   { return nil }
func (idleProgram) CountForwarded() (nft.ForwarderStats, error) { return nft.ForwarderStats{}, nil }

// A crash or a saved ruleset can leave a table whose old routes would take this director's packets away.
func TestNoTableStaysBesideProgram(t *testing.T) {
	p := newHostPair(t)
	const addTable = "nft add table netdev saru_forward"
	hasTable := func() bool { return strings.Contains(p.run(p.director, "nft list tables"), "saru_forward") }
	p.run(p.director, addTable)
	f := p.openForwarder(t, idleProgram{})
	if hasTable() {
		t.Error("a table from before the start stays")
	}
	for _, done := range []string{"true", addTable, "tc qdisc del dev eth0 clsact"} {
		p.run(p.director, done)
		look, err := desired.Reconcile(f)
		must(t, err)
		if hasTable() || len(look.RemainingDifferences) > 0 || (len(look.RepairedDifferences) == 0) != (done == "true") {
			t.Errorf("%s: %+v; a table stays: %t", done, look, hasTable())
		}
	}
	must(t, f.ReplaceProgram())
	if look, err := desired.Reconcile(f); err != nil || !hasTable() || len(look.RepairedDifferences) > 0 {
		t.Errorf("without the program: %+v, %v", look, err)
	}
	must(t, testnet.Within(p.director, f.Close))
}

var mac2, mac3 = nft.MAC{2, 2}, nft.MAC{2, 3}

func TestRoutesFollowBucketOwnersDuringMove(t *testing.T) {
	b := partition.SetOf
	for _, c := range []struct {
		name       string
		open, rest partition.Set
		others     []Director
		toOpen     map[int]nft.MAC
		toRest     map[int]nft.MAC
		held       partition.Set
	}{
		{"all is ours", b(1, 2), b(1, 2), nil, nil, nil, b(1, 2)},
		{
			"each its own", b(1), b(1),
			[]Director{{mac2, b(2), b(2)}, {mac3, b(3), b(3)}},
			map[int]nft.MAC{2: mac2, 3: mac3},
			map[int]nft.MAC{2: mac2, 3: mac3},
			b(1),
		},
		{
			"another readies itself for ours", b(1), b(1),
			[]Director{{mac2, b(), b(1)}},
			nil, nil, b(1),
		},
		{
			"ours is released, nobody opens", b(), b(1),
			[]Director{{mac2, b(), b(1)}},
			nil, nil, b(1),
		},
		{
			"ours has gone, we linger", b(), b(1),
			[]Director{{mac2, b(1), b(1)}},
			map[int]nft.MAC{1: mac2},
			map[int]nft.MAC{1: mac2},
			b(1),
		},
		{
			"between two others, nobody opens", b(), b(),
			[]Director{{mac3, b(), b(1)}, {mac2, b(), b(1)}},
			nil,
			map[int]nft.MAC{1: mac2},
			b(),
		},
		{
			"between two others, one opens", b(), b(),
			[]Director{{mac2, b(), b(1)}, {mac3, b(1), b(1)}},
			map[int]nft.MAC{1: mac3},
			map[int]nft.MAC{1: mac3},
			b(),
		},
	} {
		r := RoutesOf(c.open, c.rest, c.others)
		if !equalRoutes(r.Open, c.toOpen) || !equalRoutes(r.Rest, c.toRest) || r.Held != c.held || len(r.All) != len(c.others) {
			t.Errorf("%s: %+v", c.name, r)
		}
	}
}

func equalRoutes(a, b map[int]nft.MAC) bool {
	for k, v := range a {
		if b[k] != v {
			return false
		}
	}
	return len(a) == len(b)
}

// For any claims of the peers, a route leads only to a director that claims the bucket, and no
// bucket that is open here is forwarded.
func TestRoutesLeadOnlyToDirectorsThatClaimTheBucket(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		set := func(what string) (s partition.Set) {
			for _, b := range rapid.SliceOfN(rapid.IntRange(0, 31), 0, 40).Draw(t, what) {
				s.Add(b)
			}
			return s
		}
		open := set("open")
		rest := open.Union(set("rest"))
		var others []Director
		by := map[nft.MAC]Director{}
		for i := range rapid.IntRange(0, 40).Draw(t, "others") {
			o := Director{MAC: nft.MAC{2, byte(i)}, Open: set("open")}
			o.Rest = o.Open.Union(set("rest"))
			others, by[o.MAC] = append(others, o), o
		}
		r := RoutesOf(open, rest, others)
		for b, mac := range r.Open {
			if o := by[mac]; !o.Open.Has(b) || open.Has(b) {
				t.Errorf("what opens bucket %d goes to %v", b, mac)
			}
		}
		for b, mac := range r.Rest {
			if o := by[mac]; !o.Rest.Has(b) || open.Has(b) {
				t.Errorf("rest of bucket %d goes to %v", b, mac)
			}
		}
		if len(r.All) > nft.MaxPeers || r.Held != rest {
			t.Errorf("%d peers, held %v", len(r.All), r.Held)
		}
	})
}
