package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// An availability measures a world's outages, and what the protocol costs in moves and
// messages.
type availability struct {
	// boundsGaps is set if a long gap is a failure.
	boundsGaps bool
	// wasFullyServed is set once all buckets have been served at the same time.
	wasFullyServed bool
	// lastFaultAt is when a fault last began or ended.
	lastFaultAt time.Duration
	// unservedSince is since when nobody has admitted each bucket, or 0.
	unservedSince [MaxBuckets]time.Duration
	longestGap    time.Duration

	// lastHolder is the index of each bucket's last holder plus one, or 0 if it had none yet.
	lastHolder [MaxBuckets]int8
	// lastShares is how many buckets each node had at the last count.
	lastShares [maxSimNodes]int
	// lastSharesComplete is set if every bucket had a holder at the last count.
	lastSharesComplete bool
	// moves counts the buckets that changed their holder.
	moves int
	// minMoves is the least number of moves that would have led to the same shares.
	minMoves int

	// faultsSince is when the current period of faults began, or 0.
	faultsSince time.Duration
	// faultsDuration is the total length of the earlier periods of faults.
	faultsDuration time.Duration
	// heartbeats counts the heartbeats that were sent during faults.
	heartbeats int
	// maxHeartbeatRate is the most heartbeats that one node sent in one second.
	maxHeartbeatRate int
	// maxAssignmentRate is the most assignments that one node made in one second.
	maxAssignmentRate int
}

// setFaultPeriod records that a period of faults begins or ends.
func (w *world) setFaultPeriod(on bool) {
	s := &w.availability
	switch {
	case on && s.faultsSince == 0:
		s.faultsSince = max(w.now, 1)
	case !on && s.faultsSince > 0:
		s.faultsDuration, s.faultsSince = s.faultsDuration+w.now-s.faultsSince, 0
	}
}

// hasBoundedGaps reports whether all faults begin and end at an instant, so that each gap has
// one cause and a bound.
func (f *faults) hasBoundedGaps() bool {
	return f.drop+f.delay == 0 && !f.queues && !f.stalls && !f.slowFilter && !f.rogueMaster && !f.freezeMachines && !f.voterRestarts && f.load == nil && !f.plannedOnly && !f.changingServices
}

// recordFaultChange is called when a fault begins or ends.
func (w *world) recordFaultChange() { w.lastFaultAt = w.now }

// countMinMoves adds the least number of moves that lead from the last counted shares to the
// present ones. It is called before each fault, and at the end.
func (w *world) countMinMoves() {
	s := &w.availability
	has, all := [maxSimNodes]int{}, 0
	for _, o := range s.lastHolder[:w.buckets] {
		if o > 0 {
			has[o-1]++
			all++
		}
	}
	for i, n := range has {
		if s.lastSharesComplete {
			s.minMoves += max(0, n-s.lastShares[i])
		}
	}
	s.lastShares, s.lastSharesComplete = has, all == w.buckets
}

// recordHolder records that n admits the buckets from now on.
func (s *availability) recordHolder(n *simNode, buckets partition.Set) {
	for b := range buckets.All() {
		if o := s.lastHolder[b]; o != 0 && int(o) != n.index+1 && s.lastSharesComplete {
			s.moves++
		}
		s.lastHolder[b] = int8(n.index + 1)
	}
}

// countHeartbeat counts a heartbeat of n, and fails the world if n keeps sending too many.
func (n *simNode) countHeartbeat() {
	many := int(2 * time.Second / n.interval)
	if n.w.faults.adaptive {
		many = int(2 * ticksPerShortLease * time.Second / shortLease(n.lease, 0))
	}
	if n.w.now-n.secondBeganAt >= time.Second {
		if n.heartbeatsInSecond <= many {
			n.lastCalmAt = n.w.now
		}
		n.secondBeganAt, n.heartbeatsInSecond, n.assignmentsBefore = n.w.now, 0, n.core.stats.AssignmentsMade
	}
	n.w.checkAssignmentRate(n)
	n.hasSent = true
	n.heartbeatsInSecond++
	if s := &n.w.availability; s.faultsSince > 0 {
		s.heartbeats++
		s.maxHeartbeatRate = max(s.maxHeartbeatRate, n.heartbeatsInSecond)
	}
	// A move that was under way when a fault ended causes some more heartbeats, but not for
	// long.
	if w := n.w; w.boundsGaps && n.secondBeganAt > w.lastFaultAt+w.maxOutage() && n.secondBeganAt-n.lastCalmAt >= 3*time.Second && n.heartbeatsInSecond > many {
		w.fail("%s sends %d heartbeats in a second, and so many for %v", n.name, n.heartbeatsInSecond, w.now-n.lastCalmAt)
	}
}

// checkAssignmentRate counts the assignments that n has made in this second. Each change needs
// one or two. A master that keeps making them disagrees with another node, or with itself.
func (w *world) checkAssignmentRate(n *simNode) {
	made := int(n.core.stats.AssignmentsMade - n.assignmentsBefore)
	if w.maxAssignmentRate = max(w.maxAssignmentRate, made); made > assignmentRateBound+len(w.nodes) && !w.faults.rogueMaster {
		w.fail("%s makes %d assignments in a second", n.name, made)
	}
}

// assignmentRateBound is how many assignments one master may make in a second, besides one for
// each node that starts. Most worlds have at most three, and one of 1,500 had eight.
const assignmentRateBound = 12

// checkGaps checks that each bucket is admitted somewhere. A planned move may leave a short
// gap. After a fault the gap may last for maxOutage, counted from when some director can have
// the bucket.
func (w *world) checkGaps() {
	s := &w.availability
	var open, rest partition.Set
	for _, n := range w.nodes {
		if !n.hearsNothing() {
			open, rest = open.Union(n.kernel.admittedBuckets(w.now)), rest.Union(n.kernel.establishedBuckets(w.now))
		}
	}
	if !s.wasFullyServed {
		s.wasFullyServed = open == w.allBuckets
		return
	}
	bound := gapBound
	if w.faults.plannedOnly {
		if rest != w.allBuckets {
			w.fail("established flows of %s are refused by all", w.allBuckets.Minus(rest))
		}
	} else if bound = w.maxOutage(); open != w.allBuckets && !w.canAnyServe() {
		w.recordFaultChange()
	}
	for b := range w.buckets {
		switch {
		case open.Has(b):
			s.unservedSince[b] = 0
		case s.unservedSince[b] == 0:
			s.unservedSince[b] = w.now
		default:
			from := s.unservedSince[b]
			if !w.faults.plannedOnly {
				from = max(from, s.lastFaultAt)
			}
			gap := w.now - from
			if s.longestGap = max(s.longestGap, gap); gap > bound {
				w.fail("bucket %d is without an acceptor for %v", b, gap)
				return
			}
		}
	}
}

// canAnyServe reports whether some director can have any bucket. As long as none can, a gap is
// no failure. After that the cluster has the time of maxOutage again.
func (w *world) canAnyServe() bool {
	for _, n := range w.nodes {
		if n.canServe() {
			return true
		}
	}
	return false
}

// canServe reports whether n can have any bucket. Each reason why it cannot is either beyond
// any protocol, or a rule that prevents an overlap:
//   - It does not run, has been asked to leave, or is a witness.
//   - Clients do not reach it, because it has no carrier or receives no frames.
//   - Nothing that it sends arrives, and the router has shown it that.
//   - It was started or resumed so recently that it must listen first, or it has seen an
//     address conflict since.
//   - It has no quorum (H5), or does not hear all nodes whose acks it needs (H6).
func (n *simNode) canServe() bool {
	w := n.w
	switch {
	case !n.isRunning() || n.leaving || n.witness || n.noCarrier || n.hearsNothing() || !n.receivesFrames():
		return false
	case n.mute && w.faults.router:
		return false
	case n.isStarting() || w.now < n.conflictUntil && n.core.state == Joining:
		return false
	case len(n.core.cfg.Voters) > 0:
		return n.hasMajority()
	}
	return n.hearsEverybody()
}

// hasMajority reports whether a majority of the voters can grant n something. These voters and
// n must hear each other, and they must have been up for so long that they owe nobody a
// promise (V3).
func (n *simNode) hasMajority() bool {
	count := 0
	for _, o := range n.w.nodes {
		if n.core.isVoter(o.id()) && !o.mayOwePromises() && (o == n || n.hasTwoWayPath(o)) {
			count++
		}
	}
	return count >= n.core.majoritySize()
}

// hearsEverybody reports whether n has two-way contact with every director that it or
// its peers hear, so that it can gain buckets (H6).
func (n *simNode) hearsEverybody() bool {
	for _, o := range n.w.nodes {
		if !o.reaches(n) || !o.hasSent || n.knowsDeaf(o) {
			continue
		}
		if !n.hasTwoWayPath(o) || o.mayOwePromises() || o.listsDeadAfterDeafness() {
			return false
		}
		for _, p := range n.w.nodes {
			if p != n && p.hasSent && p.reaches(o) && !n.knowsDeaf(p) && (!n.hasTwoWayPath(p) || p.mayOwePromises()) {
				return false
			}
		}
	}
	return true
}

// listsDeadAfterDeafness reports whether n has just returned with a poor link, and so still lists a
// director that died meanwhile (H10). That may last for four leases, of which maxOutage covers two.
func (n *simNode) listsDeadAfterDeafness() bool {
	if !n.core.HasPoorLink() || n.localTime()-n.core.link.lastAsideAt > 2*n.w.lease {
		return false
	}
	return slices.ContainsFunc(n.w.nodes, func(o *simNode) bool { return !o.up && o.isListedBy(n) })
}

// isListedBy reports whether the last heartbeat of o lists n as heard.
func (n *simNode) isListedBy(o *simNode) bool {
	return slices.ContainsFunc(o.core.outbox.lastHeartbeat.Heard, func(e Echo) bool { return e.Node == n.id() })
}

// hearsNothing reports whether n receives nothing. Its open buckets then serve no
// client.
func (n *simNode) hearsNothing() bool {
	return n.deaf && !slices.ContainsFunc(n.w.nodes, func(o *simNode) bool { return o.reaches(n) })
}

// knowsDeaf reports whether n can know that o hears nothing. o's heartbeats must show that,
// and a third director or a ping node must show that n is heard.
func (n *simNode) knowsDeaf(o *simNode) bool {
	if !o.hearsNothing() || !o.reaches(n) {
		return false
	}
	return n.w.faults.pings && n.pingReplies() > 0 || slices.ContainsFunc(n.w.nodes, func(p *simNode) bool { return p.hasSent && !p.isStarting() && n.hasTwoWayPath(p) })
}

// isStarting reports whether n was started or resumed so recently that it must listen first.
func (n *simNode) isStarting() bool {
	return n.w.now-max(n.startedAt, n.kernel.overdueLeaseEndsAt-n.w.lease) < startBound*n.w.lease/simLease
}

// mayOwePromises reports whether n may have promised something before it was started.
func (n *simNode) mayOwePromises() bool { return n.w.now-n.startedAt <= LeaseWait(n.w.lease)*102/100 }

// isRunning reports whether n's daemon is up and its machine is not frozen.
func (n *simNode) isRunning() bool { return n.up && !n.kernel.frozen }

// reaches reports whether heartbeats of n arrive at o.
func (n *simNode) reaches(o *simNode) bool {
	frames := !n.witness && !o.witness && !n.w.cut[1][n.index][o.index]
	return n != o && n.isRunning() && o.isRunning() && (frames || !n.w.cut[0][n.index][o.index])
}

func (n *simNode) hasTwoWayPath(o *simNode) bool { return n.reaches(o) && o.reaches(n) }

// receivesFrames reports whether frames to the shared MAC arrive at n, or else arrive nowhere.
func (n *simNode) receivesFrames() bool {
	others := false
	for _, o := range n.w.nodes {
		for _, to := range n.w.nodes {
			if o == to || !o.up || !to.up || o.witness || to.witness || n.w.cut[1][o.index][to.index] {
				continue
			}
			if to == n {
				return true
			}
			others = true
		}
	}
	return !others
}
