package membership

import (
	"time"

	"saru/partition"
)

// conflictState tracks the buckets that two directors have open after a split.
type conflictState struct {
	// since is when the conflict began, or 0 if there is none.
	since time.Duration
	// won are the buckets that this node keeps. Refusals of them are ignored until wonUntil.
	won      partition.Set
	wonUntil time.Duration
}

// resolveConflicts decides who keeps the buckets that both this node and a peer have open, as
// after a healed split. The loser closes them. Voters that promised them to the loser go on
// refusing them for a while, and the winner ignores these refusals.
func (c *Core) resolveConflicts() {
	if c.now > c.conflict.wonUntil {
		c.conflict.won = partition.Set{}
	}
	if c.usesMajority() || c.kernel.open.Empty() || c.kernel.closeAll || c.isPaused() {
		return
	}
	var won, lost partition.Set
	for _, p := range c.peers {
		if !p.isHeardDirector() || !c.hasFreshEcho(p) || p.hasFlag(FlagPaused) {
			continue
		}
		both := c.kernel.open.Intersect(p.hb.Open)
		if c.hasOtherDivision(p) && !p.hb.Open.Empty() {
			// Under different divisions any open bucket may share flows with p's buckets (R9).
			both = c.kernel.open
		}
		if both.Empty() {
			continue
		}
		w := c.bucketsWonAgainst(p, both)
		won, lost = won.Union(w), lost.Union(both.Minus(w))
		if c.conflict.since == 0 {
			c.addEvent(Event{Kind: Conflicted, Node: p.hb.Name, Buckets: both})
		}
	}
	c.recordConflict(won.Union(lost))
	won = won.Minus(lost)
	if !won.Empty() && c.now-c.lease.startedAt <= c.cfg.Lease/2 {
		c.conflict.won = c.conflict.won.Union(won)
		c.conflict.wonUntil = c.now + 2*c.cfg.Interval
	}
	c.conflict.won = c.conflict.won.Minus(lost)
	c.requestClose(lost, reasonLostConflict)
}

// recordConflict updates the counters of conflicts. both are the buckets in conflict now.
func (c *Core) recordConflict(both partition.Set) {
	switch {
	case both.Empty() && c.conflict.since != 0:
		c.stats.ConflictMicros += uint64((c.now - c.conflict.since).Microseconds())
		c.conflict.since = 0
	case !both.Empty() && c.conflict.since == 0:
		c.stats.Conflicts += uint64(both.Len())
		c.conflict.since = c.now
	}
}

// bucketsWonAgainst returns those buckets of both that this node keeps in a conflict with p.
// The two sides decide by the same facts: their newest heartbeats.
func (c *Core) bucketsWonAgainst(p *peer, both partition.Set) partition.Set {
	if p.hb.State == Fenced || c.hasBug(bugBothWinConflict) {
		return both
	}
	var win, lose partition.Set
	if own, hash := c.currentEpoch(); own == p.hb.Epoch && hash == p.hb.Hash && c.assignment.current != nil && !c.hasOtherDivision(p) {
		win, lose = both.Intersect(c.assignment.owned), both.Intersect(c.assignment.current.Owned(p.id, p.inc))
	}
	if c.outranks(p) {
		return both.Minus(lose)
	}
	return win
}

// outranks reports whether this node prevails over p where no common assignment decides. The
// assignment with more seats wins, then seniority, then the lower name.
func (c *Core) outranks(p *peer) bool {
	seats := 0
	if c.assignment.current != nil {
		seats = len(c.assignment.current.Seats)
	}
	if s := int(p.hb.Seats); seats != s {
		return seats > s
	}
	if d := c.assignment.seniority.Compare(p.hb.Since); d != 0 {
		return d < 0
	}
	return c.cfg.Node < p.hb.Name
}
