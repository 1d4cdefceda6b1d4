package membership

import (
	"cmp"
	"slices"
)

// The choice of the directors that get buckets (M4).

// A candidate is a director that may get a share.
type candidate struct {
	Seat
	name string
	rank rank
	open bool // it has buckets open
	cut  bool // it does not hear all
	able bool // it can gain a bucket that the master gives to it (M5)

	spare bool // it gets buckets only because no fitter director can gain any
	apart bool // this node and it do not hear each other
}

// A rank says how fit a director is. The best rank present gets the share, so the last
// director always serves.
type rank uint8

const (
	healthy rank = iota
	degraded
	impaired
	drained
	emptied  // drained, and without buckets: an operator may be about to switch it off
	voteless // under majority: it can open nothing
	unfit
)

func (c *Core) rankOf(s State, flags uint16) rank {
	const outvoted = FlagIneligible | FlagCut
	switch {
	case flags&(FlagWitness|FlagGoing|FlagLeave) != 0, !s.active():
		return unfit
	case c.majority() && flags&outvoted == outvoted && !c.hasBug(ranksOutvoted):
		return voteless
	case s == Draining:
		return drained
	case flags&FlagIneligible != 0:
		return impaired
	case flags&FlagDegraded != 0:
		return degraded
	}
	return healthy
}

// unlisted is the seniority of a director without a seat: the lowest.
var unlisted = Epoch{Term: 1<<32 - 1, Counter: 1<<32 - 1}

// fit returns all directors that could have a share, most senior first. The
// slice is valid until the next call.
func (c *Core) fit() []candidate {
	cs := c.leader.cands[:0]
	if r := c.rankOf(c.state, c.flags()); r != unfit {
		cs = append(cs, candidate{
			Seat: c.seat(c.id, c.cfg.Incarnation, c.cfg.Weight), name: c.cfg.Node, rank: r,
			open: !c.kernel.open.Empty(), cut: c.health.cut.on || c.health.outvoted.on, able: c.majority() || !c.health.cut.on,
		})
	}
	for _, p := range c.peers {
		if !c.meets(p) {
			continue
		}
		if r := c.rankOf(p.hb.State, p.hb.Flags); r != unfit {
			cs = append(cs, candidate{
				Seat: c.seat(p.id, p.inc, p.hb.Weight), name: p.hb.Name, rank: r,
				open: !p.hb.Open.Empty(), cut: p.has(FlagCut), able: c.majority() || !p.has(FlagCut),
			})
		}
	}
	for i := range cs {
		if cs[i].rank == drained && !c.owns(&cs[i].Seat) && !c.hasBug(refillsDrained) {
			cs[i].rank = emptied
		}
	}
	cs = c.addApart(cs)
	slices.SortFunc(cs, func(a, b candidate) int {
		if a.Since != b.Since {
			return a.Since.Compare(b.Since)
		}
		return cmp.Compare(a.name, b.name)
	})
	c.leader.cands, c.leader.senior = cs[:0], candidate{}
	if i := slices.IndexFunc(cs, func(s candidate) bool { return !s.cut }); i >= 0 {
		c.leader.senior = cs[i]
	}
	return cs
}

// candidates returns the directors that get a share, most senior first (M1). These are
// the fittest, and the degraded that still wait for their turn to hand over (M4). If
// none of the fittest can gain buckets, directors that can are added as spares. A
// spare serves stranded buckets until a fitter director can take them.
func (c *Core) candidates() []candidate {
	cs := c.fit()
	best, able := unfit, false // of those that can gain, if there are any
	fittest := unfit           // of all
	moving := false
	for i := range cs {
		fittest = min(fittest, cs[i].rank)
		switch {
		case cs[i].able == able:
			best = min(best, cs[i].rank)
		case !able:
			best, able = cs[i].rank, true
		}
		moving = moving || cs[i].rank == degraded && cs[i].Since == unlisted && cs[i].open
	}
	needed := c.majority() || best > fittest && c.stuck(cs)
	out := cs[:0]
	for _, s := range cs {
		if best == healthy && s.rank == degraded && s.Since != unlisted {
			if moving {
				out = append(out, s)
			}
			moving = true // one at a time
			continue
		}
		if s.spare = s.rank > fittest; s.rank <= best && (!s.spare || needed || s.Since != unlisted) {
			out = append(out, s)
		}
	}
	return out
}

// remaining returns the candidates under a freeze: the surviving members of the
// assignment, with their old weights. If buckets are stranded, it adds the fittest
// directors that can gain them, as spares.
func (c *Core) remaining() []candidate {
	cs := c.fit()
	best, seated, able := unfit, false, false
	for i := range cs {
		member := cs[i].Since != unlisted
		seated = seated || member
		if cs[i].able {
			best, able = min(best, cs[i].rank), able || member
		}
	}
	needed := seated && !able && c.stuck(cs)
	out := cs[:0]
	for _, s := range cs {
		s.spare = s.Since == unlisted && needed && s.able && s.rank == best
		if s.Since == unlisted && !s.spare || s.rank == voteless && !s.open {
			continue
		}
		for i := range c.plan.current.Seats {
			if q := &c.plan.current.Seats[i]; q.Node == s.Node && q.Inc == s.Inc {
				s.Weight = q.Weight
			}
		}
		out = append(out, s)
	}
	return out
}

// lastResortEnds reports whether a drained director has taken buckets as the last resort,
// and the candidates cs can do without it now. To empty it again is the end of a failure,
// so a freeze does not stop that.
func (c *Core) lastResortEnds(cs []candidate) bool {
	for _, p := range c.peers {
		if p.emptied && c.meets(p) && c.plan.current.find(p.id, p.inc) != nil && !p.hb.Open.Empty() &&
			!slices.ContainsFunc(cs, func(s candidate) bool { return s.Node == p.id }) {
			return !c.hasBug(freezesLastResort)
		}
	}
	return false
}

func (c *Core) seat(id NodeID, inc uint64, weight uint16) Seat {
	s := Seat{id, inc, unlisted, weight}
	if c.plan.current != nil {
		for i := range c.plan.current.Seats {
			if q := &c.plan.current.Seats[i]; q.Node == id && q.Inc == inc {
				s.Since = q.Since
			}
		}
	}
	return s
}

// owns reports whether the assignment gives s a bucket.
func (c *Core) owns(s *Seat) bool {
	if s.Since == unlisted {
		return false
	}
	owned := c.plan.current.Owned(s.Node, s.Inc)
	return !owned.Empty()
}
