package membership

import (
	"testing"
	"time"
)

// A heartbeat is sent as a datagram first, so a tick may come between it and its frame.
func TestPeersSilenceDoesNotCountAsLostFrames(t *testing.T) {
	w := settledWorld(t, 2, faults{splitLAN: true})
	w.settle(t, 10*time.Second)
	c := w.nodes[0].core
	c.health.lastSharedMACFrameAt = c.now - 5*time.Second
	if !c.areSharedMACFramesLost() {
		t.Error("the frames of a peer that was heard all the time are not missed")
	}
	p := c.peers[0]
	p.markUnheard()
	next := p.heartbeat
	next.N++
	c.Receive(c.now, &next)
	c.Tick(c.now)
	if c.stats.FramesLost > 0 {
		t.Errorf("the first datagram of a peer that returns has closed this director: %s", c.Why())
	}
}
