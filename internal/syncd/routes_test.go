package syncd

import (
	"strings"
	"testing"

	"saru/internal/testnet"
)

// In a routed network the route to a dead director is withdrawn. The others go on
// mirroring, also if it is the first of sync.peers.
func TestRouteToTheFirstPeerIsLost(t *testing.T) {
	l := newDaemons(t, 2, envProcess)
	l.sync = "peers = [\"10.97.0.9\", \"10.97.0.1\", \"10.97.0.2\"]\n"
	l.sh(1, "ip route add unreachable 10.97.0.9")
	l.start(0)
	l.start(1)
	l.reaches(0, "10.97.0.2")
	l.reaches(1, "10.97.0.1")

	l.sh(1, "ip route add unreachable 10.97.0.1") // only its own address is left
	testnet.Await(t, "d2 is degraded", func() bool { return strings.Contains(l.status(1).Degraded, "no route") })
}
