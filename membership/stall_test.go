package membership

import (
	"slices"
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
func TestHolderThatIsCutOffStepsDownAtOnceUnderMajority(t *testing.T) {
	for _, single := range []bool{false, true} {
		w := settledWorld(t, 3, faults{majority: true, single: single})
		holder := w.nodes[slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.kernel.open.Has(0) })]
		holder.inbound.loss, holder.outbound.loss = 1, 1
		w.runUntil(t, "the holder closes", func() bool { return !holder.reportedOpen.Has(0) })
		if left := holder.core.ProvisionalUntil() - holder.localTime(); left > 0 {
			t.Errorf("single: %t: its role waits for %v", single, left)
		}
		if slices.ContainsFunc(w.nodes, func(n *simNode) bool { return n.kernel.open.Has(0) }) {
			t.Errorf("single: %t: the successor has started already", single)
		}
	}
}

// An owner that has stalled keeps its role only until it hears of its successor.
func TestStalledOwnerStepsDownWhenItHearsOfTakeover(t *testing.T) {
	for _, f := range []faults{{router: true}, {majority: true, witnesses: 1}} {
		f.single = true
		f.preference = &Preference{}
		w := settledWorld(t, 2, f)
		owner := w.nodes[slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.kernel.open.Has(0) })]
		owner.stalledUntil = w.now + 3*w.lease
		w.settle(t, 3*w.lease+w.interval)
		if left := owner.core.ProvisionalUntil() - owner.localTime(); left > 0 {
			t.Errorf("majority: %t: its role waits for %v", f.majority, left)
		}
	}
}
