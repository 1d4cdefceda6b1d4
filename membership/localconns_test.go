package membership

import (
	"testing"
	"time"
)

func TestStalledDirectorAdmitsItsLocalConnectionsAgain(t *testing.T) {
	for _, hasLocalConns := range []bool{true, false} {
		for i := range 3 {
			w := settledWorld(t, 3, faults{localConns: hasLocalConns})
			n := w.nodes[i]
			had := n.kernel.established
			// A drained director gets no bucket back by the assignment.
			n.call(func(c *Core, now time.Duration) { c.Drain(now, true) })
			n.stalledUntil = w.now + time.Second
			w.settle(t, 3*time.Second)
			if has := n.kernel.establishedBuckets(w.now); has.Contains(had) != hasLocalConns {
				t.Errorf("with local connections %t, %s had %v and has %v", hasLocalConns, n.name, had, has)
			}
		}
	}
}

func TestKeptConnectionsBreakNoRule(t *testing.T) {
	for _, f := range []faults{
		{localConns: true, stalls: true, kills: true, drain: true, slowFilter: true, flush: true, drop: 0.02},
		{localConns: true, stalls: true, cuts: true, drop: 0.02},
		{localConns: true, stalls: true, cuts: true, majority: true, witnesses: 1},
	} {
		for seed := range uint64(4) {
			if w := simulate(seed, f); len(w.failures) > 0 {
				t.Errorf("seed %d: %v", seed, w.failures)
			}
		}
	}
}
