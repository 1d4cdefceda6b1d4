package membership

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"saru/partition"
)

// An Overlap is a set of buckets that several directors have open at once, according to their
// heartbeats. Quorum lan cannot rule that out while these directors do not hear each other
// ("Known limits" in docs/internals/protocol.md). The zero value is no overlap.
type Overlap struct {
	Buckets partition.Set
	// Directors are the names of these directors, sorted.
	Directors []string
}

func (o Overlap) String() string {
	return fmt.Sprintf("%d buckets are open on more than one of %s", o.Buckets.Len(), strings.Join(o.Directors, ", "))
}

// latestDirectorHeartbeats yields the newest heartbeat of this node and of each director that
// it still hears. A possible replay counts too: mistaking a director for a replay is one cause
// of overlaps. A director that hears nothing accepts nothing either.
func (c *Core) latestDirectorHeartbeats(yield func(*Heartbeat) bool) {
	for _, p := range c.peers {
		isCurrent := p.isHeardDirector() && c.now-p.lastHeardAt <= p.heartbeat.Lease/2
		isDeaf := p.hearsNothing() || c.hostsShowPeerDeaf(p)
		if isCurrent && !isDeaf && !yield(&p.heartbeat) {
			return
		}
	}
	yield(&c.outbox.lastHeartbeat)
}

// bucketsOpenOnSeveralDirectors returns the buckets that more than one director has open.
func (c *Core) bucketsOpenOnSeveralDirectors() (twice partition.Set) {
	var once partition.Set
	for hb := range c.latestDirectorHeartbeats {
		twice = twice.Union(once.Intersect(hb.Open))
		once = once.Union(hb.Open)
	}
	return twice
}

// An overlapTracker measures for how long the same buckets have been open on more than one
// director.
type overlapTracker struct {
	// buckets have been open twice at every tick since the count began.
	buckets partition.Set
	// duration grows by an interval at each tick, so that a stall of this node does not count
	// (rule H8).
	duration    time.Duration
	wasReported bool
}

// reportOverlap makes an event once buckets have been open on several directors for longer
// than two lease waits. A shorter overlap may come only from an old heartbeat, such as that of
// a dead director, or of a giver whose next heartbeat was lost.
func (c *Core) reportOverlap() {
	w := &c.reporting.overlap
	twice := c.bucketsOpenOnSeveralDirectors()
	if w.wasReported && !twice.Empty() {
		return
	}
	w.buckets = w.buckets.Intersect(twice)
	if w.buckets.Empty() {
		*w = overlapTracker{buckets: twice}
		return
	}
	var lease time.Duration
	for hb := range c.latestDirectorHeartbeats {
		lease = max(lease, hb.Lease)
	}
	w.duration += c.Interval()
	if w.duration > 2*LeaseWait(lease) {
		w.wasReported = true
		c.addEvent(Event{Kind: Overlapped, Buckets: twice, Why: c.reportedOverlap().String()})
	}
}

// reportedOverlap returns the overlap that reportOverlap has reported, if it still lasts.
func (c *Core) reportedOverlap() Overlap {
	if !c.reporting.overlap.wasReported {
		return Overlap{}
	}
	o := Overlap{Buckets: c.bucketsOpenOnSeveralDirectors()}
	for hb := range c.latestDirectorHeartbeats {
		if part := hb.Open.Intersect(o.Buckets); !part.Empty() {
			o.Directors = append(o.Directors, hb.Name)
		}
	}
	slices.Sort(o.Directors)
	return o
}
