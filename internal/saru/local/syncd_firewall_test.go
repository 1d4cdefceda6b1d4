package local

import (
	"net/netip"
	"strings"
	"testing"
)

func TestFirewallAroundSyncdIsNamedWithBothCauses(t *testing.T) {
	st := &syncdStatus{
		Synced: true, Peers: []syncdPeer{{Name: "d1", State: "silent"}},
		Degraded: "capture: inject: 1 datagrams to 224.0.0.81:8848 did not arrive over lo within 200ms; let no firewall drop them",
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
