package membership

import (
	"cmp"
	"slices"
)

// This file chooses the directors that get buckets (M4).

// A candidate is a director that may get buckets.
type candidate struct {
	Seat
	name string
	rank rank
	// hasOpen is set if the director has buckets open.
	hasOpen bool
	// isCut is set if the director does not hear all others.
	isCut bool
	// canGain is set if the director can gain a bucket that the master assigns to it (M5).
	canGain bool

	// isSpare is set if the director gets buckets only because no fitter director can gain
	// any.
	isSpare bool
	// isUnreachable is set if this node and the director do not hear each other.
	isUnreachable bool
}

// A rank is a director's fitness, and lower is better. The directors of the best rank get the
// buckets, so the last director always serves.
type rank uint8

const (
	rankHealthy rank = iota
	rankDegraded
	rankImpaired
	rankDrained
	// rankDrainedEmpty is for a drained director without buckets. An operator may be about to
	// switch it off.
	rankDrainedEmpty
	// rankNoQuorum is for a director that lacks a majority, and so can open nothing.
	rankNoQuorum
	rankUnfit
)

func (c *Core) rankOf(s State, flags uint16) rank {
	const noQuorum = FlagIneligible | FlagCut
	switch {
	case flags&(FlagWitness|FlagGoing|FlagLeave) != 0, !s.isActive():
		return rankUnfit
	case c.usesMajority() && flags&noQuorum == noQuorum && !c.hasBug(bugRanksWithoutQuorum):
		return rankNoQuorum
	case s == Draining:
		return rankDrained
	case flags&FlagIneligible != 0:
		return rankImpaired
	case flags&FlagDegraded != 0:
		return rankDegraded
	}
	return rankHealthy
}

// noSeat is the seniority of a director without a seat. It is junior to all others.
var noSeat = Epoch{Term: 1<<32 - 1, Counter: 1<<32 - 1}

// rankDirectors returns all directors that could have buckets, with their ranks, most senior
// first. The slice is valid until the next call.
func (c *Core) rankDirectors() []candidate {
	cs := c.master.candidateBuf[:0]
	if r := c.rankOf(c.state, c.heartbeatFlags()); r != rankUnfit {
		cs = append(cs, candidate{
			Seat: c.seatFor(c.id, c.cfg.Incarnation, c.cfg.Weight), name: c.cfg.Node, rank: r,
			hasOpen: !c.kernel.open.Empty(), isCut: c.health.cut.on || c.health.noQuorum.on, canGain: c.usesMajority() || !c.health.cut.on,
		})
	}
	for _, p := range c.peers {
		if !c.isInContact(p) {
			continue
		}
		if r := c.rankOf(p.hb.State, p.hb.Flags); r != rankUnfit {
			cs = append(cs, candidate{
				Seat: c.seatFor(p.id, p.inc, p.hb.Weight), name: p.hb.Name, rank: r,
				hasOpen: !p.hb.Open.Empty(), isCut: p.hasFlag(FlagCut), canGain: c.usesMajority() || !p.hasFlag(FlagCut),
			})
		}
	}
	for i := range cs {
		if cs[i].rank == rankDrained && !c.ownsAnyBucket(&cs[i].Seat) && !c.hasBug(bugRefillsDrained) {
			cs[i].rank = rankDrainedEmpty
		}
	}
	cs = c.addUnreachable(cs)
	slices.SortFunc(cs, func(a, b candidate) int {
		if a.Since != b.Since {
			return a.Since.Compare(b.Since)
		}
		return cmp.Compare(a.name, b.name)
	})
	c.master.candidateBuf, c.master.seniorUncut = cs[:0], candidate{}
	if i := slices.IndexFunc(cs, func(s candidate) bool { return !s.isCut }); i >= 0 {
		c.master.seniorUncut = cs[i]
	}
	return cs
}

// candidates returns the directors that get seats, most senior first (M1). These are the
// fittest directors, and the degraded ones that still wait for their turn to hand over (M4).
// If none of the fittest can gain buckets, directors that can are added as spares. A spare
// serves stranded buckets until a fitter director can take them.
func (c *Core) candidates() []candidate {
	cs := c.rankDirectors()
	// best is the best rank among the directors that can gain buckets, or among all if none
	// can.
	best, anyCanGain := rankUnfit, false
	// fittest is the best rank among all directors.
	fittest := rankUnfit
	degradedIsHandingOver := false
	for i := range cs {
		fittest = min(fittest, cs[i].rank)
		switch {
		case cs[i].canGain == anyCanGain:
			best = min(best, cs[i].rank)
		case !anyCanGain:
			best, anyCanGain = cs[i].rank, true
		}
		degradedIsHandingOver = degradedIsHandingOver || cs[i].rank == rankDegraded && cs[i].Since == noSeat && cs[i].hasOpen
	}
	needsSpares := c.usesMajority() || best > fittest && c.hasStrandedBuckets(cs)
	out := cs[:0]
	for _, s := range cs {
		if best == rankHealthy && s.rank == rankDegraded && s.Since != noSeat {
			if degradedIsHandingOver {
				out = append(out, s)
			}
			// Degraded directors hand over one at a time.
			degradedIsHandingOver = true
			continue
		}
		if s.isSpare = s.rank > fittest; s.rank <= best && (!s.isSpare || needsSpares || s.Since != noSeat) {
			out = append(out, s)
		}
	}
	return out
}

// frozenCandidates returns the candidates under a freeze: the surviving members of the
// assignment, with their old weights. If buckets are stranded, it adds the fittest directors
// that can gain them, as spares.
func (c *Core) frozenCandidates() []candidate {
	cs := c.rankDirectors()
	best, anySeated, seatedCanGain := rankUnfit, false, false
	for i := range cs {
		member := cs[i].Since != noSeat
		anySeated = anySeated || member
		if cs[i].canGain {
			best, seatedCanGain = min(best, cs[i].rank), seatedCanGain || member
		}
	}
	needsSpares := anySeated && !seatedCanGain && c.hasStrandedBuckets(cs)
	out := cs[:0]
	for _, s := range cs {
		s.isSpare = s.Since == noSeat && needsSpares && s.canGain && s.rank == best
		if s.Since == noSeat && !s.isSpare || s.rank == rankNoQuorum && !s.hasOpen {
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

// canEndLastResort reports whether a drained director has taken buckets as the last resort,
// and the candidates cs can now do without it. Emptying that director again ends a failure, so
// a freeze does not prevent it.
func (c *Core) canEndLastResort(cs []candidate) bool {
	for _, p := range c.peers {
		if p.drainedEmpty && c.isInContact(p) && c.assignment.current.findSeat(p.id, p.inc) != nil && !p.hb.Open.Empty() &&
			!slices.ContainsFunc(cs, func(s candidate) bool { return s.Node == p.id }) {
			return !c.hasBug(bugFreezesLastResort)
		}
	}
	return false
}

// seatFor returns a director's seat with the given weight. The seniority comes from the
// current assignment.
func (c *Core) seatFor(id NodeID, inc uint64, weight uint16) Seat {
	s := Seat{id, inc, noSeat, weight}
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
	if s.Since == noSeat {
		return false
	}
	owned := c.assignment.current.Owned(s.Node, s.Inc)
	return !owned.Empty()
}
