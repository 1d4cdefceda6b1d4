package membership

import (
	"math/bits"
	"time"

	"saru/partition"
)

// In worlds with changing services the invariant is about flows, because a bucket has
// different flows in each division.

const (
	firstShape = 7
	simShapes  = 3
	simFlows   = 64
	// unaffectedFlows are the flows that have the same bucket in all divisions.
	unaffectedFlows flowSet = 1<<simBuckets - 1
	allFlows        flowSet = 1<<simFlows - 1
)

// flowSet is a set of the simulated flows.
type flowSet uint64

func (s flowSet) all(yield func(int) bool) {
	for ; s != 0 && yield(bits.TrailingZeros64(uint64(s))); s &= s - 1 {
	}
}

// flowsIn returns the flows that a division puts into some buckets.
func flowsIn(shape uint64, buckets partition.Set) (s flowSet) {
	for b := range buckets.All() {
		for service := range simFlows / simBuckets {
			s |= 1 << (service*simBuckets + (b+3*service*int(shape))%simBuckets)
		}
	}
	return s
}

// simDivisions are a kernel's divisions.
type simDivisions struct {
	// from and to are the shapes of the old and the new division. They are 0 in worlds without
	// services.
	from, to uint64
	stage    partition.Stage
	// flowAdmittedAt is when each flow was last admitted.
	flowAdmittedAt [simFlows]time.Duration
}

// divisionChanges holds a world's services, and measures their changes.
type divisionChanges struct {
	// services stands for each director's virtual services. They require the shape
	// firstShape+services[i].
	services [maxSimNodes]uint64
	lastStep [maxSimNodes]Step
	// flowServedAt is when each flow was last admitted by any director.
	flowServedAt [simFlows]time.Duration
	// longestFlowGap is the longest time for which no director admitted some flow.
	longestFlowGap time.Duration
}

// admittedFlows returns the new flows that belong to the open buckets.
func (k *simKernel) admittedFlows(open partition.Set) flowSet {
	switch k.stage {
	case partition.Both:
		return flowsIn(k.from, open) & flowsIn(k.to, open)
	case partition.Switched:
		return flowsIn(k.to, open)
	}
	return flowsIn(k.from, open)
}

func (k *simKernel) updateFlowAdmitTimes(until time.Duration) {
	if k.from != 0 {
		for f := range k.admittedFlows(k.open).all {
			k.flowAdmittedAt[f] = until
		}
	}
}

// checkFlows checks that no other director can have taken a copy of a packet that n begins
// to accept.
func (w *world) checkFlows(n *simNode) {
	if !w.faults.changingServices {
		return
	}
	mine := n.kernel.admittedFlows(n.kernel.admittedBuckets(w.now))
	for _, o := range w.nodes {
		o.kernel.updateAdmitTimes(w.now)
		for f := range mine.all {
			if o == n || n.kernel.flowAdmittedAt[f] == w.now || o.kernel.flowAdmittedAt[f] < w.now-w.faults.skew {
				continue
			}
			if w.excusedOverlaps++; !w.isOverlapExcused(n, o) {
				w.fail("%s and %s both accept flow %d", n.name, o.name, f)
				return
			}
		}
	}
}

// monitorFlows checks that overlaps of flows end when a split does, and measures for how long
// flows are refused.
func (w *world) monitorFlows() {
	var each [maxSimNodes]flowSet
	var accepted, served flowSet
	var open partition.Set
	for i, n := range w.nodes {
		k := &n.kernel
		each[i] = k.admittedFlows(k.admittedBuckets(w.now))
		for _, o := range w.nodes[:i] {
			if each[i]&each[o.index] != 0 && !w.mayOverlapContinue(n, o) {
				w.fail("%s and %s still both accept flows", n.name, o.name)
			}
		}
		accepted, open = accepted|each[i], open.Union(k.admittedBuckets(w.now))
		if served |= flowsIn(k.from, k.establishedBuckets(w.now)); k.stage != partition.Prepared {
			served |= flowsIn(k.to, k.establishedBuckets(w.now))
		}
	}
	for f := range allFlows.all {
		switch {
		case accepted>>f&1 != 0:
			w.flowServedAt[f] = w.now
		case w.flowServedAt[f] != 0:
			w.longestFlowGap = max(w.longestFlowGap, w.now-w.flowServedAt[f])
		}
	}
	switch {
	case !w.faults.plannedOnly || !w.wasFullyServed:
	case served != allFlows:
		w.fail("established flows %x are refused by all", ^served)
	case w.longestFlowGap > 2*gapBound: // a move may follow the change at once
		w.fail("a flow is without an acceptor for %v", w.longestFlowGap)
	case !w.faults.drain && w.now > 4*time.Second && accepted&unaffectedFlows != unaffectedFlows:
		w.fail("flows of other services are refused: only %s are open", open)
	}
}

// checkDivisions checks that all directors have the division that their services require.
func (w *world) checkDivisions() {
	for _, n := range w.nodes {
		want := firstShape + w.services[n.index]
		if n.up && !n.witness && n.kernel.admittedFlows(n.kernel.open) != flowsIn(want, n.kernel.open) {
			w.fail("%s does not divide by shape %d", n.name, want)
		}
		if n.up && !n.witness && !singleShapeSet(n.shapeFor(want)).contains(n.core.activeShapes()) {
			w.fail("%s has the shapes %v, want %d", n.name, n.core.activeShapes(), want)
		}
	}
}

// changeServices gives all directors other services from time to time, each director at its
// own moment.
func (w *world) changeServices(end time.Duration) {
	if w.now >= end {
		return
	}
	services := w.Uint64N(simShapes)
	spread := []time.Duration{5 * time.Millisecond, 100 * time.Millisecond, time.Second}[w.IntN(3)]
	for _, n := range w.nodes {
		w.after(w.randomDuration(0, spread), func() { w.services[n.index] = services })
	}
	w.after(w.randomDuration(spread, spread+1500*time.Millisecond), func() { w.changeServices(end) })
}

// configureDivision gives a starting director the division of its services.
func (n *simNode) configureDivision(cfg *Config) {
	cfg.Base, cfg.Shape = 1, firstShape+n.w.services[n.index]
	// Shorter waits leave room for more changes in a world.
	if n.w.faults.faultsInChanges {
		cfg.Linger, cfg.BarrierWait = 100*time.Millisecond, 250*time.Millisecond
	}
	k := &n.kernel
	k.from, k.to, k.stage = cfg.Shape, cfg.Shape, partition.Prepared
	n.followServices(n.run)
}

// followServices does the daemon's part: it prepares the division that the services require.
func (n *simNode) followServices(run int) {
	w, k := n.w, &n.kernel
	look := func() {
		d, want := n.dividingCore().Division(), firstShape+w.services[n.index]
		if k.stage == partition.Prepared && k.to == want || d.UnderWay || !n.dividingCore().Withdraw(n.localTime()) {
			n.followServices(run)
			return
		}
		k.updateAdmitTimes(w.now)
		d.Shape %= shapesPerList
		was := k.admittedFlows(k.open)
		if k.from, k.to, k.stage = d.Shape, want, partition.Prepared; k.admittedFlows(k.open) != was {
			w.fail("%s reports shape %d, which does not rule its kernel", n.name, d.Shape)
		}
		w.after(w.randomDuration(0, 30*time.Millisecond), func() {
			n.input(run, func() { n.offerDivision(want); n.followServices(run) })
		})
	}
	w.after(w.randomDuration(0, 200*time.Millisecond), func() { n.input(run, look) })
}

// performEnter performs an Enter. It may fail, before or after it has taken effect.
func (n *simNode) performEnter(run int, a *Action) {
	w, k := n.w, &n.kernel
	if w.faults.slowFilter && w.chance(0.2) {
		return
	}
	for _, o := range w.nodes {
		settled := w.faults.plannedOnly && !w.faults.drain && w.now > 4*time.Second
		if settled && a.Stage == partition.Both && o != n && w.now-n.caughtUpAt[o.index] > time.Second {
			w.fail("%s serves flows of %s without its connections", n.name, o.name)
		}
	}
	k.updateAdmitTimes(w.now)
	k.stage = a.Stage
	w.checkFlows(n)
	if !w.faults.slowFilter || !w.chance(0.1) {
		w.after(0, func() { n.input(run, func() { n.dividingCore().Entered(n.localTime(), a.N) }) })
	}
}

// maybeFailAtStep may kill, stall or cut off some node when n takes a step of a change.
func (n *simNode) maybeFailAtStep() {
	w := n.w
	if !w.faults.faultsInChanges || w.lastStep[n.index] == n.core.division.step {
		return
	}
	if w.lastStep[n.index] = n.core.division.step; !w.chance(0.2 / float64(len(w.nodes))) {
		return
	}
	victim := w.nodes[w.IntN(len(w.nodes))]
	w.after(w.randomDuration(0, time.Millisecond), func() {
		switch fault := w.IntN(3); {
		case !victim.up:
		case fault == 0:
			victim.stalledUntil = max(victim.stalledUntil, w.now+w.randomDuration(0, 2*w.lease))
		case fault == 1 && w.faults.cuts:
			w.cutAtRandom(victim)
		default:
			victim.kill()
			w.after(w.randomDuration(time.Millisecond, time.Second), victim.start)
		}
	})
}
