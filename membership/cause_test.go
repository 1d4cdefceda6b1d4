package membership

import (
	"testing"
	"time"
)

// Two directors tick at the same instants. So one heartbeat can arrive just before a tick and
// the next just after one, although both are on time.
func TestPunctualDirectorThatDrainsIsNotCalledUnreachable(t *testing.T) {
	w := settledWorld(t, 2, faults{})
	w.nodes[1].call(func(c *Core, now time.Duration) { c.Drain(now, true) })
	w.settle(t, 15*time.Second)
	w.nodes[0].call(func(c *Core, _ time.Duration) {
		p := c.peers[0]
		p.missedTicks = suspectAfterMissedTicks
		if got := c.causeOfLostSeat(&Seat{Node: p.id, Inc: p.incarnation}); got != Drains {
			t.Errorf("the cause is %q, want %q", got, Drains)
		}
	})
}
