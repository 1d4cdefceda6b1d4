package membership

import (
	"slices"
	"testing"
	"time"
)

// checkOverlapReported fails the world if a and b have admitted the same bucket for a long
// time, and a node that could know of it does not report it. A node can know if it hears both,
// or is one of them and hears the other.
func (w *world) checkOverlapReported(a, b *simNode, both bool) {
	since := &w.overlapSince[a.index][b.index]
	// No client reaches a director that has rightly said that it hears nothing, or not even the router.
	isSilent := func(n *simNode) bool {
		return n.hearsNothing() && n.core.link.hearsNothing() || n.deaf && w.faults.router
	}
	if !both || isSilent(a) || isSilent(b) {
		*since = w.now
	}
	if !w.boundsGaps || w.now-max(*since, w.lastFaultAt) <= 5*w.maxOutage()/2 {
		return
	}
	for _, n := range w.nodes {
		sees := func(o *simNode) bool { return o == n || o.reaches(n) }
		if sees(a) && sees(b) && n.releasedCore == nil && w.now-n.startedAt > 5*w.maxOutage()/2 && !n.core.reporting.overlap.wasReported {
			w.fail("%s does not report that %s and %s accept the same buckets", n.name, a.name, b.name)
		}
	}
}

// d1 restarts while nothing from d0 reaches it, and takes everything. d0 reaches a
// ping node, and takes d1 for a replay. It reports the overlap until the cut heals.
func TestBucketsLongOpenOnTwoDirectorsAreReported(t *testing.T) {
	w := settledWorld(t, 2, faults{cuts: true, pings: true})
	holder, newcomer := w.nodes[0], w.nodes[1]
	var events []Event
	holder.eventLog = &events
	newcomer.kill()
	w.settle(t, time.Second)
	w.loseFrom(0, 1)
	newcomer.start()
	w.settle(t, 5*time.Second)
	w.wantBucketCounts(t, "behind the cut", 16, 16)
	const want = "16 buckets are open on more than one of d0, d1"
	if got := holder.core.Snapshot(holder.localTime()).Overlap.String(); got != want {
		t.Errorf("d0 reports %q, want %q", got, want)
	}

	w.endLastingFaults()
	if both := w.runMeasuringOverlap(time.Second); both > w.interval+overlapBound {
		t.Errorf("both accept for %v after the cut has healed", both)
	}
	if o := holder.core.Snapshot(holder.localTime()).Overlap; len(o.Directors) > 0 {
		t.Errorf("after the cut has healed d0 reports that %v", o)
	}
	events = slices.DeleteFunc(events, func(e Event) bool { return e.Kind != Overlapped })
	if len(events) != 1 || !events[0].Trouble() || events[0].String() != want {
		t.Errorf("events %v, want one warning", events)
	}
}
