package membership

import (
	"slices"
	"time"
)

// When two directors stop hearing each other, their heartbeats cannot show whose link is at
// fault. With Config.ChecksLink each therefore asks another host on its LAN, usually the router
// (rule H10). What the answers say about its own link decides what a director may conclude:
//
//	good  Hosts answer in time. A silent peer is dead.
//	poor  Requests go unanswered, and so do heartbeats. A silent peer gets more time, and this
//	      node leaves the lead and further buckets to a peer with a good link.
//	deaf  Nothing has arrived for a lease wait. This node closes everything and steps aside, and
//	      takes no peer for dead.
//
// If no host answers while the peers do, there is no evidence, and the link counts as good.
// lateacks.go has the other half: how a holder keeps its buckets beside a peer with a bad link.

const (
	// routineLinkCheckInterval is how often a host is asked while the peers answer.
	routineLinkCheckInterval = time.Second
	// deafLinkCheckInterval is how often a deaf node asks, which may go on for days.
	deafLinkCheckInterval = 500 * time.Millisecond
	// hostsSilentAfterMisses is the number of unanswered requests in a row after which the hosts
	// no longer count as evidence, if the peers answered meanwhile.
	hostsSilentAfterMisses = 2
	// minPoorLinkSilence is how long a node waits for a silent peer while its link stays poor. It
	// is VRRP's default of three advertisements (RFC 9568, section 6.1).
	minPoorLinkSilence = 3 * time.Second
	// minLinkMissMemory is for how long at least an unanswered request counts against the link.
	minLinkMissMemory = 10 * time.Second
	// linkRecoveryLeases is for how many leases all heartbeats must be acked in time before a poor
	// link counts as good again. A silent peer counts as dead after as long without a miss.
	linkRecoveryLeases = 3
)

// linkState holds what the requests to other hosts have shown about this node's link.
type linkState struct {
	// askedAt is when the newest request was sent. isPending is set until that request is answered
	// or overdue.
	askedAt   time.Duration
	isPending bool
	// answeredRequestAt is when the newest request was sent that was answered in time.
	answeredRequestAt time.Duration
	// lastReplyAt is when the last reply arrived, however late it was.
	lastReplyAt time.Duration

	// hostsAnswer is set while some host is known to answer, so that its silence means something.
	hostsAnswer bool
	// hostMisses counts the requests in a row that went unanswered although peers answered.
	hostMisses int

	// lastMissAt is when a request last went unanswered while acks were missing too.
	lastMissAt time.Duration
	// missesRepeatedly is set by the second such miss, until the link has recovered.
	missesRepeatedly bool
	isDeaf           bool
	// lastGaveWayAt is when a heartbeat last said that this node has given way.
	lastGaveWayAt time.Duration

	// lastAckAt is when an ack of any peer last arrived.
	lastAckAt time.Duration
	// previousTickAt is the time of the tick before the current one.
	previousTickAt time.Duration
	// tickSeqs are the numbers of the heartbeats of the last two ticks, the newest first.
	tickSeqs [2]uint64
	// ackedInTimeSince is since when the heartbeat of every tick was acked in time.
	ackedInTimeSince time.Duration
}

func newLinkState() linkState {
	return linkState{askedAt: longAgo, answeredRequestAt: longAgo, lastReplyAt: longAgo, lastMissAt: longAgo, lastAckAt: longAgo, lastGaveWayAt: longAgo}
}

// checksLink reports whether the rules H10 and H11 apply. Quorum majority needs neither.
func (c *Core) checksLink() bool {
	return c.cfg.ChecksLink && !c.cfg.Witness && !c.usesMajorityQuorum()
}

// NoteLinkReply records that a host has answered an action CheckLink. The host must be on the
// clients' LAN, and must be no director.
func (c *Core) NoteLinkReply(now time.Duration) {
	c.beginInput(now)
	l := &c.link
	l.lastReplyAt = now
	if l.isPending {
		l.isPending = false
		l.answeredRequestAt = l.askedAt
		l.hostsAnswer = true
		l.hostMisses = 0
	}
	c.endDeafness()
	c.finishInput()
}

// linkCheckTimeout returns the time within which a host must answer. It is also the least time
// between two requests: two ticks, less a margin for their jitter. At the default lease that makes
// ten requests a second, and switches that inspect ARP commonly disable a port at fifteen.
func (c *Core) linkCheckTimeout() time.Duration { return c.cfg.Interval * 7 / 4 }

// evaluateLink draws the conclusions from the last request, at each tick. late is set if the tick
// is late, so that this node may have sent the request late as well.
func (c *Core) evaluateLink(late bool) {
	l := &c.link
	// A lost carrier needs no evidence, and must not count against the link when it is back.
	if !c.checksLink() || c.health.linkDown {
		*l = newLinkState()
		return
	}
	if late {
		l.isPending = false
	}
	if !late && !c.wasAcked(l.tickSeqs[1]) {
		l.ackedInTimeSince = c.now
	}
	if l.isPending && c.now-l.askedAt >= c.linkCheckTimeout() {
		l.isPending = false
		c.countUnansweredRequest()
	}
	hasRecovered := c.now-l.ackedInTimeSince > linkRecoveryLeases*c.cfg.Lease
	if hasRecovered || c.now-l.lastMissAt > max(minLinkMissMemory, linkRecoveryLeases*c.cfg.Lease) {
		l.missesRepeatedly = false
		l.lastMissAt = longAgo
	}
}

// wasAcked reports whether any peer has acked the heartbeat with the number seq.
func (c *Core) wasAcked(seq uint64) bool {
	s := &c.lease.sentHeartbeats[seq%sentHeartbeatRingSize]
	return s.seq == seq && len(s.acks) > 0
}

// countUnansweredRequest blames the hosts for an unanswered request if the peers have been in
// steady contact, and otherwise this node's link.
func (c *Core) countUnansweredRequest() {
	l := &c.link
	if !l.hostsAnswer {
		return
	}
	hadContact := l.ackedInTimeSince < l.askedAt-c.cfg.Lease
	if c.join.firstHeartbeatSentAt == 0 {
		// A node that sends no heartbeats gets no acks.
		hadContact = c.hasJustHeardPeerOtherThan(nil)
	}
	if hadContact {
		l.hostMisses++
		l.hostsAnswer = l.hostMisses < hostsSilentAfterMisses || l.missesRepeatedly
		return
	}
	l.missesRepeatedly = l.lastMissAt != longAgo
	l.lastMissAt = c.now
}

// checkLinkIfDue asks the caller for a request beside the heartbeat of this tick. Requests are rare
// while peers answer, and a node without peers sends none.
func (c *Core) checkLinkIfDue() {
	l := &c.link
	interval := c.linkCheckInterval()
	l.previousTickAt = c.now
	l.tickSeqs = [2]uint64{c.lease.lastSentSeq, l.tickSeqs[0]}
	if !c.checksLink() || c.health.linkDown || l.isPending || c.now-l.askedAt < max(interval, c.linkCheckTimeout()) {
		return
	}
	if !slices.ContainsFunc(c.peers, (*peer).isHeardDirector) {
		return
	}
	l.askedAt = c.now
	l.isPending = true
	c.addAction(Action{Kind: CheckLink})
}

// linkCheckInterval returns the time from the last request to the next.
func (c *Core) linkCheckInterval() time.Duration {
	l := &c.link
	isUnanswered := l.lastAckAt < l.previousTickAt
	if c.join.firstHeartbeatSentAt == 0 {
		isUnanswered = !c.hasJustHeardPeerOtherThan(nil)
	}
	switch {
	case l.isDeaf:
		return deafLinkCheckInterval
	case !l.hostsAnswer:
		return routineLinkCheckInterval
	case isUnanswered, l.hostMisses > 0:
		return 0
	}
	return routineLinkCheckInterval
}

// hasJustHeardPeerOtherThan reports whether a heartbeat has arrived within two ticks from another
// peer than p, which may be nil.
func (c *Core) hasJustHeardPeerOtherThan(p *peer) bool {
	return slices.ContainsFunc(c.peers, func(q *peer) bool {
		return q != p && q.isHeard && c.now-q.lastHeardAt < 2*c.cfg.Interval
	})
}

// HasPoorLink reports whether this node's link loses or delays packets. A single miss counts only
// until the next answer, because routers drop a request now and then.
func (c *Core) HasPoorLink() bool {
	l := &c.link
	return l.isDeaf || l.hostsAnswer && (l.missesRepeatedly || c.unansweredSince() != never)
}

// hasPoorLink reports whether p has announced a poor link.
func (p *peer) hasPoorLink() bool { return p.heartbeat.moreFlags&moreFlagPoorLink != 0 }

// hasAnyPoorLink reports whether the link of this node or of a heard director is poor.
func (c *Core) hasAnyPoorLink() bool {
	return c.HasPoorLink() || slices.ContainsFunc(c.peers, func(p *peer) bool { return p.isHeardDirector() && p.hasPoorLink() })
}

// hasWorseLinkThanPeer reports whether this node has a poor link, and some director that can lead
// has not. If all links are poor, none of the directors gives way.
func (c *Core) hasWorseLinkThanPeer() bool {
	return c.HasPoorLink() && slices.ContainsFunc(c.peers, func(p *peer) bool {
		return p.isHeardDirector() && p.checksLink() && p.heartbeat.State.isActive() && !p.hasPoorLink() && !p.hasFlag(FlagCut) && !p.hasFlag(FlagGoing)
	})
}

// hasHeardHostSince reports whether a host has answered since p's heartbeat became overdue.
func (c *Core) hasHeardHostSince(p *peer) bool {
	return c.link.lastReplyAt > p.lastHeardAt+c.cfg.Interval*3/2
}

// mayBeOwnFault reports whether this node's own link may be the cause of p's silence, and will
// still count as such after the time ahead. p does not count as dead meanwhile.
func (c *Core) mayBeOwnFault(p *peer, ahead time.Duration) bool {
	l := &c.link
	silence := c.silentFor(p) + ahead
	sinceMiss := c.now - l.lastMissAt + ahead
	hasJustHeardOthers := c.hasJustHeardPeerOtherThan(p) || c.now-l.lastAckAt < 2*c.cfg.Interval
	switch {
	case !l.hostsAnswer, c.mayTimeOutAfterShortLease(p), c.hasBug(bugIgnoresOwnLink):
		return false
	case l.isDeaf, !hasJustHeardOthers && !c.hasHeardHostSince(p):
		return true
	case l.missesRepeatedly:
		return sinceMiss < linkRecoveryLeases*c.cfg.Lease && silence < max(minPoorLinkSilence, 2*c.silenceTimeout(p))
	}
	return sinceMiss < c.cfg.Lease && silence < minPoorLinkSilence
}

// mayTakeOverSoon reports whether this node will take a director for dead within about three ticks,
// unless it hears that director again. Its heartbeats give notice of that (rule H11).
func (c *Core) mayTakeOverSoon() bool {
	notice := 3 * c.cfg.Interval
	return slices.ContainsFunc(c.peers, func(p *peer) bool {
		return p.isHeardDirector() && c.silentFor(p)+notice > LeaseWait(c.cfg.Lease) && !c.mayBeOwnFault(p, notice)
	})
}

// unansweredSince returns when a peer or a host last answered this node, if a request has gone
// unanswered since. Otherwise it returns never.
func (c *Core) unansweredSince() time.Duration {
	l := &c.link
	if at := max(l.lastAckAt, l.lastReplyAt); l.lastMissAt > at && slices.ContainsFunc(c.peers, (*peer).isHeardDirector) {
		return at
	}
	return never
}

// stepAsideIfDeaf closes everything if p has been silent for too long, and no host has answered
// either.
func (c *Core) stepAsideIfDeaf(p *peer) {
	l := &c.link
	areHostsSilent := !c.hasHeardHostSince(p) || c.now-l.lastReplyAt > c.silenceTimeout(p)
	arePeersSilent := !slices.ContainsFunc(c.peers, func(q *peer) bool { return q.isHeard && c.silentFor(q) <= c.silenceTimeout(q) })
	if l.isDeaf || !areHostsSilent || !arePeersSilent || l.lastMissAt < p.lastHeardAt {
		return
	}
	l.isDeaf = true
	if c.state.isActive() {
		c.fence(reasonHearsNobody)
	}
}

// endDeafness is called whenever something arrives. The peers of a node that was deaf get their
// whole time to be heard again.
func (c *Core) endDeafness() {
	if !c.link.isDeaf {
		return
	}
	c.link.isDeaf = false
	for _, p := range c.peers {
		if p.isHeard {
			p.listeningTimes.lastHeardAt = c.listeningTime()
		}
	}
}
