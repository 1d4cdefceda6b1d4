package partition

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"saru/internal/base/prefix"
)

// randomVIPs returns addresses and networks within 10.9.0.0/28 that do not overlap.
func randomVIPs(r *rand.Rand) (vips []netip.Prefix) {
	for range 1 + r.IntN(5) {
		v := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 9, 0, byte(r.IntN(16))}), []int{29, 30, 32, 32}[r.IntN(4)]).Masked()
		if !slices.ContainsFunc(vips, v.Overlaps) {
			vips = append(vips, v)
		}
	}
	return vips
}

func TestPlanWithOtherVIPsDividesCommonAddressesAlike(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		p := Plan{VIPs: randomVIPs(r), Buckets: 256, Default: Division{Sense: SrcPort}}
		for _, v := range p.VIPs {
			host := Hosts(v.Addr())[0]
			for i, s := range []Service{{VIP: v}, {VIP: host}, {VIP: host, Proto: TCP}, {VIP: host, Proto: TCP, Port: 80}} {
				if s.Division = (Division{Sense: SrcAddr, Bits4: 8 + i}); r.IntN(2) == 0 && (i > 0 || v != host) {
					p.Services = append(p.Services, s)
				}
			}
		}
		vips := randomVIPs(r)
		was, errWas := NewDivider(p)
		is, errIs := NewDivider(p.WithVIPs(vips))
		both, errBoth := NewDivider(p.WithVIPs(prefix.Union(p.VIPs, vips)))
		if errWas != nil || errIs != nil || errBoth != nil {
			t.Fatalf("%+v with %v: %v, %v, %v", p, vips, errWas, errIs, errBoth)
		}
		for a := netip.MustParseAddr("10.9.0.0"); a.As4()[3] < 16; a = a.Next() {
			if both.IsVIP(a) != (was.IsVIP(a) || is.IsVIP(a)) {
				t.Fatalf("%v and %v together are %v", p.VIPs, vips, both.VIPs)
			}
			for _, e := range []Endpoint{{TCP, a, 80}, {TCP, a, 81}, {UDP, a, 80}} {
				to := netip.AddrPortFrom(a, e.Port)
				if was.IsVIP(a) && is.IsVIP(a) && is.DivisionOf(e.Proto, to) != was.DivisionOf(e.Proto, to) {
					t.Fatalf("%+v with %v divides %v differently", p, vips, e)
				}
			}
		}
		// A filter takes these steps.
		for _, step := range [][2]*Divider{{was, both}, {both, is}, {was, is}} {
			if _, err := step[0].IdentityChange().Next(Prepared, step[1].Plan, step[1].Plan); err != nil {
				t.Fatalf("from %+v to %+v: %v", step[0].Plan, step[1].Plan, err)
			}
		}
	}
}

func TestChangeOfVIPsMustNotDivideThoseThatStayDifferently(t *testing.T) {
	stays := Hosts(netip.MustParseAddr("10.9.0.100"))
	p := Plan{VIPs: stays, Buckets: 256, Default: Division{Sense: SrcPort}}
	c, err := NewChangeFromPlans(p, p)
	if err != nil {
		t.Fatal(err)
	}
	p = p.WithVIPs(append(Hosts(netip.MustParseAddr("10.9.0.101")), stays...))
	p.Services = []Service{{VIP: stays[0], Division: OutboundDivision}}
	if _, err := c.Next(Prepared, p, p); err == nil {
		t.Error("the filter would admit other flows without a vote")
	}
}
