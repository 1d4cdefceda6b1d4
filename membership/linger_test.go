package membership

import (
	"testing"
	"time"

	"saru/partition"
)

// A director that drained still serves the flows that it had. When that ends while its
// kernel is busy with another change, it does not say that it is ready for those buckets:
// their holder would hand them over, and their connections are not here.
func TestEndOfLingeringIsNoReadiness(t *testing.T) {
	w := calm(t, 2, faults{steady: true})
	n := w.nodes[1]
	n.does(func(c *Core, now time.Duration) { c.Drain(now, true) })
	w.settle(t, DefaultLinger/2)
	c := n.core
	if !c.kernel.open.Empty() || c.kernel.established.Empty() {
		t.Fatalf("%s has %s open and serves the flows of %s", n.name, c.kernel.open, c.kernel.established)
	}
	c.kernel.applyPending, c.kernel.pendingEstablished, c.handover.lingering = true, c.kernel.established, partition.Set{}
	var hb Heartbeat
	if c.composeHeartbeat(&hb); !hb.Rest.Empty() {
		t.Errorf("%s says that it is ready for %s", n.name, hb.Rest)
	}
}
