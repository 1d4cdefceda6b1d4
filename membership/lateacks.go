package membership

import (
	"slices"
	"time"

	"saru/internal/claim"
	"saru/partition"
)

// Under quorum lan a holder needs the acks of all peers, so one bad link would close every
// director. With Config.ChecksLink a holder does without a timely ack while the peer shows no sign
// of a takeover (rule H11). It needs one of two things instead:
//
//   - a late ack, which counts for the newest heartbeat, or a newcomer's late echo;
//   - an answer of a third director or another host, which shows that its own link works.
//
// Such a lease can outlast the peer's promise. So a peer gives notice before it takes a director
// for dead, and the holder then closes as early as if it had waited for each ack.

// ackState records a peer's acks.
type ackState struct {
	// newestSeq is the number of the newest heartbeat that the peer has acked.
	newestSeq uint64
	// arrivedAt is when that ack arrived, or after a stall the earliest time at which it can have.
	arrivedAt time.Duration
	// lastInTimeAt is when an ack last arrived in time for its heartbeat.
	lastInTimeAt time.Duration
	// refusesOpenBuckets is set if that ack refused a bucket that was open.
	refusesOpenBuckets bool

	// lateAckCountsFor is the number of the heartbeat for which the peer's last late ack counts.
	lateAckCountsFor uint64
	// lateGrants are the buckets that this late ack granted, and that this node has claimed ever
	// since. This node's own ledger has refused them to the peer for as long, so they do not expire.
	lateGrants partition.Set
	// hasLateConsent is set if that ack allowed the switch of division that this node still asks for.
	hasLateConsent bool
	// lateConsentExpiresAt is when the peer may forget that.
	lateConsentExpiresAt time.Duration

	// isLeaseUnbacked is set if the lease was last renewed without a timely ack of the peer,
	// although the peer was heard.
	isLeaseUnbacked bool
}

// checksLink reports whether p follows the rules H10 and H11. Versions up to 0.3.0 do not.
func (p *peer) checksLink() bool { return p.heartbeat.moreFlags&moreFlagChecksLink != 0 }

// recordAck records p's ack a of the heartbeat s.
func (c *Core) recordAck(p *peer, s *sentHeartbeat, a *Ack) {
	c.link.lastAckAt = c.now
	if s.Seq() <= p.acks.newestSeq {
		return
	}
	p.acks.newestSeq = s.Seq()
	p.acks.arrivedAt = c.now
	if c.hasStalledSince(s.SentAt()) {
		p.acks.arrivedAt = s.SentAt()
	}
	p.acks.refusesOpenBuckets = false
	if !a.Refused.Empty() {
		refused := a.Refused.Intersect(s.Open())
		p.acks.refusesOpenBuckets = !refused.Empty()
	}
	if s.IsInTime(c.now) {
		p.acks.lastInTimeAt = c.now
	} else {
		c.recordLateAck(p, s, a)
	}
}

// recordLateAck lets p's late ack a of the heartbeat s count for the newest heartbeat. After a stall
// of this node the ack may have waited in the socket, and shows nothing about the present.
func (c *Core) recordLateAck(p *peer, s *sentHeartbeat, a *Ack) {
	newest := c.newestSentHeartbeat()
	if c.hasStalledSince(s.SentAt()) || newest.activeShapes != s.activeShapes {
		return
	}
	p.acks.lateAckCountsFor = newest.Seq()
	p.acks.lateGrants = c.holder.ClaimedSince(s.Round, a.Granted)
	p.acks.hasLateConsent = a.Consent == Consents && s.Seq() >= c.division.firstHeartbeatOfStep
	p.acks.lateConsentExpiresAt = s.SentAt() + c.cfg.Lease
	if s.SentAt() < c.link.pauseEndedAt {
		// A peer takes the buckets of a node that hears nothing without asking it.
		p.acks.lateGrants = partition.Set{}
	}
}

// isLeavingBucketsAlone reports whether p's newest messages show that p still counts this node as
// a member or hears nothing, and will give notice before it takes over.
func (c *Core) isLeavingBucketsAlone(p *peer) bool {
	switch {
	case !c.checksLink(), !p.checksLink(), c.wasLeaseRecentlyShort():
		// Rule H11 does not apply.
		return false
	case p.acks.refusesOpenBuckets:
		return false
	}
	hasGivenNotice := p.heartbeat.moreFlags&moreFlagMissesPeer != 0
	return !hasGivenNotice && (c.isListedBy(p) || p.hearsNothing())
}

// isListedBy reports whether p's newest heartbeat lists this run of this node as heard.
func (c *Core) isListedBy(p *peer) bool {
	return slices.ContainsFunc(p.heartbeat.Heard, func(e Echo) bool { return e.Node == c.id && e.Inc == c.cfg.Incarnation })
}

// hasStalledSince reports whether this node has been late since then, so that a message which it reads
// now may have waited in the socket.
func (c *Core) hasStalledSince(then time.Duration) bool {
	return c.isTickLate(c.now) || c.clock.ticksOnTimeSince > then
}

// hasLateAck reports whether a late ack of p counts for s. p may be nil.
func (c *Core) hasLateAck(p *peer, s *sentHeartbeat) bool {
	if p == nil || !p.isHeard() {
		return false
	}
	return p.acks.lateAckCountsFor == s.Seq() && c.isLeavingBucketsAlone(p)
}

// canRenewWithoutAck reports whether s may renew the lease although p has not acked it, because
// this node's own link has worked since p's last timely ack, or p blames its own (rule H11).
func (c *Core) canRenewWithoutAck(p *peer, s *sentHeartbeat) bool {
	overdueAt := p.acks.lastInTimeAt + c.cfg.Interval*3/2
	if s.SentAt() < overdueAt || !c.isLeavingBucketsAlone(p) {
		return false
	}
	if taken := p.heartbeat.Open.Intersect(s.Open()); !taken.Empty() && !p.hasPoorLink() {
		// p has taken over during a cut, and only its ack shows who keeps the buckets.
		return false
	}
	askedAt := c.link.answeredRequestAt
	hasHostAnswered := askedAt >= overdueAt && s.SentAt()-askedAt <= c.deafTimeout()
	hasOwnLinkWorked := len(s.Acks()) > 0 || hasHostAnswered
	// Behind full queues even the hosts' replies are late.
	areBothCongested := p.hasPoorLink() && c.now-c.link.lastReplyAt < c.cfg.Lease
	return hasOwnLinkWorked || areBothCongested || p.hasGivenWay() || c.awaitsFirstAck(p)
}

// awaitsFirstAck reports whether p is a newcomer that claims nothing, and whose late echoes show that
// it hears this node. Its acks begin a round trip after it was verified, which may outlast the lease.
// After a stall of this node the echo may have waited in the socket, and shows nothing about the present.
func (c *Core) awaitsFirstAck(p *peer) bool {
	isIdleNewcomer := p.acks.newestSeq == 0 && p.heartbeat.Open.Empty() && p.heartbeat.Want.Empty()
	return isIdleNewcomer && !c.hasStalledSince(p.echoedHeartbeatSentAt) && c.hearsWithDelay(p, c.deafTimeout())
}

// canGainWithoutAck reports whether this node may open buckets without the grant of p, which may be
// nil. A peer that has given way claims nothing, and will need this node's grant when it does again.
// That holds only if the peer cannot take this node for one that has given way, by an old heartbeat,
// and has seen its return if it has stepped aside.
func (c *Core) canGainWithoutAck(p *peer) bool {
	hasGivenWayLately := c.now-c.link.lastGaveWayAt < claim.RememberedRounds*c.cfg.Interval
	if !p.hasGivenWay() || hasGivenWayLately {
		return false
	}
	hasSeenReturn := c.link.lastAsideAt == longAgo || p.echoedHeartbeatSentAt > c.link.lastAsideAt
	return hasSeenReturn && c.isLeavingBucketsAlone(p)
}

// lacksLateConsent reports whether the vote on s does without p's timely ack, although p has not
// allowed the switch of division that s asks for. Even a peer that has given way keeps its buckets,
// and may be switching the other way.
func (c *Core) lacksLateConsent(p *peer, s *sentHeartbeat) bool {
	switch {
	case s.isAckedBy(p.id), c.isConfirmedDeaf(p):
		return false
	case c.hasLateAck(p, s):
		return !p.acks.hasLateConsent || c.now >= p.acks.lateConsentExpiresAt
	}
	return c.canGainWithoutAck(p)
}

// canGainLate reports whether p knows of its poor link, is still the best director for some buckets,
// and gets late acks soon enough for a planned move.
func (c *Core) canGainLate(p *peer) bool {
	if !p.hasPoorLink() || p.hasGivenWay() {
		return false
	}
	return c.now-p.echoedHeartbeatSentAt < c.cfg.Lease && c.hearsWithDelay(p, c.deafTimeout())
}

// recordUnbackedRenewal notes the peers without whose ack s has just renewed the lease.
func (c *Core) recordUnbackedRenewal(s *sentHeartbeat) {
	for _, p := range c.peers {
		isAckMissing := p.isHeardDirector() && !s.isAckedBy(p.id) && !c.isSuspectedDead(p)
		p.acks.isLeaseUnbacked = isAckMissing && c.isLeavingBucketsAlone(p)
	}
}

// leaseBackedSince returns the time from which this node counts how long it has held its buckets
// without a renewal. That is the start of the lease, unless a peer has given notice whose ack the
// lease lacks. The count then begins when that peer last heard this node.
func (c *Core) leaseBackedSince() time.Duration {
	since := c.holder.Lease().StartedAt
	for _, p := range c.peers {
		if !p.acks.isLeaseUnbacked || !p.isHeardDirector() {
			continue
		}
		if !c.isLeavingBucketsAlone(p) && !c.isHeardByNodeOtherThan(p) {
			// The ack may have been under way for long, so a whole interval is kept in reserve.
			reserve := c.maxHoldWithoutRenewal() - (c.cfg.Lease - c.longestInterval())
			since = min(since, max(p.acks.arrivedAt, p.echoedHeartbeatSentAt)-reserve)
		}
	}
	return max(since, c.holder.HeldSince())
}

// recordLateEcho notes that p still hears this node, if its heartbeat names a newer one of this
// node than before, but an old one by now.
func (c *Core) recordLateEcho(p *peer, echoed *sentHeartbeat) {
	if c.checksLink() && echoed.SentAt() > p.echoedHeartbeatSentAt && c.now-echoed.SentAt() > c.deafTimeout() {
		p.listeningTimes.lateEchoAt = c.listeningTime()
	}
}

// hearsWithDelay reports whether a late echo has shown within the given time that p hears this
// node.
func (c *Core) hearsWithDelay(p *peer, within time.Duration) bool {
	return c.listeningTime()-p.listeningTimes.lateEchoAt <= within
}
