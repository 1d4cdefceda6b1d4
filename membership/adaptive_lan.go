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
// ping nodes instead (B5). Ping nodes promise nothing: if both directors reach one, but not
// each other, both serve after the short lease.

// A linkEvidence records until when this node's own link is known to have worked.
type linkEvidence struct {
	// ackedSentAt is when this node sent the newest heartbeat that was acked.
	ackedSentAt time.Duration
	// lease is the lease of that heartbeat.
	lease time.Duration
	// pingedUntil is until when ping nodes have answered without a break since ackedSentAt.
	pingedUntil time.Duration
}

// isUnbrokenAt reports whether the evidence has no gap up to the time at. The gap that it
// tolerates is shorter than any outage that lets the peer take over.
func (e linkEvidence) isUnbrokenAt(at time.Duration) bool {
	return at-e.pingedUntil <= LeaseWait(e.lease)/2
}

// wasLeaseShort reports whether this node's lease was short so recently that a peer may still
// rely on the short length.
func (c *Core) wasLeaseShort() bool { return c.now-c.adaptive.lastShortAt <= c.maxLeaseWait }

// canRenewShortLease reports whether s has enough acks to renew a short lease (B4).
func (c *Core) canRenewShortLease(s *sentHeartbeat) bool {
	missing := slices.IndexFunc(c.peers, func(p *peer) bool { return p.isHeardDirector() && c.isVerified(p) && !s.isAckedBy(p.id) })
	if missing < 0 || c.hasBug(bugRenewsShortAlone) {
		return true
	}
	if c.isPaused() && !c.hasBug(bugResumesWithOneAck) {
		return false
	}
	for i := range s.acks {
		if s.acks[i].granted.Contains(s.open) {
			return true
		}
	}
	return c.adaptive.link.pingedUntil >= s.sentAt && c.pingsShowDead(c.peers[missing])
}

// isShortTimeoutSafe reports whether p may count as dead as soon as its short lease has ended.
func (c *Core) isShortTimeoutSafe(p *peer) bool {
	// A node that started later may never have heard p's long lease.
	short := p.hasFlag(FlagAdaptive) && p.hb.Lease < max(p.longestLease, c.cfg.Lease)
	return c.cfg.Adaptive && short && (c.usesMajority() || c.isOnlySilentPeer(p) || c.pingsShowDead(p))
}

// mayRenewLeaseOf reports whether q may be renewing the short lease of p.
func (c *Core) mayRenewLeaseOf(q, p *peer) bool {
	return q != p && (q.heard || q.hasHeartbeat && !q.left && c.silentFor(q) <= c.maxLeaseWait)
}

// isOnlySilentPeer reports whether there are peers besides p, and all of them have answered
// this node since p fell silent. A peer that still hears p refuses p's buckets (B4).
func (c *Core) isOnlySilentPeer(p *peer) bool {
	alone := false
	for _, q := range c.peers {
		if !c.mayRenewLeaseOf(q, p) {
			continue
		}
		if alone = q.heard && q.echoedSentAt > p.lastHeardAt+p.hb.Lease/2; !alone {
			break
		}
	}
	return alone && !c.listsUnheardNode(p) || c.hasBug(bugTrustsShortSilence)
}

// listsUnheardNode reports whether p lists a node that this node does not hear.
func (c *Core) listsUnheardNode(p *peer) bool {
	return slices.ContainsFunc(p.hb.Heard, func(e Echo) bool {
		q := c.peer(e.Node)
		return e.Node != c.id && (q == nil || !q.heard)
	})
}

// pingsShowDead reports whether p is the only peer, and ping nodes have answered without a
// break since p stopped both answering and sending (B5).
func (c *Core) pingsShowDead(p *peer) bool {
	link := c.adaptive.link
	return link.pingedUntil > link.ackedSentAt && link.isUnbrokenAt(c.now) && p.lastHeardAt < link.ackedSentAt+link.lease/3 &&
		!c.listsUnheardNode(p) && !slices.ContainsFunc(c.peers, func(q *peer) bool { return c.mayRenewLeaseOf(q, p) })
}

// askPingNodes pings the ping nodes together with heartbeat n, if the only peer has left an
// earlier heartbeat unanswered.
func (c *Core) askPingNodes(n uint64) {
	link := c.adaptive.link
	if c.cfg.TrustPing && c.wasLeaseShort() && c.now-link.ackedSentAt > link.lease/3 && c.countVerifiedPeers() == 1 {
		c.addAction(Action{Kind: Ping, N: n})
	}
}

// Pinged answers the action Ping with that N.
func (c *Core) Pinged(now time.Duration, n uint64) {
	c.beginInput(now)
	link, s := &c.adaptive.link, &c.lease.sent[n%sentRingSize]
	if s.n == n && (link.isUnbrokenAt(now) || c.hasBug(bugIgnoresPingGap)) {
		link.pingedUntil = max(link.pingedUntil, s.sentAt)
	}
	c.finishInput()
}
