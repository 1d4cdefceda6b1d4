package membership

import (
	"slices"
	"time"
)

// Under quorum lan both sides of a split serve once they have waited out the lease wait. A
// short lease must not shorten that wait, so it has quorums that intersect (rule B4):
//
//	to renew it      one other director
//	to resume it     all other directors
//	to take it over  all directors but its holder
//
// Two directors have no third, and keep the long lease. With Config.TrustPing they ask their
// ping nodes instead (rule B5). Ping nodes promise nothing: if both directors reach one, but
// not each other, both serve after the short lease.

// A linkEvidence records until when this node's own network link is known to have worked, from
// acks and from the replies of ping nodes.
type linkEvidence struct {
	// lastAckedHeartbeatSentAt is when this node sent the newest heartbeat that was acked.
	lastAckedHeartbeatSentAt time.Duration
	// lastAckedLease is the lease of that heartbeat.
	lastAckedLease time.Duration
	// pingsAnsweredUntil is until when ping nodes have answered without a break since
	// lastAckedHeartbeatSentAt.
	pingsAnsweredUntil time.Duration
}

// hasNoGapUntil reports whether acks and ping replies show that the link has worked up to the
// time at. The gap that it tolerates is shorter than any outage that would let the peer take
// over.
func (e linkEvidence) hasNoGapUntil(at time.Duration) bool {
	return at-e.pingsAnsweredUntil <= LeaseWait(e.lastAckedLease)/2
}

// wasLeaseRecentlyShort reports whether this node's lease was short so recently that a peer may
// still rely on the short length.
func (c *Core) wasLeaseRecentlyShort() bool {
	return c.now-c.adaptiveLease.lastShortLeaseAt <= c.maxLeaseWait
}

// canRenewShortLease reports whether s has enough acks to renew a short lease (rule B4).
func (c *Core) canRenewShortLease(s *sentHeartbeat) bool {
	missing := slices.IndexFunc(c.peers, func(p *peer) bool {
		return p.isHeardDirector() && c.isVerifiedAlive(p) && !s.isAckedBy(p.id)
	})
	if missing < 0 {
		return true
	}
	if c.hasShortLeaseExpired() {
		return false
	}
	for i := range s.Acks() {
		if s.Acks()[i].Granted.Contains(s.Open()) {
			return true
		}
	}
	return c.adaptiveLease.linkEvidence.pingsAnsweredUntil >= s.SentAt() && c.pingsShowPeerDead(c.peers[missing])
}

// mayTimeOutAfterShortLease reports whether p may count as dead as soon as its short lease has
// ended.
func (c *Core) mayTimeOutAfterShortLease(p *peer) bool {
	// A node that started later may never have heard p's long lease.
	hasShortLease := p.hasFlag(FlagAdaptive) && p.heartbeat.Lease < max(p.longestLease, c.cfg.Lease)
	if !c.cfg.Adaptive || !hasShortLease {
		return false
	}
	return c.usesMajorityQuorum() || c.isOnlySilentPeer(p) || c.pingsShowPeerDead(p)
}

// mayRenewLeaseOf reports whether the node q was alive so recently that its acks may still be
// renewing the short lease of p.
func (c *Core) mayRenewLeaseOf(q, p *peer) bool {
	wasHeardLately := q.hasHeartbeat && !q.hasLeft() && c.silentFor(q) <= c.maxLeaseWait
	return q != p && (q.isHeard() || wasHeardLately)
}

// isOnlySilentPeer reports whether there are peers besides p, and all of them have answered
// this node since p fell silent. A peer that still hears p refuses p's buckets (rule B4).
func (c *Core) isOnlySilentPeer(p *peer) bool {
	hasThirdNode := false
	for _, q := range c.peers {
		if !c.mayRenewLeaseOf(q, p) {
			continue
		}
		hasAnswered := q.isHeard() && q.echoedHeartbeatSentAt > p.lastHeardAt+p.heartbeat.Lease/2
		if !hasAnswered {
			return false
		}
		hasThirdNode = true
	}
	return hasThirdNode && !c.listsUnheardNode(p)
}

// listsUnheardNode reports whether p lists a node that this node does not hear.
func (c *Core) listsUnheardNode(p *peer) bool {
	return slices.ContainsFunc(p.heartbeat.Heard, func(e Echo) bool {
		q := c.peer(e.Node)
		return e.Node != c.id && (q == nil || !q.isHeard())
	})
}

// pingsShowPeerDead reports whether p is the only peer, and ping nodes have answered without a
// break since p stopped both answering and sending (rule B5).
func (c *Core) pingsShowPeerDead(p *peer) bool {
	link := c.adaptiveLease.linkEvidence
	hasLinkWorked := link.pingsAnsweredUntil > link.lastAckedHeartbeatSentAt && link.hasNoGapUntil(c.now)
	hasStoppedSending := p.lastHeardAt < link.lastAckedHeartbeatSentAt+link.lastAckedLease/3
	if !hasLinkWorked || !hasStoppedSending {
		return false
	}
	hasThirdNode := slices.ContainsFunc(c.peers, func(q *peer) bool { return c.mayRenewLeaseOf(q, p) })
	return !hasThirdNode && !c.listsUnheardNode(p)
}

// askPingNodes asks the caller to ping the ping nodes together with heartbeat n, if the only
// peer has left an earlier heartbeat unanswered. A reply shows that this node's own link
// works.
func (c *Core) askPingNodes(n uint64) {
	if !c.cfg.TrustPing || !c.wasLeaseRecentlyShort() {
		return
	}
	link := c.adaptiveLease.linkEvidence
	isAckOverdue := c.now-link.lastAckedHeartbeatSentAt > link.lastAckedLease/3
	if isAckOverdue && c.countVerifiedPeers() == 1 {
		c.addAction(Action{Kind: Ping, N: n})
	}
}

// Pinged records a ping node's reply to the action Ping. n is that action's N.
func (c *Core) Pinged(now time.Duration, n uint64) {
	c.beginInput(now)
	link := &c.adaptiveLease.linkEvidence
	if s := c.holder.Find(n); s != nil && link.hasNoGapUntil(now) {
		link.pingsAnsweredUntil = max(link.pingsAnsweredUntil, s.SentAt())
	}
	c.finishInput()
}
