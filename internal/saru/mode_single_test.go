package saru

import (
	"testing"

	"saru/membership"
)

func TestProbesAreNoClientsOfTheOwner(t *testing.T) {
	standby := membership.MemberInfo{Role: "director", Heard: true}
	unheard := membership.MemberInfo{Role: "director"}
	witness := membership.MemberInfo{Role: "witness", Heard: true}
	for name, c := range map[string]struct {
		other               membership.MemberInfo
		packets, handshakes uint64
		want                bool
	}{
		"probes alone":                  {standby, 36, 0, false},
		"more packets than probes":      {standby, 37, 0, true},
		"a rare client beside probes":   {standby, 8, 1, true},
		"one packet without a standby":  {unheard, 1, 0, true},
		"one packet beside a witness":   {witness, 1, 0, true},
		"a handshake from before a cut": {unheard, 0, 1, false},
	} {
		earlier := ownerTraffic{packets: 1000, handshakes: 100}
		now := ownerTraffic{packets: earlier.packets + c.packets, handshakes: earlier.handshakes + c.handshakes}
		if got := now.showsClientsSince(earlier, []membership.MemberInfo{c.other}); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
