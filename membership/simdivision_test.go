package membership

import (
	"math/bits"
	"time"

	"saru/partition"
)

// In worlds with changing services the invariant is about flows, since one bucket has other
// flows in each division.

const (
	firstShape = 7
	simShapes  = 3
	simFlows   = 64
	// unconcerned are the flows that have the same bucket in all divisions.
	unconcerned flows = 1<<simBuckets - 1
	allFlows    flows = 1<<simFlows - 1
)

// flows is a set of the simulated flows.
type flows uint64

func (s flows) all(yield func(int) bool) {
	for ; s != 0 && yield(bits.TrailingZeros64(uint64(s))); s &= s - 1 {
	}
}

// flowsIn returns the flows that a division puts into some buckets.
func flowsIn(shape uint64, buckets partition.Set) (s flows) {
	for b := range buckets.All() {
		for service := range simFlows / simBuckets {
			s |= 1 << (service*simBuckets + (b+3*service*int(shape))%simBuckets)
		}
	}
	return s
}

// simDivisions are a kernel's divisions.
type simDivisions struct {
	from, to uint64 // 0 in worlds without services
	stage    partition.Stage
	flowAt   [simFlows]time.Duration // when each was last accepted
}

// changes has a world's services, and measures their changes.
type changes struct {
	wish      [maxSim]uint64 // each director's services, as the shape less firstShape
	stepped   [maxSim]Step
	takenAt   [simFlows]time.Duration // when each flow last had an acceptor
	worstFlow time.Duration           // the longest time without one
}

// admits returns the new flows that belong to the open buckets.
func (k *simKernel) admits(open partition.Set) flows {
	switch k.stage {
	case partition.Both:
		return flowsIn(k.from, open) & flowsIn(k.to, open)
	case partition.Switched:
		return flowsIn(k.to, open)
	}
	return flowsIn(k.from, open)
}

func (k *simKernel) accountFlows(until time.Duration) {
	if k.from != 0 {
		for f := range k.admits(k.open).all {
			k.flowAt[f] = until
		}
	}
}

// checkFlows checks that no other director can have taken a copy of a packet that n begins
// to accept.
func (w *world) checkFlows(n *simNode) {
	if !w.f.services {
		return
	}
	mine := n.kernel.admits(n.kernel.accepts(w.now))
	for _, o := range w.nodes {
		o.kernel.account(w.now)
		for f := range mine.all {
			if o == n || n.kernel.flowAt[f] == w.now || o.kernel.flowAt[f] < w.now-w.f.skew {
				continue
			}
			if w.exempt++; !w.excused(n, o) {
				w.fail("%s and %s both accept flow %d", n.name, o.name, f)
				return
			}
		}
	}
}

// watchFlows checks that overlaps end with a split, and measures for how long flows are refused.
func (w *world) watchFlows() {
	var each [maxSim]flows
	var accepted, served flows
	var open partition.Set
	for i, n := range w.nodes {
		k := &n.kernel
		each[i] = k.admits(k.accepts(w.now))
		for _, o := range w.nodes[:i] {
			if each[i]&each[o.i] != 0 && !w.lasts(n, o) {
				w.fail("%s and %s still both accept flows", n.name, o.name)
			}
		}
		accepted, open = accepted|each[i], open.Union(k.accepts(w.now))
		if served |= flowsIn(k.from, k.serves(w.now)); k.stage != partition.Prepared {
			served |= flowsIn(k.to, k.serves(w.now))
		}
	}
	for f := range allFlows.all {
		switch {
		case accepted>>f&1 != 0:
			w.takenAt[f] = w.now
		case w.takenAt[f] != 0:
			w.worstFlow = max(w.worstFlow, w.now-w.takenAt[f])
		}
	}
	switch {
	case !w.f.steady || !w.covered:
	case served != allFlows:
		w.fail("established flows %x are refused by all", ^served)
	case w.worstFlow > 2*gapBound: // a move may follow the change at once
		w.fail("a flow is without an acceptor for %v", w.worstFlow)
	case !w.f.drain && w.now > 4*time.Second && accepted&unconcerned != unconcerned:
		w.fail("flows of other services are refused: only %s are open", open)
	}
}

// divided checks that all directors have the division that their services require.
func (w *world) divided() {
	for _, n := range w.nodes {
		want := firstShape + w.wish[n.i]
		if n.up && !n.witness && n.kernel.admits(n.kernel.open) != flowsIn(want, n.kernel.open) {
			w.fail("%s does not divide by shape %d", n.name, want)
		}
		if n.up && !n.witness && n.core.shapes() != onlyShape(want) {
			w.fail("%s has the shapes %v, want %d", n.name, n.core.shapes(), want)
		}
	}
}

// changeServices gives all directors other services from time to time, each at its own moment.
func (w *world) changeServices(end time.Duration) {
	if w.now >= end {
		return
	}
	wish := w.Uint64N(simShapes)
	spread := []time.Duration{5 * time.Millisecond, 100 * time.Millisecond, time.Second}[w.IntN(3)]
	for _, n := range w.nodes {
		w.after(w.between(0, spread), func() { w.wish[n.i] = wish })
	}
	w.after(w.between(spread, spread+1500*time.Millisecond), func() { w.changeServices(end) })
}

// startDivided gives a starting director the division of its services.
func (n *simNode) startDivided(cfg *Config) {
	cfg.Base, cfg.Shape = 1, firstShape+n.w.wish[n.i]
	if n.w.f.brittle { // for more changes in a world
		cfg.Linger, cfg.BarrierWait = 100*time.Millisecond, 250*time.Millisecond
	}
	k := &n.kernel
	k.from, k.to, k.stage = cfg.Shape, cfg.Shape, partition.Prepared
	if n.older == nil || n.older.divides {
		n.followServices(n.life)
	}
}

// followServices does the daemon's part: it prepares the division that the services require.
func (n *simNode) followServices(life int) {
	w, k := n.w, &n.kernel
	look := func() {
		d, want := n.divider().Division(), firstShape+w.wish[n.i]
		if k.stage == partition.Prepared && k.to == want || d.UnderWay || !n.divider().Withdraw(n.local()) {
			n.followServices(life)
			return
		}
		k.account(w.now)
		was := k.admits(k.open)
		if k.from, k.to, k.stage = d.Shape, want, partition.Prepared; k.admits(k.open) != was {
			w.fail("%s reports shape %d, which does not rule its kernel", n.name, d.Shape)
		}
		w.after(w.between(0, 30*time.Millisecond), func() {
			n.input(life, func() { n.divider().Prepared(n.local(), want); n.followServices(life) })
		})
	}
	w.after(w.between(0, 200*time.Millisecond), func() { n.input(life, look) })
}

// enter performs an Enter. It may fail, before or after it has taken effect.
func (n *simNode) enter(life int, a *Action) {
	w, k := n.w, &n.kernel
	if w.f.slowNft && w.chance(0.2) {
		return
	}
	for _, o := range w.nodes {
		settled := w.f.steady && !w.f.drain && w.now > 4*time.Second
		if settled && a.Stage == partition.Both && o != n && w.now-n.caught[o.i] > time.Second {
			w.fail("%s serves flows of %s without its connections", n.name, o.name)
		}
	}
	k.account(w.now)
	k.stage = a.Stage
	w.checkFlows(n)
	if !w.f.slowNft || !w.chance(0.1) {
		w.after(0, func() { n.input(life, func() { n.divider().Entered(n.local(), a.N) }) })
	}
}

// tempt may kill, stall or cut off some node when n takes a step of a change.
func (n *simNode) tempt() {
	w := n.w
	if !w.f.brittle || w.stepped[n.i] == n.core.division.step {
		return
	}
	if w.stepped[n.i] = n.core.division.step; !w.chance(0.2 / float64(len(w.nodes))) {
		return
	}
	victim := w.nodes[w.IntN(len(w.nodes))]
	w.after(w.between(0, time.Millisecond), func() {
		switch fault := w.IntN(3); {
		case !victim.up:
		case fault == 0:
			victim.stalled = max(victim.stalled, w.now+w.between(0, 2*w.lease))
		case fault == 1 && w.f.cuts:
			w.cutSomething(victim)
		default:
			victim.kill()
			w.after(w.between(time.Millisecond, time.Second), victim.start)
		}
	})
}
