package daemons

import (
	"net/netip"
	"strings"
	"testing"

	"saru/syncproto/peer"
)

func TestFirewallAroundSyncdIsNamedWithBothCauses(t *testing.T) {
	st := &syncdStatus{
		Synced: true, Peers: []peer.PeerStatus{{Name: "d1", State: "silent"}},
		DegradedReason: "in any words", IsLoopbackBlocked: true,
	}
	all := findSyncdFaults(st, []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")}, OtherDirectors{Count: 1})
	if len(all) != 2 {
		t.Fatalf("%+v", all)
	}
	for i, cause := range []string{"UDP port 8848 on lo", "does not hear the syncd of d1"} {
		if f := all[i]; !strings.Contains(f.Message, cause) || !strings.Contains(f.Remedy, "saru check --firewall") {
			t.Error(f.Text())
		}
	}
}

func TestLostEventsOfSyncdOnlyWarn(t *testing.T) {
	for _, isCatchingUp := range []bool{false, true} {
		all := findSyncdFaults(&syncdStatus{DegradedReason: "in any words", IsCatchingUp: isCatchingUp}, nil, OtherDirectors{})
		if len(all) != 1 || all[0].Degrades() == isCatchingUp {
			t.Errorf("syncd is catching up: %t; the faults are %+v", isCatchingUp, all)
		}
	}
}

func TestOverloadOfSyncdWarnsAndMovesNoClient(t *testing.T) {
	for _, st := range []syncdStatus{{Synced: true, IsShedding: true}, {Synced: true, HasBacklog: true}} {
		all := findSyncdFaults(&st, []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")}, OtherDirectors{})
		if len(all) != 1 || all[0].Degrades() || all[0].Impact != losesConnections {
			t.Errorf("%+v", all)
		}
	}
}
