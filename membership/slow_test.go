package membership

import (
	"fmt"
	"math"
	"testing"
	"time"
)

// A load makes machines slow: their daemons stand still now and then, and
// every message takes time.
type load struct {
	every    time.Duration // between two stalls of a node, on average
	from, to float64       // length of a stall, in leases
	cost     time.Duration // of a message, at most
	last     bool          // only the last node has it; and it leaves and joins
}

const (
	// slowFrom is when slow worlds begin to be judged, and slowFor for how long.
	slowFrom = 4 * time.Second
	slowFor  = 26 * time.Second
	// restartEvery is how often a slow joiner joins.
	restartEvery = 9 * time.Second
)

// A slowWorld is one that must stay alive although machines are slow.
type slowWorld struct {
	load
	nodes  int
	open   usual // percent of the time that a bucket is open, on average over all
	epochs usual
	closed usual // times that a director (of one slow, another) had to close something
}

// usual is a measure's mean and standard deviation over many worlds.
type usual struct{ mean, spread float64 }

// worst returns how far from the mean the average of n worlds may be: half a spread, which
// is a step back, and four standard errors, which are chance.
func (u usual) worst(n float64) float64 { return u.spread * (0.5 + 4/math.Sqrt(n)) }

// The figures are those of 40 worlds each.
var slowWorlds = map[string]slowWorld{
	"one slow":    {load{every: 400 * time.Millisecond, from: 0.5, to: 2, last: true}, 3, usual{99.4, 0.3}, usual{13, 2.7}, usual{0, 0.3}},
	"slow joiner": {load{every: 10 * time.Second, from: 0.1, to: 0.5, cost: 12 * time.Millisecond, last: true}, 3, usual{99.8, 0.3}, usual{9.1, 2.2}, usual{0, 0.3}},
	"all short":   {load{every: 300 * time.Millisecond, from: 0.1, to: 0.5}, 5, usual{99.8, 0.3}, usual{5.6, 1}, usual{1.3, 1.2}},
	"all long":    {load{every: 2 * time.Second, from: 0.1, to: 2}, 3, usual{93.4, 2.1}, usual{24, 3.5}, usual{13.5, 2.1}},
	"overload":    {load{every: 20 * time.Second, from: 0.1, to: 0.5, cost: 6 * time.Millisecond}, 5, usual{99, 0.9}, usual{15, 6.1}, usual{4.1, 2.1}},
	"crawl":       {load{every: 150 * time.Millisecond, from: 0.34, to: 1.1}, 3, usual{43, 6.2}, usual{48, 5.7}, usual{32, 3.7}},
	"late ticks":  {load{every: 200 * time.Millisecond, from: 0.34, to: 0.6}, 3, usual{97.5, 1.3}, usual{6.3, 2.5}, usual{6.5, 2.9}},
}

// slowSeeds is how many worlds of each are made if nobody asks for a number.
const slowSeeds = 8

// tallies are the measures of a slow world.
type tallies struct {
	worlds, looks, open, closed, epochs int
}

func (t *tallies) add(w *world) {
	t.worlds++
	t.looks += w.tally.looks
	t.open += w.tally.open
	t.closed += w.tally.closed
	for _, n := range w.nodes {
		t.epochs += int(n.core.stats.AssignmentsMade)
	}
}

// look counts the open buckets.
func (w *world) look() {
	if w.now < slowFrom {
		return
	}
	w.tally.looks += w.buckets
	for _, n := range w.nodes {
		open := n.kernel.accepts(w.now)
		w.tally.open += open.Len()
	}
}

// burdened reports whether n has the world's load.
func (n *simNode) burdened() bool {
	l := n.w.f.busy
	return l != nil && (!l.last || n.i == len(n.w.nodes)-1)
}

// backlog is how many messages surely wait unread in n's sockets.
func (n *simNode) backlog() int {
	if n.burdened() {
		return 300
	}
	return 6
}

// pay lets the time pass that a message takes.
func (n *simNode) pay() {
	if n.burdened() && n.w.f.busy.cost > 0 {
		n.stalled = max(n.stalled, n.w.now+n.w.between(0, n.w.f.busy.cost))
	}
}

// burden makes n stall from time to time.
func (w *world) burden(n *simNode) {
	l := w.f.busy
	w.after(time.Duration(w.ExpFloat64()*float64(l.every)), func() {
		d := w.between(time.Duration(l.from*float64(w.lease)), time.Duration(l.to*float64(w.lease)))
		n.stalled = max(n.stalled, w.now+d)
		w.logf(n, "stalls for %v", d)
		w.after(d, func() { w.burden(n) })
	})
}

// rejoin restarts n from time to time.
func (w *world) rejoin(n *simNode) {
	w.after(restartEvery, func() {
		n.does(func(c *Core, now time.Duration) { n.leaving = true; c.Leave(now) })
		w.rejoin(n)
	})
}

func (s slowWorld) run(seed uint64, mut mutant) *world {
	w := newWorld(seed, s.nodes, faults{busy: &s.load}, mut)
	for _, n := range w.nodes {
		if n.burdened() {
			w.burden(n)
		}
	}
	if s.last {
		w.rejoin(w.nodes[s.nodes-1])
	}
	w.after(0, w.watch)
	w.after(slowFrom, w.count)
	w.hard(true)
	var tapes []*[]Event
	for _, n := range w.nodes {
		tapes = append(tapes, n.tape())
	}
	w.run(slowFrom + slowFor)
	for i, tape := range tapes {
		for _, e := range ofKind(*tape, Closed) {
			if e.Why != reasonHandedOver && (!s.last || !w.nodes[i].burdened()) {
				w.tally.closed++
			}
		}
	}
	return w
}

// judge describes the worlds counted in t, and reports whether they fail.
func (s slowWorld) judge(t tallies) (is string, wrong error) {
	n := float64(max(t.worlds, 1))
	open, epochs, closed := 100*float64(t.open)/float64(max(t.looks, 1)), float64(t.epochs)/n, float64(t.closed)/n
	is = fmt.Sprintf("open %.2f %% of the time, %.1f epochs and %.1f times closed in each of %d worlds", open, epochs, closed, t.worlds)
	least, epochsMost, closedMost := s.open.mean-s.open.worst(n), s.epochs.mean+s.epochs.worst(n), s.closed.mean+s.closed.worst(n)
	if open < least || epochs > epochsMost || closed > closedMost {
		wrong = fmt.Errorf("%s; want %.2f %%, %.1f and %.1f", is, least, epochsMost, closedMost)
	}
	return is, wrong
}

// One slow director costs the others nothing. If all are slow, they still serve most
// of the time.
func TestSlowMachines(t *testing.T) {
	names := chosen(slowWorlds)
	first, n := seeds(t, slowSeeds)
	sums := map[string]*tallies{}
	s := search{
		test: "TestSlowMachines",
		run:  func(name string, seed uint64) *world { return slowWorlds[name].run(seed, 0) },
		seen: func(j job, w *world) { sums[j.profile].add(w) },
	}
	for seed := first; seed < first+n; seed++ {
		for _, name := range names {
			sums[name] = &tallies{}
			s.jobs = append(s.jobs, job{name, seed})
		}
	}
	s.all(t)
	for _, name := range names {
		is, wrong := slowWorlds[name].judge(*sums[name])
		if t.Logf("%s: %s", name, is); wrong != nil {
			t.Errorf("%s: %s", name, wrong)
			searched.Lock()
			summaryOf(name).wrong = wrong.Error()
			searched.Unlock()
		}
	}
}
