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
	// isUnforwarded is set if another director announces ForwardingFails.
	isUnforwarded bool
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

// hasSeat reports whether the director is in the current assignment.
func (c *candidate) hasSeat() bool { return c.Since != noSeniority }

func isCandidate(cs []candidate, id NodeID) bool {
	return slices.ContainsFunc(cs, func(s candidate) bool { return s.Node == id })
}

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
	case c.usesMajorityQuorum() && flags&noQuorum == noQuorum:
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
		cs = append(cs, c.ownCandidate(r))
	}
	for _, p := range c.peers {
		if !c.isInContact(p) {
			continue
		}
		if r := c.rankOf(p.heartbeat.State, p.heartbeat.Flags); r != rankUnfit {
			cs = append(cs, c.peerCandidate(p, r))
		}
	}
	if c.cfg.Single && c.usesMajorityQuorum() {
		ignoreBucketsOfReplacedOwner(cs)
	}
	for i := range cs {
		if cs[i].rank == rankDrained && !c.ownsAnyBucket(&cs[i].Seat) {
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
	c.master.candidateBuf = cs[:0]
	c.master.seniorFullyConnected = candidate{}
	if i := slices.IndexFunc(cs, func(s candidate) bool { return !s.missesSomeDirectors }); i >= 0 {
		c.master.seniorFullyConnected = cs[i]
	}
	return cs
}

func (c *Core) ownCandidate(rank fitnessRank) candidate {
	return candidate{
		Seat:                c.seatFor(c.id, c.cfg.Incarnation, c.cfg.Weight),
		name:                c.cfg.Node,
		rank:                rank,
		failedTrackers:      c.countFailedTrackers(),
		delaysFailback:      c.delaysFailback(),
		hasOpenBuckets:      c.holder.HasOpen(),
		missesSomeDirectors: c.isCut() || c.health.noQuorum.isOn,
		canGainBuckets:      c.canGainBuckets(),
		lacksConnections:    c.health.lacksConnections,
		reachesPingNode:     c.health.reachablePingNodes > 0,
	}
}

func (c *Core) peerCandidate(p *peer, rank fitnessRank) candidate {
	hb := &p.heartbeat
	return candidate{
		Seat:                c.seatFor(p.id, p.incarnation, hb.Weight),
		name:                hb.Name,
		rank:                rank,
		failedTrackers:      hb.failedTrackers(),
		delaysFailback:      hb.moreFlags&moreFlagDelaysFailback != 0,
		hasOpenBuckets:      !hb.Open.Empty(),
		missesSomeDirectors: p.hasFlag(FlagCut),
		canGainBuckets:      c.usesMajorityQuorum() || !p.hasFlag(FlagCut),
		lacksConnections:    hb.moreFlags&moreFlagLacksConnections != 0,
		isUnforwarded:       hb.forwarding == ForwardingFails,
		reachesPingNode:     hb.Reach > 0,
	}
}

// ignoreBucketsOfReplacedOwner treats directors without a seat as empty while one with a seat has
// the share. A majority allows one owner only, but a machine that was paused announces its old
// buckets once more.
func ignoreBucketsOfReplacedOwner(cs []candidate) {
	if !slices.ContainsFunc(cs, func(s candidate) bool { return s.hasSeat() && s.hasOpenBuckets }) {
		return
	}
	for i := range cs {
		if !cs[i].hasSeat() {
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
	fittest, best := findBestRanks(cs)
	needsFallbacks := c.usesMajorityQuorum() || (best > fittest && c.hasStrandedBuckets(cs))
	isDegradedHandingOver := slices.ContainsFunc(cs, func(s candidate) bool {
		return s.rank == rankDegraded && !s.hasSeat() && s.hasOpenBuckets
	})
	chosen := cs[:0]
	for _, s := range cs {
		switch {
		case s.rank == fittest:
			chosen = append(chosen, s)
		case best == rankHealthy && s.rank == rankDegraded && s.hasSeat():
			// Degraded directors hand over one at a time.
			if isDegradedHandingOver {
				chosen = append(chosen, s)
			}
			isDegradedHandingOver = true
		case s.rank > best:
		// A fitter director can take the buckets.
		case needsFallbacks, s.hasSeat():
			s.isFallback = true
			chosen = append(chosen, s)
		}
	}
	return chosen
}

// findBestRanks returns the best rank among all of cs, and among the directors that can gain buckets.
// If no director can, both results are the same.
func findBestRanks(cs []candidate) (ofAll, ofGainers fitnessRank) {
	ofAll = rankUnfit
	ofGainers = rankUnfit
	for i := range cs {
		ofAll = min(ofAll, cs[i].rank)
		if cs[i].canGainBuckets {
			ofGainers = min(ofGainers, cs[i].rank)
		}
	}
	if ofGainers == rankUnfit {
		return ofAll, ofAll
	}
	return ofAll, ofGainers
}

// candidatesUnderFreeze returns the directors that the next assignment includes while the
// operator has stopped planned moves. These are the surviving members of the current
// assignment, with their old weights. If they cannot open some unserved buckets, the fittest
// directors that can are added as fallbacks.
//
// BUG(split): In mode single, a degraded winner of a split may have no seat in the assignment that
// prevails. It then looks like a director that is handing over, and hands over despite the freeze.
func (c *Core) candidatesUnderFreeze() []candidate {
	cs := c.rankDirectors()
	_, best := findBestRanks(cs)
	isAnySeated := slices.ContainsFunc(cs, func(s candidate) bool { return s.hasSeat() })
	canSeatedGain := slices.ContainsFunc(cs, func(s candidate) bool { return s.hasSeat() && s.canGainBuckets })
	needsFallbacks := isAnySeated && !canSeatedGain && c.hasStrandedBuckets(cs)
	chosen := cs[:0]
	for _, s := range cs {
		if seat := c.assignment.current.findSeat(s.Node, s.Inc); seat != nil {
			s.Weight = seat.Weight
		}
		switch {
		case s.rank == rankNoQuorum && !s.hasOpenBuckets:
		// This director serves nothing, and can open nothing.
		case s.hasSeat():
			chosen = append(chosen, s)
		case needsFallbacks && s.canGainBuckets && s.rank == best:
			s.isFallback = true
			chosen = append(chosen, s)
		case c.cfg.Single && s.hasOpenBuckets && s.rank == rankHealthy:
			// After a split, the owner may lack a seat in the assignment that has prevailed. An
			// unhealthy one lacks it because it is handing over.
			chosen = append(chosen, s)
		}
	}
	return chosen
}

// canEmptyDrainedDirector reports whether a drained director has taken buckets because no
// other could, and the candidates cs can now do without it. Moving those buckets is a recovery
// and no planned move, so a freeze does not prevent it.
func (c *Core) canEmptyDrainedDirector(cs []candidate) bool {
	for _, p := range c.peers {
		if !p.wasDrainedEmpty || !c.isInContact(p) || p.heartbeat.Open.Empty() {
			continue
		}
		hasSeat := c.assignment.current.findSeat(p.id, p.incarnation) != nil
		if hasSeat && !isCandidate(cs, p.id) {
			return true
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
