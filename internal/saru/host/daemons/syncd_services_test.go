package daemons

import (
	"testing"
	"time"

	"saru/syncproto/peer"
)

func TestLackedServiceMovesClientsUnlessAChangeExplainsIt(t *testing.T) {
	agrees := &syncdStatus{Synced: true, Peers: []peer.PeerStatus{{Name: "d2", State: "up"}}}
	lacks := &syncdStatus{Synced: true, Peers: []peer.PeerStatus{{Name: "d2", State: "up", OnlyThere: []string{"10.9.0.100:53/udp"}}}}
	for name, c := range map[string]struct {
		// before runs on a director with two services.
		before       func(d *director)
		wantDegraded bool
	}{
		"the peer has a new service": {func(d *director) { d.pass(time.Minute, agrees, nil) }, false},
		"an earlier removal on all": {func(d *director) {
			d.pass(time.Minute, agrees, nil)
			d.unguardedServices--
			d.pass(time.Minute, agrees, nil)
		}, false},
		"it has lost the service": {func(d *director) {
			d.pass(time.Minute, agrees, nil)
			d.unguardedServices--
			d.pass(10*time.Second, agrees, nil)
		}, true},
		"it has started alone with an old file": {func(d *director) {
			d.pass(time.Minute, syncedAlone, nil)
			d.pass(10*time.Second, agrees, nil)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDirector(t)
			d.unguardedServices = 2
			c.before(d)
			d.pass(time.Hour, lacks, nil)
			d.assertFaults("after an hour", "IPVS lacks services")
			if d.isDegraded() != c.wantDegraded {
				t.Errorf("degraded: %t", d.isDegraded())
			}
		})
	}
}
