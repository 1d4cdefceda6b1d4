package membership

import (
	"testing"
	"time"
)

// A successor inherits the gate, the machine's health, and the operator's requests.
func TestSuccessorKnowsItsSurroundings(t *testing.T) {
	cfg := Config{Node: "a", Incarnation: 1, Cluster: "test", Buckets: 256, Lease: time.Second, Interval: 100 * time.Millisecond, Weight: 100}
	c, now := New(cfg, 0), time.Duration(0)
	tick := func() {
		now += cfg.Interval
		c.Tick(now)
		c.Actions()
	}
	c.SetGate(now, true, true)
	c.SetReach(now, 3)
	c.SetDegraded(now, true)
	c.Drain(now, true)
	c.Freeze(now, true)
	for now < time.Minute {
		tick()
	}
	was := c.Snapshot(now)
	cfg.Incarnation, cfg.Shape = 2, 7
	c = c.Successor(cfg, now)
	if s := c.Snapshot(now); s.State != Joining || !s.Open.Empty() {
		t.Errorf("a new life begins as %+v", s)
	}
	for end := now + LeaseWait(cfg.Lease) + 2*cfg.Interval; now < end; {
		tick()
	}
	if s := c.Snapshot(now); s.State != Draining || s.State != was.State || !s.Frozen || !c.health.degraded.on || c.out.last.Reach != 3 {
		t.Errorf("%+v, degraded %v, reaches %d; before it was %+v", s, c.health.degraded.on, c.out.last.Reach, was)
	}
}
