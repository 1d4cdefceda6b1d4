package membership

import (
	"slices"
	"time"
)

// In mode forward all clients pass the master, so a director with a lossy link must not lead (rule M1).
// Giving way is not enough for that. Such a link seems good for a second now and then, and beside
// several peers it nearly always does, since one of them acks. So the master gives up its seniority.
//
// A director counts the requests to hosts that it loses along with acks, and each resignation uses up
// one of them. If the router drops a request beside a lossy peer, the healthy master resigns too.
// But the peer has lost more, and hands the lead back at once.

const (
	// maxCountedLosses bounds how often two lossy directors pass the lead to and fro at once.
	maxCountedLosses = 3
	// lossMemory is for how long after the last loss the count stays.
	lossMemory = time.Minute
)

// countLoss counts an unanswered request if some director's acks have been lost too.
func (c *Core) countLoss() {
	if slices.ContainsFunc(c.peers, c.hasSkippedAck) {
		c.link.losses = min(c.recentLosses()+1, maxCountedLosses)
		c.link.lastLossAt = c.now
	}
}

func (c *Core) recentLosses() int {
	if c.now-c.link.lastLossAt > lossMemory {
		return 0
	}
	return c.link.losses
}

// hasSkippedAck reports whether a recent heartbeat lacks the ack of p, although a later one has it, and
// p does not blame its own link. Versions up to 0.3.0 never do, and would not hand the lead back.
func (c *Core) hasSkippedAck(p *peer) bool {
	if !p.isHeardDirector() || !p.checksLink() || p.hasPoorLink() {
		return false
	}
	for s := c.holder.Find(p.acks.newestSeq - 1); s != nil; s = c.holder.Find(s.Seq() - 1) {
		if s.SentAt() > p.heardSince+c.cfg.Lease && !s.IsAckedBy(uint64(p.id)) {
			return true
		}
	}
	return false
}

// resignIfDue issues the current assignment again with this master as the most junior, if it has counted
// a loss, or cannot forward to a better director. cs are that assignment's directors. In mode single the
// master carries no clients.
func (c *Core) resignIfDue(highest Epoch, cs []candidate) {
	own := slices.IndexFunc(cs, func(s candidate) bool { return s.Node == c.id })
	if c.cfg.Single || own < 0 {
		return
	}
	isLossy := c.recentLosses() > 0
	isInTheWay := slices.ContainsFunc(cs, func(s candidate) bool { return s.isBetterAsMaster(&cs[own]) })
	if !isLossy && !isInTheWay && !c.master.mustResign {
		return
	}
	hasSuccessor := slices.ContainsFunc(cs[own+1:], func(s candidate) bool { return !s.missesSomeDirectors })
	if !hasSuccessor || !c.hearsAllDirectors() {
		return
	}
	if isLossy {
		c.link.losses--
	}
	self := cs[own]
	self.Since = noSeniority
	cs = append(slices.Delete(cs, own, own+1), self)
	c.issueAssignment(Epoch{highest.Term + 1, 1, c.cfg.Incarnation}, cs, c.currentOwners(true))
}
