package membership

import (
	"slices"
	"testing"
	"time"
)

// checkShown fails the world if a and b have accepted the same bucket for long, and a
// node that hears both, or is one and hears the other, does not report it.
func (w *world) checkShown(a, b *simNode, both bool) {
	since := &w.doubled[a.i][b.i]
	if !both {
		*since = w.now
	}
	if !w.judged || w.now-max(*since, w.disturbed) <= 5*w.outage()/2 {
		return
	}
	for _, n := range w.nodes {
		sees := func(o *simNode) bool { return o == n || o.reaches(n) }
		if sees(a) && sees(b) && n.other == nil && w.now-n.born > 5*w.outage()/2 && !n.core.report.overlap.reported {
			w.fail("%s does not report that %s and %s accept the same buckets", n.name, a.name, b.name)
		}
	}
}

// d1 restarts while nothing from d0 reaches it, and takes everything. d0 reaches a
// ping node, and takes d1 for a replay. It reports the overlap until the cut heals.
func TestLastingOverlapIsReported(t *testing.T) {
	w := calm(t, 2, faults{cuts: true, pings: true})
	holder, newcomer := w.nodes[0], w.nodes[1]
	var events []Event
	holder.record = &events
	newcomer.kill()
	w.settle(t, time.Second)
	w.loseFrom(0, 1)
	newcomer.start()
	w.settle(t, 5*time.Second)
	w.want(t, "behind the cut", 16, 16)
	const want = "16 buckets are open on more than one of d0, d1"
	if got := holder.core.Snapshot(holder.local()).Overlap.String(); got != want {
		t.Errorf("d0 reports %q, want %q", got, want)
	}

	w.restore()
	if both := w.together(time.Second); both > w.interval+overlapBound {
		t.Errorf("both accept for %v after the cut has healed", both)
	}
	if o := holder.core.Snapshot(holder.local()).Overlap; len(o.Directors) > 0 {
		t.Errorf("after the cut has healed d0 reports that %v", o)
	}
	events = slices.DeleteFunc(events, func(e Event) bool { return e.Kind != Overlapped })
	if len(events) != 1 || !events[0].Trouble() || events[0].String() != want {
		t.Errorf("events %v, want one warning", events)
	}
}
