package verdict

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func TestSessionCountsForTheFamiliesThatItCanCarry(t *testing.T) {
	// A peer with a minus sign is down.
	parse := func(text string) (peers []BGPPeer) {
		for word := range strings.FieldsSeq(text) {
			addr, isDown := strings.CutPrefix(word, "-")
			peers = append(peers, BGPPeer{Addr: netip.MustParseAddr(addr), IsUp: !isDown})
		}
		return peers
	}
	for name, c := range map[string]struct {
		own, others string
		has4, has6  bool
	}{
		"one for each family":               {"10.1.1.1 2001:db8::1", "", true, true},
		"one of them is down":               {"10.1.1.1 -2001:db8::1", "", true, false},
		"all have one for both":             {"10.1.1.1", "10.1.2.1", true, true},
		"only another has the second":       {"10.1.1.1", "10.1.2.1 2001:db8::1", true, false},
		"unnumbered beside a numbered peer": {"fe80::1", "10.1.2.1 2001:db8::1", true, true},
		"link-local beside its own IPv4":    {"-10.1.1.1 fe80::1", "", false, true},
		"a provider's link-local IPv4":      {"169.254.255.1", "2001:db8::1", true, false},
	} {
		own := parse(c.own)
		all := slices.Concat(own, parse(c.others))
		has4 := HasSessionFor(netip.MustParseAddr("192.0.2.10"), own, all)
		has6 := HasSessionFor(netip.MustParseAddr("2001:db8:53::53"), own, all)
		if has4 != c.has4 || has6 != c.has6 {
			t.Errorf("%s: IPv4 %t, IPv6 %t", name, has4, has6)
		}
	}
}
