package membership

import (
	"slices"
	"time"
)

// The directors notice the end of a fault that all had at different moments. The first is not known
// to be better, so it leaves the assignment alone for a moment (rule M4).

// maxRecoverySpread is how far apart directors recover that each look at their faults once a second.
const maxRecoverySpread = 3 * time.Second

// awaitsRejoiningHolder reports whether this node has only just rejoined or regained contact, and a
// director that the assignment gives buckets is not back yet. The trouble may have been that of all
// directors, as when their switch restarts. The wait is limited, since the other may never return.
func (c *Core) awaitsRejoiningHolder() bool {
	readyAt := c.join.becameReadyAt
	hasKeptSeat := c.assignment.seniority != noSeniority && c.assignment.adoptedAt < readyAt
	hasJustRejoined := hasKeptSeat && c.now-readyAt <= c.maxLeaseWait
	hasJustRegainedContact := c.now-max(c.health.lackedQuorumAt, c.link.deafnessEndedAt) <= c.maxLeaseWait
	// A pause of all may have been just long enough to close the owner, but not this node. In the
	// active modes such a holder gets its buckets back anyway.
	hasJustPaused := c.cfg.Single && c.now-c.link.pauseEndedAt <= c.maxLeaseWait
	if !hasJustRejoined && !hasJustRegainedContact && !hasJustPaused {
		return false
	}
	return slices.ContainsFunc(c.peers, func(p *peer) bool {
		seat := c.seatFor(p.id, p.incarnation, 0)
		switch {
		case p.hasFlag(FlagLeave), !c.ownsAnyBucket(&seat):
			return false
		case !c.isInContact(p):
			// A majority that comes and goes must not prolong the wait for ever.
			return hasJustRegainedContact && p.silenceWithQuorum <= c.maxLeaseWait+c.deafTimeout()
		}
		return !p.heartbeat.State.isActive() || p.hasFlag(FlagCut)
	})
}

// countDegradedSeats counts the directors of the assignment that are degraded. It returns 0 if any
// has worse trouble, or a failing tracker.
func (c *Core) countDegradedSeats() (degraded int) {
	able := 0
	for _, s := range c.rankDirectors() {
		hasWorseTrouble := s.rank > rankDegraded || !s.servesClients() || s.missesSomeDirectors
		if !s.hasSeat() || hasWorseTrouble || s.failedTrackers > 0 {
			continue
		}
		able++
		if s.rank == rankDegraded {
			degraded++
		}
	}
	if able < len(c.assignment.current.Seats) {
		return 0
	}
	return degraded
}

// noteSharedDegradation runs at each tick.
func (c *Core) noteSharedDegradation() {
	a := c.assignment.current
	if c.isDegraded() && a != nil && len(a.Seats) > 1 && c.countDegradedSeats() == len(a.Seats) {
		c.master.recoveryExpectedUntil = c.now + maxRecoverySpread
	}
}

// awaitsRecoveringHolder reports whether all directors were degraded a moment ago, and only some still are.
func (c *Core) awaitsRecoveringHolder() bool {
	if c.assignment.current == nil || c.now >= c.master.recoveryExpectedUntil {
		return false
	}
	degraded := c.countDegradedSeats()
	return degraded > 0 && degraded < len(c.assignment.current.Seats)
}
