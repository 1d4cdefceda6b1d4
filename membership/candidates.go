package membership

import (
	"cmp"
	"slices"
)

// This file chooses the directors that get buckets (rule M4).

// A candidate is a director that may get buckets.
type candidate struct {
	Seat
	name string
	rank fitnessRank
	// failedTrackers is the number of the director's trackers that fail.
	failedTrackers uint8
	// delaysFailback is set if the director must not take the share by preference yet.
	delaysFailback bool
	// hasOpenBuckets is set if the director has buckets open.
	hasOpenBuckets bool
	// missesSomeDirectors is set if the director does not hear all others.
	missesSomeDirectors bool
	// canGainBuckets is set if the director could get the votes to open a further bucket. Under
	// quorum lan a director that does not hear all others cannot (rule M5).
	canGainBuckets bool
	// lacksConnections is set if the connections of a bucket would end when the director gains it.
	lacksConnections bool
	// reachesPingNode is set if at least one ping node answers the director.
	reachesPingNode bool

	// replacesOutage is set if the director reaches fewer ping nodes than others, and ranks as
	// degraded all the same, because none of those serves clients.
	replacesOutage bool
	// isFallback is set if the director gets buckets only because no fitter director can open
	// further ones.
	isFallback bool
	// isUnreachable is set if this node and the director do not hear each other.
	isUnreachable bool
}

// servesClients is false for a director with an outage, which announces the least weight.
func (c *candidate) servesClients() bool { return c.rank == rankHealthy || c.Weight > 1 }

// A fitnessRank says how fit a director is to serve, and lower is better. The directors of the
// best rank get the buckets, so the last remaining director serves even if it is in poor
// health.
type fitnessRank uint8

const (
	rankHealthy fitnessRank = iota
	rankDegraded
	rankFewerPingNodes
	rankDrained
	// rankDrainedWithoutBuckets is for a drained director without buckets. An operator may be
	// about to switch it off.
	rankDrainedWithoutBuckets
	// rankNoQuorum is for a director that lacks a majority, and so can open nothing.
	rankNoQuorum
	rankUnfit
)

func (c *Core) rankOf(s State, flags uint16) fitnessRank {
	const noQuorum = FlagIneligible | FlagCut
	switch {
	case flags&(FlagWitness|FlagGoing|FlagLeave) != 0, !s.isActive():
		return rankUnfit
	case c.usesMajorityQuorum() && flags&noQuorum == noQuorum && !c.hasBug(bugGetsBucketsWithoutQuorum):
		return rankNoQuorum
	case s == Draining:
		return rankDrained
	case flags&FlagIneligible != 0:
		return rankFewerPingNodes
	case flags&FlagDegraded != 0:
		return rankDegraded
	}
	return rankHealthy
}

// noSeniority is the seniority of a director that is not in the current assignment. It is
// junior to all others.
var noSeniority = Epoch{Term: 1<<32 - 1, Counter: 1<<32 - 1}

// rankDirectors returns all directors that could have buckets, with their ranks, most senior
// first. The slice is valid until the next call.
func (c *Core) rankDirectors() []candidate {
	cs := c.master.candidateBuf[:0]
	if r := c.rankOf(c.state, c.heartbeatFlags()); r != rankUnfit {
		cs = append(cs, candidate{
			Seat: c.seatFor(c.id, c.cfg.Incarnation, c.cfg.Weight), name: c.cfg.Node, rank: r,
			failedTrackers: c.countFailedTrackers(), delaysFailback: c.delaysFailback(),
			hasOpenBuckets: !c.kernel.openBuckets.Empty(), missesSomeDirectors: c.isCut() || c.health.noQuorum.isOn, canGainBuckets: c.usesMajorityQuorum() || !c.isCut(),
			reachesPingNode: c.health.reachablePingNodes > 0, lacksConnections: c.health.lacksConnections,
		})
	}
	for _, p := range c.peers {
		if !c.isInContact(p) {
			continue
		}
		if r := c.rankOf(p.heartbeat.State, p.heartbeat.Flags); r != rankUnfit {
			cs = append(cs, candidate{
				Seat: c.seatFor(p.id, p.incarnation, p.heartbeat.Weight), name: p.heartbeat.Name, rank: r,
				failedTrackers: p.heartbeat.failedTrackers(), delaysFailback: p.heartbeat.moreFlags&moreFlagDelaysFailback != 0,
				hasOpenBuckets: !p.heartbeat.Open.Empty(), missesSomeDirectors: p.hasFlag(FlagCut), canGainBuckets: c.usesMajorityQuorum() || !p.hasFlag(FlagCut),
				reachesPingNode: p.heartbeat.Reach > 0, lacksConnections: p.heartbeat.moreFlags&moreFlagLacksConnections != 0,
			})
		}
	}
	if c.cfg.Single && c.usesMajorityQuorum() {
		ignoreBucketsOfReplacedOwner(cs)
	}
	for i := range cs {
		if cs[i].rank == rankDrained && !c.ownsAnyBucket(&cs[i].Seat) && !c.hasBug(bugRefillsDrainedDirector) {
			cs[i].rank = rankDrainedWithoutBuckets
		}
	}
	cs = c.appendUnreachableDirectors(cs)
	slices.SortFunc(cs, func(a, b candidate) int {
		if a.Since != b.Since {
			return a.Since.Compare(b.Since)
		}
		return cmp.Compare(a.name, b.name)
	})
	c.master.candidateBuf, c.master.seniorFullyConnected = cs[:0], candidate{}
	if i := slices.IndexFunc(cs, func(s candidate) bool { return !s.missesSomeDirectors }); i >= 0 {
		c.master.seniorFullyConnected = cs[i]
	}
	return cs
}

// ignoreBucketsOfReplacedOwner treats directors without a seat as empty while one with a seat has
// the share. A majority allows one owner only, but a machine that was paused announces its old
// buckets once more.
func ignoreBucketsOfReplacedOwner(cs []candidate) {
	if !slices.ContainsFunc(cs, func(s candidate) bool { return s.Since != noSeniority && s.hasOpenBuckets }) {
		return
	}
	for i := range cs {
		if cs[i].Since == noSeniority {
			cs[i].hasOpenBuckets = false
		}
	}
}

// promoteReplacementsForOutage ranks the directors that miss some ping nodes as degraded, if all
// fitter directors have an outage. Their weights then decide, as among any degraded directors.
//
// A director that reaches no ping node stays behind. It may be unable to send, and its own
// unanswered probes would then be the only evidence of the outage.
//
// The promoted directors move to the end of cs. Releases up to 0.3.0 do not count them as
// candidates, and all versions must choose the same master.
func promoteReplacementsForOutage(cs []candidate) {
	hasOutage := false
	for i := range cs {
		if cs[i].rank > rankDegraded {
			continue
		}
		if cs[i].servesClients() {
			return
		}
		hasOutage = true
	}
	if !hasOutage {
		return
	}
	for i := range cs {
		if s := &cs[i]; s.rank == rankFewerPingNodes && s.reachesPingNode && s.servesClients() {
			s.rank = rankDegraded
			s.replacesOutage = true
		}
	}
	slices.SortStableFunc(cs, func(a, b candidate) int {
		return penaltyUnless(!a.replacesOutage) - penaltyUnless(!b.replacesOutage)
	})
}

// chooseCandidates returns the directors that the next assignment includes, most senior first
// (rule M1). These are the fittest directors, and the degraded ones that still wait for their
// turn to hand over (rule M4). If none of the fittest can open further buckets, directors that
// can are added as fallbacks. A fallback serves the unserved buckets until a fitter director
// can take them. Replacements for directors with an outage come last.
func (c *Core) chooseCandidates() []candidate {
	cs := c.rankDirectors()
	promoteReplacementsForOutage(cs)
	// best is the best rank among the directors that can gain buckets, or among all if none
	// can.
	best, anyCanGain := rankUnfit, false
	// fittest is the best rank among all directors.
	fittest := rankUnfit
	degradedIsHandingOver := false
	for i := range cs {
		fittest = min(fittest, cs[i].rank)
		switch {
		case cs[i].canGainBuckets == anyCanGain:
			best = min(best, cs[i].rank)
		case !anyCanGain:
			best, anyCanGain = cs[i].rank, true
		}
		degradedIsHandingOver = degradedIsHandingOver || cs[i].rank == rankDegraded && cs[i].Since == noSeniority && cs[i].hasOpenBuckets
	}
	needsSpares := c.usesMajorityQuorum() || best > fittest && c.hasStrandedBuckets(cs)
	out := cs[:0]
	for _, s := range cs {
		if best == rankHealthy && s.rank == rankDegraded && s.Since != noSeniority {
			if degradedIsHandingOver {
				out = append(out, s)
			}
			// Degraded directors hand over one at a time.
			degradedIsHandingOver = true
			continue
		}
		s.isFallback = s.rank > fittest
		if s.rank <= best && (!s.isFallback || needsSpares || s.Since != noSeniority) {
			out = append(out, s)
		}
	}
	return out
}

// candidatesUnderFreeze returns the directors that the next assignment includes while the
// operator has stopped planned moves. These are the surviving members of the current
// assignment, with their old weights. If they cannot open some unserved buckets, the fittest
// directors that can are added as fallbacks.
func (c *Core) candidatesUnderFreeze() []candidate {
	cs := c.rankDirectors()
	best := rankUnfit
	anySeated := false
	seatedCanGain := false
	for i := range cs {
		member := cs[i].Since != noSeniority
		anySeated = anySeated || member
		if cs[i].canGainBuckets {
			best, seatedCanGain = min(best, cs[i].rank), seatedCanGain || member
		}
	}
	needsSpares := anySeated && !seatedCanGain && c.hasStrandedBuckets(cs)
	out := cs[:0]
	for _, s := range cs {
		s.isFallback = s.Since == noSeniority && needsSpares && s.canGainBuckets && s.rank == best
		// After a split, the owner may lack a seat in the assignment that has prevailed. An
		// unhealthy one lacks it because it is handing over.
		mayBeOwner := c.cfg.Single && s.hasOpenBuckets && s.rank == rankHealthy
		if s.Since == noSeniority && !s.isFallback && !mayBeOwner || s.rank == rankNoQuorum && !s.hasOpenBuckets {
			continue
		}
		for i := range c.assignment.current.Seats {
			if q := &c.assignment.current.Seats[i]; q.Node == s.Node && q.Inc == s.Inc {
				s.Weight = q.Weight
			}
		}
		out = append(out, s)
	}
	return out
}

// canEmptyDrainedDirector reports whether a drained director has taken buckets because no
// other could, and the candidates cs can now do without it. Moving those buckets is a recovery
// and no planned move, so a freeze does not prevent it.
func (c *Core) canEmptyDrainedDirector(cs []candidate) bool {
	for _, p := range c.peers {
		if p.wasDrainedEmpty && c.isInContact(p) && c.assignment.current.findSeat(p.id, p.incarnation) != nil && !p.heartbeat.Open.Empty() &&
			!slices.ContainsFunc(cs, func(s candidate) bool { return s.Node == p.id }) {
			return !c.hasBug(bugFreezeKeepsBucketsOnDrained)
		}
	}
	return false
}

// seatFor returns a director's seat with the given weight. The seniority comes from the
// current assignment.
func (c *Core) seatFor(id NodeID, inc uint64, weight uint16) Seat {
	s := Seat{id, inc, noSeniority, weight}
	if c.assignment.current != nil {
		for i := range c.assignment.current.Seats {
			if q := &c.assignment.current.Seats[i]; q.Node == id && q.Inc == inc {
				s.Since = q.Since
			}
		}
	}
	return s
}

// ownsAnyBucket reports whether the assignment gives s a bucket.
func (c *Core) ownsAnyBucket(s *Seat) bool {
	if s.Since == noSeniority {
		return false
	}
	owned := c.assignment.current.Owned(s.Node, s.Inc)
	return !owned.Empty()
}
