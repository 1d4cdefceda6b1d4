package membership

import "slices"

// In mode forward all clients pass the master, so a director with a bad link must not lead (rule M1).
// Giving way is not enough for that. A lossy link seems good for a second now and then, and beside
// several peers it nearly always does, since one of them acks. So such a director loses its seniority.

// haveAcksBeenLost reports whether recent heartbeats lack the acks of two directors, or of the only one.
// The trouble of one peer among several does not look like that.
func (c *Core) haveAcksBeenLost() bool {
	directors, withLoss := 0, 0
	for _, p := range c.peers {
		if !p.isHeardDirector() {
			continue
		}
		directors++
		if !p.hasPoorLink() && c.hasSkippedAck(p) {
			withLoss++
		}
	}
	return withLoss > 0 && withLoss >= min(2, directors)
}

// hasSkippedAck reports whether a recent heartbeat lacks the ack of p, although a later one has it.
func (c *Core) hasSkippedAck(p *peer) bool {
	for i := range c.lease.sentHeartbeats {
		s := &c.lease.sentHeartbeats[i]
		if s.sentAt > p.heardSince+c.cfg.Lease && s.seq < p.acks.newestSeq && !s.isAckedBy(p.id) {
			return true
		}
	}
	return false
}

// mustResign reports whether this master's link has lost packets since the last assignment, and another
// of the candidates cs can lead. In mode single the master carries no clients.
func (c *Core) mustResign(cs []candidate) bool {
	if c.cfg.Single || c.link.lastLossAt <= c.assignment.adoptedAt {
		return false
	}
	return slices.ContainsFunc(cs, func(s candidate) bool { return s.Node != c.id && !s.missesSomeDirectors })
}

// revokeSeniorityForBadLinks makes the directors that have given way the most junior of cs, and this
// node too if it must resign.
func (c *Core) revokeSeniorityForBadLinks(cs []candidate) {
	isRevoked := false
	for i := range cs {
		resigns := cs[i].Node == c.id && c.mustResign(cs)
		if resigns || c.peer(cs[i].Node).hasGivenWay() {
			cs[i].Since = noSeniority
			isRevoked = true
		}
	}
	if isRevoked {
		slices.SortFunc(cs, compareSeniority)
	}
}
