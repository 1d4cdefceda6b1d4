package membership

import (
	"cmp"
	"time"

	"saru/internal/primary"
	"saru/partition"
)

// conflictState tracks the buckets that two directors have open after a split.
type conflictState struct {
	// startedAt is when the conflict began, or 0 if there is none.
	startedAt time.Duration
	// wonBuckets are the contested buckets that this node keeps. Voters' refusals of them are
	// ignored until ignoreRefusalsUntil.
	wonBuckets          partition.Set
	ignoreRefusalsUntil time.Duration
	// lostAt is when this node last lost buckets in a conflict, or 0.
	lostAt time.Duration
	// searchedAt is when this node last challenged the directors that it takes for dead.
	searchedAt time.Duration
}

// searchInterval bounds for how long two directors accept the same flooded frames after a split has healed.
const searchInterval = 50 * time.Millisecond

// searchForLostDirectors challenges the directors that have fallen silent, if ticks are too rare to end a
// conflict with them soon. A Proof makes this node send a heartbeat at once.
//
// BUG(split): The search for a director that has crashed for good ends only when saru restarts. Its
// challenges are sent for as long as cluster.join has that director's address, even for another machine.
func (c *Core) searchForLostDirectors() {
	if c.cfg.Interval <= searchInterval || c.cfg.Single || c.usesMajorityQuorum() || !c.holder.HasOpen() {
		return
	}
	if c.now-c.conflict.searchedAt >= searchInterval {
		for _, p := range c.peers {
			if p.mayServeUnheard() {
				c.conflict.searchedAt = c.now
				c.send(p.id, &Challenge{c.newHeader(), p.id})
			}
		}
	}
	if next := c.conflict.searchedAt + searchInterval; next > c.now {
		c.requestWake(next)
	}
}

// mayServeUnheard reports whether p is a director that has fallen silent without leaving.
func (p *peer) mayServeUnheard() bool {
	return p.presence == peerUnheard && p.hasHeartbeat && !p.isForeign() && !p.hasFlag(FlagWitness)
}

// resolveConflicts decides who keeps the buckets that both this node and a peer have open, as
// after a healed split. The loser closes them. Voters that promised them to the loser go on
// refusing them for a while, and the winner ignores these refusals.
func (c *Core) resolveConflicts() {
	if c.now > c.conflict.ignoreRefusalsUntil {
		c.conflict.wonBuckets = partition.Set{}
	}
	if c.usesMajorityQuorum() {
		return
	}
	if !c.holder.HasOpen() {
		c.recordConflict(partition.Set{})
		return
	}
	if c.holder.IsClosingAll() || c.hasShortLeaseExpired() {
		return
	}
	var won, lost partition.Set
	for _, p := range c.peers {
		both := c.bucketsInConflictWith(p)
		if both.Empty() {
			continue
		}
		w := c.bucketsWonAgainst(p, both)
		won = won.Union(w)
		lost = lost.Union(both.Minus(w))
		if c.conflict.startedAt == 0 {
			c.addEvent(Event{Kind: Conflicted, Node: p.heartbeat.Name, Buckets: both})
		}
	}
	c.recordConflict(won.Union(lost))
	won = won.Minus(lost)
	if !won.Empty() && c.now-c.holder.Lease().StartedAt <= c.cfg.Lease/2 {
		c.conflict.wonBuckets = c.conflict.wonBuckets.Union(won)
		c.conflict.ignoreRefusalsUntil = c.now + 2*c.longestInterval()
	}
	c.conflict.wonBuckets = c.conflict.wonBuckets.Minus(lost)
	if !lost.Empty() {
		c.conflict.lostAt = c.now
	}
	c.requestClose(lost, reasonLostConflict)
}

// bucketsInConflictWith returns the open buckets whose flows p admits too. Under different divisions
// any open bucket may share flows with p's buckets (rule R9).
func (c *Core) bucketsInConflictWith(p *peer) partition.Set {
	switch {
	case !p.isHeardDirector(), p.hasFlag(FlagPaused):
		return partition.Set{}
	case !c.hasFreshEcho(p) && !c.hasWorseLinkThan(p):
		// The heartbeat of p may be outdated.
		return partition.Set{}
	case c.hasOtherDivision(p) && !p.heartbeat.Open.Empty():
		return c.holder.Open()
	}
	return c.holder.Open().Intersect(p.heartbeat.Open)
}

// recordConflict updates the counters of conflicts. both are the buckets in conflict now.
func (c *Core) recordConflict(both partition.Set) {
	switch {
	case both.Empty() && c.conflict.startedAt != 0:
		c.stats.ConflictMicros += uint64((c.now - c.conflict.startedAt).Microseconds())
		c.conflict.startedAt = 0
		if c.awaitsAcksAfterDeafness() {
			// The pause ends with the next renewal, which must not wait for a tick.
			c.outbox.isHeartbeatDue = true
		}
	case !both.Empty() && c.conflict.startedAt == 0:
		c.stats.Conflicts += uint64(both.Len())
		c.conflict.startedAt = c.now
	}
}

// bucketsWonAgainst returns those buckets of both that this node keeps in a conflict with p.
// The two sides decide by the same facts: their newest heartbeats.
//
// BUG(split): The facts differ while a new assignment is on its way. A master that loses by rank then closes
// buckets that its own assignment takes from the peer, and nobody accepts them for some milliseconds.
func (c *Core) bucketsWonAgainst(p *peer, both partition.Set) partition.Set {
	if p.heartbeat.State == Fenced {
		return both
	}
	switch d := c.compareOwners(c.id, p.id); {
	case d > 0:
		return both
	case d < 0:
		return partition.Set{}
	}
	epoch, hash := c.currentEpoch()
	hasSameAssignment := c.assignment.current != nil && epoch == p.heartbeat.Epoch && hash == p.heartbeat.Hash
	var assignedHere, assignedToPeer partition.Set
	if hasSameAssignment && !c.hasOtherDivision(p) {
		assignedHere = c.assignment.ownedBuckets
		assignedToPeer = c.assignment.current.Owned(p.id, p.incarnation)
	}
	if c.outranks(p) {
		return both.Minus(assignedToPeer)
	}
	return both.Intersect(assignedHere)
}

// compareOwners is positive if director a keeps a bucket that b has open too, and negative if b
// does. It is 0 if their assignments must decide.
func (c *Core) compareOwners(a, b NodeID) int {
	byTerms := primary.CompareClaims(c.primaryReportOf(a), c.primaryReportOf(b))
	return cmp.Or(byTerms, c.compareLinks(a, b), c.compareStandings(a, b), c.compareHosts(a, b), c.compareDegradation(a, b))
}

// compareDegradation is positive if only director b is degraded, and negative if only a is. The
// degraded side of a split may have been cut off from the clients, and then lacks their newer
// connections. The result is 0 beside version 0.2.0, which does not know this rule.
func (c *Core) compareDegradation(a, b NodeID) int {
	x := c.heartbeatOf(a).Flags
	y := c.heartbeatOf(b).Flags
	if x&y&flagMore == 0 {
		return 0
	}
	return cmp.Compare(y&FlagDegraded, x&FlagDegraded)
}

// heartbeatOf returns the newest heartbeat of a node, which is empty if the node is unknown.
func (c *Core) heartbeatOf(id NodeID) *Heartbeat {
	if id == c.id {
		return &c.outbox.lastHeartbeat
	}
	if p := c.peer(id); p != nil {
		return &p.heartbeat
	}
	return &Heartbeat{}
}

// outranks reports whether this node wins a conflict with p that no common assignment decides.
// The node whose assignment has more directors wins, then the more senior one, then the one
// with the lower name.
func (c *Core) outranks(p *peer) bool {
	seats := 0
	if c.assignment.current != nil {
		seats = len(c.assignment.current.Seats)
	}
	if s := int(p.heartbeat.Seats); seats != s {
		return seats > s
	}
	if d := c.assignment.seniority.Compare(p.heartbeat.Since); d != 0 {
		return d < 0
	}
	return c.cfg.Node < p.heartbeat.Name
}
