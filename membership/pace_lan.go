package membership

import (
	"slices"
	"time"
)

// Under lan both sides of a split serve once they have waited for L_w. A short lease must
// not shorten that wait, so it has quorums that intersect (B4):
//
//	to renew it      one other director
//	to resume it     all other directors
//	to take it over  all directors but its holder
//
// Two directors have no third, and keep the long lease. With Config.TrustPing they ask their
// ping nodes instead (B5). Those promise nothing: if both directors reach one, but not each
// other, both serve after the short lease.

// A contact says until when this node's own link is known to have worked.
type contact struct {
	answered time.Duration // when the newest heartbeat with an answer was sent
	lease    time.Duration // of that heartbeat
	until    time.Duration // ping nodes have answered from then until this time, without a break
}

// lasts reports whether the contact is unbroken at a time. An outage that lets the peer
// take over is longer than the break that this allows.
func (k contact) lasts(at time.Duration) bool { return at-k.until <= Watch(k.lease)/2 }

// underShortLease reports whether a peer may still go by a short lease of this node.
func (c *Core) underShortLease() bool { return c.now-c.pace.shortAt <= c.maxLw }

// renewsShort reports whether s has enough answers while underShortLease holds (B4).
func (c *Core) renewsShort(s *sentHB) bool {
	missing := slices.IndexFunc(c.peers, func(p *peer) bool { return p.director() && c.proven(p) && !s.answered(p.id) })
	if missing < 0 || c.hasBug(renewsShortAlone) {
		return true
	}
	if c.paused() && !c.hasBug(resumesWithOne) {
		return false
	}
	for i := range s.acks {
		if s.acks[i].granted.Contains(s.open) {
			return true
		}
	}
	return c.pace.contact.until >= s.at && c.pingedSince(c.peers[missing])
}

// shortSilenceCounts reports whether p is dead once its short lease has ended.
func (c *Core) shortSilenceCounts(p *peer) bool {
	// A node that started later may never have heard p's long lease.
	short := p.has(FlagAdaptive) && p.hb.Lease < max(p.longest, c.cfg.Lease)
	return c.cfg.Adaptive && short && (c.majority() || c.silentAlone(p) || c.pingedSince(p))
}

// couldAnswer reports whether q may be renewing the short lease of p.
func (c *Core) couldAnswer(q, p *peer) bool {
	return q != p && (q.heard || q.known && !q.left && c.silentFor(q) <= c.maxLw)
}

// silentAlone reports whether there are other peers, and all have answered this node since
// p fell silent. A peer that still hears p refuses its buckets (B4).
func (c *Core) silentAlone(p *peer) bool {
	alone := false
	for _, q := range c.peers {
		if !c.couldAnswer(q, p) {
			continue
		}
		if alone = q.heard && q.echoAt > p.lastRx+p.hb.Lease/2; !alone {
			break
		}
	}
	return alone && !c.hearsMore(p) || c.hasBug(trustsShortSilence)
}

// hearsMore reports whether p lists a node that this node does not hear.
func (c *Core) hearsMore(p *peer) bool {
	return slices.ContainsFunc(p.hb.Heard, func(e Echo) bool {
		q := c.peer(e.Node)
		return e.Node != c.id && (q == nil || !q.heard)
	})
}

// pingedSince reports whether p is the only peer, and ping nodes have answered ever since p
// stopped both answering and sending (B5).
func (c *Core) pingedSince(p *peer) bool {
	k := c.pace.contact
	return k.until > k.answered && k.lasts(c.now) && p.lastRx < k.answered+k.lease/3 &&
		!c.hearsMore(p) && !slices.ContainsFunc(c.peers, func(q *peer) bool { return c.couldAnswer(q, p) })
}

// askPingNodes sends heartbeat n's question to the ping nodes too, if the only peer has left
// an earlier heartbeat unanswered.
func (c *Core) askPingNodes(n uint64) {
	k := c.pace.contact
	if c.cfg.TrustPing && c.underShortLease() && c.now-k.answered > k.lease/3 && c.countHeard() == 1 {
		c.do(Action{Kind: Ping, N: n})
	}
}

// Pinged answers the action Ping with that N.
func (c *Core) Pinged(now time.Duration, n uint64) {
	c.begin(now)
	k, s := &c.pace.contact, &c.lease.sent[n%ringSize]
	if s.n == n && (k.lasts(now) || c.hasBug(anyPingCounts)) {
		k.until = max(k.until, s.at)
	}
	c.finish()
}
