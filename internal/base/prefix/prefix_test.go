package prefix

import (
	"fmt"
	"net/netip"
	"testing"

	"pgregory.net/rapid"
)

// Get agrees with a linear search over all networks.
func TestGetFindsLongestPrefix(t *testing.T) {
	addr := rapid.Custom(func(t *rapid.T) netip.Addr {
		if rapid.Bool().Draw(t, "IPv4") {
			return netip.AddrFrom4([4]byte{10, 9, byte(rapid.IntRange(0, 3).Draw(t, "network")), byte(rapid.IntRange(0, 255).Draw(t, "host"))})
		}
		a := netip.MustParseAddr("2001:db8::").As16()
		a[7], a[15] = byte(rapid.IntRange(0, 3).Draw(t, "network")), byte(rapid.IntRange(0, 255).Draw(t, "host"))
		return netip.AddrFrom16(a)
	})
	rapid.Check(t, func(t *rapid.T) {
		var m Map[int]
		var all []netip.Prefix
		for i := range rapid.IntRange(0, 20).Draw(t, "networks") {
			a := addr.Draw(t, "address")
			p := netip.PrefixFrom(a, rapid.IntRange(0, a.BitLen()).Draw(t, "bits")).Masked()
			m.Set(p, i)
			all = append(all, p)
		}
		a := addr.Draw(t, "wanted")
		want, bits := 0, -1
		for i, p := range all {
			if p.Contains(a) && p.Bits() >= bits {
				want, bits = i, p.Bits()
			}
		}
		if got, ok := m.Get(a); ok != (bits >= 0) || got != want {
			t.Errorf("%v in %v: %d, %v; want %d", a, all, got, ok, want)
		}
	})
}

// A lookup needs one map for each prefix length, however many networks there are.
func TestNetworksOfOnePrefixLengthShareOneMap(t *testing.T) {
	var m Map[int]
	for i := range 4096 {
		m.Set(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 9, byte(i >> 8), byte(i)}), 32), i)
	}
	if len(m.v4Groups) != 1 || len(m.v6Groups) != 0 {
		t.Errorf("a look-up asks %d maps of IPv4 and %d of IPv6", len(m.v4Groups), len(m.v6Groups))
	}
}

func TestInvalidMappedAndZonedAddressesMatchNothing(t *testing.T) {
	var m Map[int]
	if m.Contains(netip.MustParseAddr("10.9.0.1")) {
		t.Error("an empty map contains an address")
	}
	m.Set(netip.Prefix{}, 1)
	m.Set(netip.MustParsePrefix("10.9.0.0/24"), 1)
	m.Set(netip.MustParsePrefix("fe80::/10"), 1)
	for _, a := range []netip.Addr{{}, netip.MustParseAddr("::ffff:10.9.0.1"), netip.MustParseAddr("fe80::1%eth0")} {
		if m.Contains(a) {
			t.Errorf("%v is contained; netip.Prefix.Contains says no", a)
		}
	}
}

func BenchmarkGet(b *testing.B) {
	for _, n := range []int{1, 64, 512} {
		b.Run(fmt.Sprintf("networks=%d", n), func(b *testing.B) {
			var m Map[int]
			addrs := make([]netip.Addr, n)
			for i := range addrs {
				addrs[i] = netip.AddrFrom4([4]byte{10, 9, byte(i >> 8), byte(i)})
				m.Set(netip.PrefixFrom(addrs[i], 32), i)
			}
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				if _, ok := m.Get(addrs[i%n]); !ok {
					b.Fatal("not found")
				}
			}
		})
	}
}
