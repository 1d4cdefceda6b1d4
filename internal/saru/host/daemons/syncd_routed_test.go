package daemons

import (
	"net/netip"
	"testing"

	"saru/syncproto/peer"
)

// Several clusters of saru may share one mesh of syncds, so live peers can outnumber the directors.
func TestEverySilentSyncdCountsInModeRouted(t *testing.T) {
	st := &syncdStatus{Synced: true, Peers: []peer.PeerStatus{{Name: "d2", State: "silent"}, {Name: "e1", State: "live"}}}
	for isRouted, want := range map[bool]int{false: 0, true: 1} {
		found := findSyncdFaults(st, []netip.Prefix{netip.MustParsePrefix("192.0.2.10/32")}, OtherDirectors{Count: 1, MayBeInOtherClusters: isRouted})
		if len(found) != want {
			t.Errorf("routed %v: %+v, want %d faults", isRouted, found, want)
		}
	}
}
