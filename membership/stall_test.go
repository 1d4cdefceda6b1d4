package membership

import (
	"testing"
	"time"
)

func TestBriefStallIsUndoneWhileItIsProvisional(t *testing.T) {
	for seed := range uint64(36) {
		w := newWorld(seed, 2+int(seed%2), faults{router: true, localConns: true})
		w.settle(t, 10*time.Second)
		stalled := w.nodes[w.IntN(len(w.nodes))]
		var hadBucketZero []bool
		for _, n := range w.nodes {
			hadBucketZero = append(hadBucketZero, n.kernel.open.Has(0))
		}
		stall := w.randomDuration(w.lease*3/4, w.lease*time.Duration(2+seed%5))
		stalled.stalledUntil = w.now + stall
		for end := w.now + 2*maxBriefAbsence; w.now < end; w.run(w.now + time.Millisecond) {
			for i, n := range w.nodes {
				hasChanged := n.reportedOpen.Has(0) != hadBucketZero[i] || n.core.state == Fenced
				if hasChanged && n.localTime() >= n.core.ProvisionalUntil() {
					t.Fatalf("seed %d: %s stalled for %v, and the role of %s has changed\n%s", seed, stalled.name, stall, n.name, w.traceTail(40))
				}
			}
		}
		w.settle(t, 0)
	}
}

func TestLongStallIsFinal(t *testing.T) {
	for i := range 2 {
		w := settledWorld(t, 2, faults{router: true})
		w.nodes[i].stalledUntil = w.now + maxBriefAbsence
		w.settle(t, maxBriefAbsence+w.lease)
		for _, n := range w.nodes {
			if left := n.core.ProvisionalUntil() - n.localTime(); left > 0 {
				t.Errorf("%s waits for another %v", n.name, left)
			}
		}
		w.settle(t, 3*time.Second)
		if w.nodes[i].kernel.open.Has(0) {
			t.Error("bucket 0 has moved to the director that stalled")
		}
	}
}

// A majority is the operator's way to have a MASTER step down before its successor starts.
func TestNoRoleIsProvisionalUnderMajority(t *testing.T) {
	w := settledWorld(t, 3, faults{majority: true})
	for _, stalled := range w.nodes {
		stalled.stalledUntil = w.now + 3*w.lease
		w.run(w.now + 2*maxBriefAbsence)
	}
	for _, n := range w.nodes {
		if n.core.ProvisionalUntil() != 0 {
			t.Errorf("the role of %s has waited", n.name)
		}
	}
}
