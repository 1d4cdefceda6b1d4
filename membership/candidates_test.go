package membership

import (
	"testing"
	"time"
)

// outageBesidePingLoss lets d0 have an outage, and d1 reach only some of the two ping nodes. The
// order of the two events decides which of them is the senior.
func (w *world) outageBesidePingLoss(t *testing.T, reached int, isOutageFirst bool) {
	t.Helper()
	w.nodes[0].setReach(2)
	w.nodes[1].setReach(2)
	events := [...]func(){
		func() { w.nodes[1].setReach(reached) },
		func() { w.nodes[0].setOutage(true) },
	}
	if isOutageFirst {
		events[0], events[1] = events[1], events[0]
	}
	for _, event := range events {
		event()
		w.settle(t, DefaultHysteresis+5*time.Second)
	}
}

// setReach tells a node of any version how many ping nodes answer it.
func (n *simNode) setReach(pingNodes int) {
	n.input(n.run, func() { n.activeCore().SetReach(n.localTime(), pingNodes) })
}

// setOutage makes a node of any version announce an outage, or its end.
func (n *simNode) setOutage(on bool) {
	c := n.activeCore().(interface {
		SetDegraded(now time.Duration, on bool)
		SetWeight(now time.Duration, w uint16)
	})
	weight := uint16(100)
	if on {
		weight = 1
	}
	n.input(n.run, func() {
		c.SetDegraded(n.localTime(), on)
		c.SetWeight(n.localTime(), weight)
	})
}

func TestOutageRanksBelowFewerPingNodes(t *testing.T) {
	preferD0 := &Preference{[]string{"d0"}, true}
	for name, f := range map[string]faults{"single": {single: true, preference: preferD0}, "active": {}} {
		t.Run(name, func(t *testing.T) {
			f.moves = true
			for _, isOutageFirst := range []bool{false, true} {
				w := settledWorld(t, 2, f)
				w.outageBesidePingLoss(t, 1, isOutageFirst)
				// In the active modes a director with an outage keeps the part of its weight of 1.
				if counts := w.bucketCounts(); counts[0] > 1 || f.single && counts[0] > 0 {
					t.Errorf("outage first %v: the buckets are %v, want them on d1", isOutageFirst, counts)
				}
				w.nodes[0].setOutage(false)
				w.settle(t, 5*time.Second)
				w.wantBucketCounts(t, "after the outage", simBuckets, 0)
			}
		})
	}
}

// A director that reaches no ping node may be unable to send. Its own probes then fail through the
// owner, which takes that for an outage.
func TestOutageRanksAboveNoPingNode(t *testing.T) {
	w := settledWorld(t, 2, faults{single: true, moves: true, preference: &Preference{[]string{"d0"}, true}})
	w.outageBesidePingLoss(t, 0, false)
	w.wantBucketCounts(t, "with an outage", simBuckets, 0)
}
