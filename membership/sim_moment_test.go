package membership

import (
	"slices"
	"testing"
	"time"

	"saru/partition"
	"saru/test/lib/need"
)

// This file checks that a slow moment closes no holder. In each world one kind of event happens
// to a healthy cluster. Somebody must serve every bucket throughout, apart from a gap that the
// event explains, and the directors that it does not touch must keep their buckets.

// A moment is a kind of event around a healthy cluster.
type moment struct {
	happen func(m *momentWatch)
	// hasWitness selects quorum majority, for two directors and a witness.
	hasWitness bool
	// release, if not nil, is the version of half of the nodes. Such a cluster need only be safe, and
	// recover in the end.
	release *release
}

var moments = map[string]moment{
	"late heartbeats":                     {happen: (*momentWatch).delayAll},
	"repeated stalls":                     {happen: (*momentWatch).stallRepeatedly},
	"repeated stalls beside a witness":    {happen: (*momentWatch).stallRepeatedly, hasWitness: true},
	"stall within lease":                  {happen: (*momentWatch).stallWithinLease},
	"stall within lease beside a witness": {happen: (*momentWatch).stallWithinLease, hasWitness: true},
	"all pause":                           {happen: (*momentWatch).pauseAll},
	"all pause beside a witness":          {happen: (*momentWatch).pauseAll, hasWitness: true},
	"switch pauses":                       {happen: (*momentWatch).pauseSwitch},
	"switch pauses beside a witness":      {happen: (*momentWatch).pauseSwitch, hasWitness: true},
	"switch fails":                        {happen: (*momentWatch).failSwitch},
	"switch fails beside a witness":       {happen: (*momentWatch).failSwitch, hasWitness: true},
	"voters restart":                      {happen: (*momentWatch).restartVoters, hasWitness: true},
	"one-way trunk":                       {happen: (*momentWatch).cutTrunkOneWay},
	"trunk fails":                         {happen: (*momentWatch).cutTrunkRepeatedly},
}

// A momentWatch runs a world, and judges what the clients and the scripts see.
type momentWatch struct {
	*world
	directors []*simNode
	// formerBuckets are the buckets that each director had before the event.
	formerBuckets [maxSimNodes]partition.Set
	// lastServedAt is when a director that clients reach last accepted each bucket.
	lastServedAt [simBuckets]time.Duration

	// hasFarNeighbour is set if the second switch has a host that is not known as a client.
	hasFarNeighbour bool

	// maxGap is for how long a bucket may be closed everywhere.
	maxGap time.Duration
	// untouched are the directors that must not close any of their former buckets.
	untouched []*simNode
	// forbidsMoves is set if no director may open another's bucket.
	forbidsMoves bool
	// forbidsOverlap is set if not even a split excuses two directors that accept one bucket.
	forbidsOverlap bool
	// forbidsScripts is set if no director's role may change.
	forbidsScripts bool
}

func simulateMoment(seed uint64, kind moment) *world {
	f := faults{router: true, soundMirror: true, release: kind.release, skew: time.Millisecond}
	f.single = (seed+seed/4)%2 == 0 && kind.release == nil
	f.preference = &Preference{}
	f.syncedTicks = seed/8%2 == 1
	directors := 2 + int(seed%3)
	if kind.hasWitness {
		directors = 2
		f.majority = true
		f.witnesses = 1
	}
	f.quickTicks = seed/2%2 == 1 && kind.release == nil
	w := newWorld(seed, directors, f)
	if f.quickTicks {
		w.lease, w.interval, w.arm = convertedLease, convertedLease/6, convertedLease/3
	}
	w.after(0, w.monitor)
	w.run(5*time.Second + w.randomDuration(10*w.lease, 12*w.lease))
	w.checkAllServed()
	m := &momentWatch{world: w, directors: w.nodes[:directors]}
	for _, n := range m.directors {
		m.formerBuckets[n.index] = n.kernel.open
	}
	for b := range m.lastServedAt {
		m.lastServedAt[b] = w.now
	}
	kind.happen(m)
	m.watchFor(troubleRecoveryLeases * w.lease)
	if len(w.failures) == 0 {
		w.checkAllServed()
	}
	return w
}

func (m *momentWatch) watchFor(d time.Duration) {
	for end := m.now + d; m.now < end && len(m.failures) == 0; {
		m.run(min(end, m.now+m.lease/75))
		if m.faults.release != nil {
			continue
		}
		m.checkSomebodyServes()
		for _, n := range m.directors {
			m.checkDirector(n)
		}
	}
}

func (m *momentWatch) checkSomebodyServes() {
	for _, n := range m.directors {
		if n.deaf || n.missesRouter {
			continue
		}
		admitted := n.kernel.admittedBuckets(m.now)
		for b := range admitted.All() {
			m.lastServedAt[b] = m.now
		}
		if !admitted.Empty() && !n.isBusy() {
			n.core.NoteClientPackets(n.localTime())
		}
	}
	if gap := m.now - slices.Min(m.lastServedAt[:]); gap > m.maxGap {
		m.fail("a bucket has been closed everywhere for %v", gap)
	}
}

func (m *momentWatch) checkDirector(n *simNode) {
	former := m.formerBuckets[n.index]
	if m.forbidsMoves && !former.Contains(n.kernel.open) {
		m.fail("%s had %q, and has opened %s", n.name, former, n.kernel.open)
	}
	if slices.Contains(m.untouched, n) && !n.kernel.established.Contains(former) {
		m.fail("%s has closed %s: %s", n.name, former.Minus(n.kernel.established), n.core.reporting.closeReason)
	}
	for _, o := range m.directors[:n.index] {
		both := n.kernel.admittedBuckets(m.now).Intersect(o.kernel.admittedBuckets(m.now))
		if m.forbidsOverlap && !both.Empty() {
			m.fail("%s and %s both accept %s", n.name, o.name, both)
		}
	}
	hasRoleChanged := n.reportedOpen.Has(0) != former.Has(0) || former.Has(0) && !n.core.state.isActive()
	if m.forbidsScripts && hasRoleChanged && m.now > n.stalledUntil && n.localTime() >= n.core.ProvisionalUntil() {
		m.fail("the role of %s has changed", n.name)
	}
}

// pickHolder returns a director with buckets.
func (m *momentWatch) pickHolder() *simNode {
	holders := slices.DeleteFunc(slices.Clone(m.directors), func(n *simNode) bool { return n.kernel.open.Empty() })
	return holders[m.IntN(len(holders))]
}

// delayAll fills the queues of all directors to more than a lease, as uploads to a shared MAC do.
func (m *momentWatch) delayAll() {
	queue := linkFault{delay: m.randomDuration(m.lease, 2*m.lease), since: m.now, fillTime: m.randomDuration(0, 2*m.lease)}
	if m.chance(0.3) {
		queue.fillTime = 0
	}
	if m.chance(0.5) {
		queue.loss = m.Float64() * 0.15
	}
	for _, n := range m.directors {
		n.inbound = queue
	}
	m.logf(m.nodes[0], "and all others have the queue %+v", queue)
	// A director may close while the delay grows, since no ack arrives then. It needs a few round trips to open again.
	roundTrip := 2 * queue.delay
	m.maxGap = m.maxOutage() + 3*roundTrip
	m.watchFor(5 * m.lease)
	// Another director may get the buckets of one that had to close.
	m.forbidsMoves = !slices.ContainsFunc(m.directors, func(n *simNode) bool { return n.core.stats.Mutes > 0 })
	m.watchFor(55 * m.lease)
	for _, n := range m.directors {
		n.inbound = linkFault{}
	}
}

// stallRepeatedly stalls one daemon for more than a lease, again and again. It must be back as soon
// after the last stall as after the first.
func (m *momentWatch) stallRepeatedly() {
	n := m.pickHolder()
	m.maxGap = m.maxOutage()
	m.forbidsScripts = !m.faults.single && m.lease == simLease
	for range 8 {
		stall := m.randomDuration(m.lease*4/3, 2*m.lease)
		n.stalledUntil = m.now + stall
		m.logf(n, "stalls for %v", stall)
		m.watchFor(stall + 3*m.lease)
		if len(m.failures) == 0 && m.faults.release == nil && !n.core.state.isActive() {
			m.fail("%s is still %v: %s", n.name, n.core.state, n.core.Why())
		}
		m.watchFor(m.randomDuration(12*m.lease, 16*m.lease))
	}
}

func (m *momentWatch) stallWithinLease() {
	n := m.pickHolder()
	m.maxGap = m.lease / 2
	m.untouched = m.directors
	m.forbidsMoves = true
	m.forbidsScripts = true
	for range 4 {
		n.stalledUntil = m.now + m.randomDuration(m.lease/2, m.lease*5/6-2*n.interval)
		m.logf(n, "stalls for %v", n.stalledUntil-m.now)
		m.watchFor(m.randomDuration(2*m.lease, 4*m.lease))
	}
}

// pauseAll stops all machines for more than a lease, as hanging storage does.
func (m *momentWatch) pauseAll() {
	pause := m.randomDuration(m.lease*9/8, 4*m.lease)
	spread := m.lease / 4
	for _, n := range m.nodes {
		n.stalledUntil = m.now + pause + m.randomDuration(0, spread)
		m.logf(n, "stalls for %v", n.stalledUntil-m.now)
		if m.chance(0.5) {
			m.blockPort(n, n.stalledUntil-m.now)
		}
	}
	m.maxGap = pause + spread
	m.expectOldAssignment()
	m.forbidsScripts = true
	m.watchFor(pause + spread)
}

// pauseSwitch loses all frames. The ports work again at slightly different times.
func (m *momentWatch) pauseSwitch() {
	const longest = 6
	spread := m.lease / 4
	m.maxGap = longest*m.lease + spread
	m.expectOldAssignment()
	if !m.faults.majority {
		m.untouched = m.directors
	}
	for range 4 {
		pause := m.randomDuration(m.lease/2, longest*m.lease)
		m.logf(m.nodes[0], "and all others are cut off for %v", pause)
		for _, n := range m.nodes {
			m.blockPort(n, pause+m.randomDuration(0, spread))
		}
		m.watchFor(pause + m.randomDuration(4*m.lease, 6*m.lease))
	}
}

// failSwitch loses all frames for so long that the directors turn deaf. They close if they have ping
// nodes, or lose their carriers.
func (m *momentWatch) failSwitch() {
	spread := m.lease / 4
	outage := max(minPoorLinkSilence, 2*m.lease) + m.randomDuration(0, 4*m.lease)
	// A director that has stepped aside announces itself for three ticks.
	m.maxGap = outage + spread + 5*m.nodes[0].interval
	m.expectOldAssignment()
	hasPingNodes, losesCarriers := m.chance(0.5), m.chance(0.3) && m.faults.release == nil
	m.logf(m.nodes[0], "and all others are cut off for %v; ping nodes: %t, carriers lost: %t", outage, hasPingNodes, losesCarriers)
	for _, n := range m.nodes {
		d := outage + m.randomDuration(0, spread)
		m.blockPort(n, d)
		if hasPingNodes {
			n.notePingReply()
		}
		if losesCarriers {
			m.after(m.randomDuration(0, spread), func() { n.call(func(c *Core, now time.Duration) { c.SetLink(now, false) }) })
			m.after(d, func() { n.call(func(c *Core, now time.Duration) { c.SetLink(now, true) }) })
		}
	}
	m.watchFor(outage)
}

// expectOldAssignment forbids moves, and allows the directors a few ticks to hear of each other.
func (m *momentWatch) expectOldAssignment() {
	m.forbidsMoves = true
	m.maxGap += 2*m.nodes[0].interval + gapBound
}

func (m *momentWatch) blockPort(n *simNode, d time.Duration) {
	n.inbound.loss, n.outbound.loss = 1, 1
	m.after(d, func() { n.inbound.loss, n.outbound.loss = 0, 0 })
}

// restartVoters restarts the other two voters of a holder, the second as soon as the first is up.
func (m *momentWatch) restartVoters() {
	holder := m.pickHolder()
	others := slices.DeleteFunc(slices.Clone(m.nodes), func(n *simNode) bool { return n == holder })
	if m.chance(0.5) {
		slices.Reverse(others)
	}
	m.maxGap = 3 * m.maxOutage()
	m.untouched = []*simNode{holder}
	for _, n := range others {
		n.kill()
		m.watchFor(m.randomDuration(0, m.lease/10))
		n.start()
		m.watchFor(m.randomDuration(0, m.lease/2))
	}
	if m.faults.single {
		return
	}
	// The restarted director may get other buckets than it had.
	m.watchFor(m.lease / 2)
	m.untouched = nil
}

// splitSwitches puts some directors on a second switch, and returns those. The router and the
// clients are on the first, as is bucket 0 in half of the worlds.
func (m *momentWatch) splitSwitches() (near, far []*simNode) {
	m.faults.cuts = true
	order := slices.Clone(m.directors)
	m.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	count := 1 + m.IntN(len(order)-1)
	m.logf(order[0], "is among %d directors on the router's switch", count)
	near, far = order[:count], order[count:]
	m.untouched = near
	m.maxGap = m.maxOutage()
	m.hasFarNeighbour = !m.faults.single && m.chance(0.5)
	if len(far) > 1 || m.hasFarNeighbour {
		// These directors cannot know that no client reaches them, and keep their buckets for a while.
		m.maxGap += max(minPoorLinkSilence, 2*LeaseWait(m.lease))
	}
	return near, far
}

func (m *momentWatch) setTrunk(near, far []*simNode, passesToFar, passesToNear bool) {
	for _, b := range far {
		b.deaf = !passesToFar
		b.missesRouter = !passesToFar || !passesToNear
		b.hearsNeighbour = b.missesRouter && m.hasFarNeighbour
		for _, a := range near {
			m.setPaths(a, b, passesToFar)
			m.setPaths(b, a, passesToNear)
		}
	}
	m.logf(far[0], "receives through the trunk: %t, sends: %t", passesToFar, passesToNear)
}

// keepOnlyRoles ends the watch of the other buckets than 0, which a repair may deal anew.
func (m *momentWatch) keepOnlyRoles() {
	for i := range m.formerBuckets {
		m.formerBuckets[i] = m.formerBuckets[i].Intersect(partition.SetOf(0))
	}
}

func (m *momentWatch) cutTrunkOneWay() {
	near, far := m.splitSwitches()
	passesToFar := m.chance(0.3)
	// The frames of a client on the second switch reach all directors.
	m.forbidsOverlap = !passesToFar && m.hasFarNeighbour
	m.setTrunk(near, far, passesToFar, !passesToFar)
	m.watchFor(m.randomDuration(5*m.lease, 30*m.lease))
	m.keepOnlyRoles()
	m.setTrunk(near, far, true, true)
}

func (m *momentWatch) cutTrunkRepeatedly() {
	near, far := m.splitSwitches()
	m.keepOnlyRoles()
	for range 4 {
		m.setTrunk(near, far, false, false)
		m.watchFor(m.randomDuration(3*m.lease, 15*m.lease))
		m.setTrunk(near, far, true, true)
		m.watchFor(m.randomDuration(10*m.lease, 15*m.lease))
	}
}

func TestSlowMomentClosesNoHolder(t *testing.T) {
	need.Slow(t)
	first, n := seedRange(t, 8)
	s := search{
		test: t.Name(),
		run:  func(name string, seed uint64) *world { return simulateMoment(seed, moments[name]) },
	}
	for seed := first; seed < first+n; seed++ {
		for _, name := range selectedProfiles(moments) {
			s.jobs = append(s.jobs, simJob{name, seed})
		}
	}
	s.runAll(t)
}

// In these worlds the directors on the second switch have taken everything, and issue the next assignment.
func TestSideWithRouterKeepsItsRoleWhenOneWayTrunkHeals(t *testing.T) {
	for _, seed := range []uint64{46, 91, 97} {
		if w := simulateMoment(seed, moments["one-way trunk"]); len(w.failures) > 0 {
			t.Errorf("seed %d: %v", seed, w.failures)
		}
	}
}
