package nftable

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
)

// Merged ranges hold exactly the addresses of their networks, and survive the way through a set.
func TestRangesHoldExactlyTheirNetworks(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		// The last block shows whether the highest address works.
		at := func(n int) netip.Addr { return netip.AddrFrom4([4]byte{255, 255, 255, byte(n)}) }
		var networks []netip.Prefix
		for range 1 + random.IntN(12) {
			p := netip.PrefixFrom(at(random.IntN(256)), 27+random.IntN(6)).Masked()
			networks = append(networks, p)
		}
		ranges := RangesOfFamily(networks, true)
		for n := range 256 {
			if want := slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(at(n)) }); RangesContain(ranges, at(n)) != want {
				t.Fatalf("%v in %v: want %v", at(n), networks, want)
			}
		}
	}
}
