package membership

import (
	"testing"
	"time"

	"saru/internal/claim"
)

// splitOffTwo returns a world in which d0 has been apart from d1 and d2 for a while. Only d0 has
// had clients, so the others lack its newer connections.
func splitOffTwo(seed uint64, areDegraded bool) *world {
	w := newWorld(seed, 3, faults{cuts: true, moves: true})
	w.run(4 * time.Second)
	w.cutOff(0, 1, 2)
	w.run(w.now + 2*time.Second)
	for _, n := range w.nodes[1:] {
		n.call(func(c *Core, now time.Duration) { c.SetDegraded(now, areDegraded) })
	}
	w.run(w.now + 4*time.Second + w.randomDuration(0, simInterval))
	return w
}

// The smaller side may hand buckets over, but it must not close them.
func TestDegradedSideLosesConflictAfterSplit(t *testing.T) {
	for seed := range uint64(10) {
		w := splitOffTwo(seed, true)
		w.heal()
		for end := w.now + time.Second; w.now < end; w.run(w.now + time.Millisecond) {
			if w.nodes[0].kernel.established != w.allBuckets {
				t.Fatalf("seed %d: the director that had the clients closed buckets\n%s", seed, w.dump())
			}
		}
		w.run(w.now + 3*time.Second)
		w.wantBucketCounts(t, "after the split", simBuckets, 0, 0)
	}
}

// A director that has a bucket open from its side of a split has not fetched its connections.
func TestBucketInConflictIsNotHandedOver(t *testing.T) {
	w := splitOffTwo(1, false)
	w.heal()
	w.run(w.now + 4*time.Second)
	c := w.nodes[0].core
	taker := c.peers[0]
	c.holder.RecordReadBack(c.now, &claim.Filter{Open: w.allBuckets, Established: w.allBuckets})
	taker.heartbeat.Heard[0] = Echo{c.id, c.cfg.Incarnation, c.holder.RecordHeartbeat(c.now, &claim.Heartbeat{Open: w.allBuckets}).Seq()}
	if s := c.bucketsToRelease(); taker.heartbeat.Open.Empty() || !s.Empty() {
		t.Errorf("%d buckets are released to directors that have them open", s.Len())
	}
}

// Under a long lease the next tick may be a quarter of a second away.
func TestOverlapAfterSplitEndsSoonUnderLongLease(t *testing.T) {
	for seed := range uint64(10) {
		w := newWorld(seed, 2, faults{router: true, cuts: true, quickTicks: true})
		w.lease, w.interval, w.arm = convertedLease, convertedLease/6, convertedLease/3
		w.settle(t, 10*w.lease)
		w.cutOff(0, 1)
		w.settle(t, w.randomDuration(2*w.lease, 3*w.lease))
		w.heal()
		if both := w.runMeasuringOverlap(w.lease); both == 0 || both > overlapBound {
			t.Errorf("seed %d: both accept for %v", seed, both)
		}
	}
}

// The holder loses all its buckets, and gets some back only seconds later.
func TestConflictEndsWhenLoserHasClosedEverything(t *testing.T) {
	for seed := range uint64(4) {
		w, holder, _ := newPairWithDeafHolder(t, seed, simLease)
		holder.inbound.loss = 0
		w.run(w.now + 30*time.Second)
		stats := holder.core.stats
		if counted := time.Duration(stats.ConflictMicros) * time.Microsecond; stats.Conflicts == 0 || counted > overlapBound {
			t.Errorf("seed %d: a conflict over %d buckets is counted as %v", seed, stats.Conflicts, counted)
		}
	}
}
