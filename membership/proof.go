package membership

import "time"

// This file defends against replays. A restarted node has lost its replay windows, so replayed
// messages pass as authentic. A peer therefore counts only once it is verified, which means
// that it has proved to be alive. Any message that names this node's random incarnation is a
// proof, and a Challenge asks for one.
//
// An unverified peer does not stop a holder from renewing its lease. It does keep a newcomer
// out, as it may be a director behind a one-way link. It is ignored as a replay once it has not
// answered for a whole lease wait, while another node or a ping node shows that this node can
// send.

// livenessState records whether a peer has proved that it is alive.
type livenessState struct {
	// verifiedIncarnation is the peer's incarnation that has proved to be alive, or 0.
	verifiedIncarnation uint64
	// replacedIncarnation is the peer's run that was heard before the present one, or 0.
	replacedIncarnation uint64
	// lastProofAt is when the peer's last proof arrived.
	lastProofAt time.Duration
	// challengedAt is when this node last sent the peer a Challenge.
	challengedAt time.Duration
	// onlyReplaysHeard is set once this node has concluded that it hears only replays of the peer.
	onlyReplaysHeard bool

	// unknownVersionHeardAt is when the peer's last message of an unknown version arrived.
	unknownVersionHeardAt time.Duration
}

// isVerifiedAlive reports whether p has shown that it is alive.
func (c *Core) isVerifiedAlive(p *peer) bool {
	return p.liveness.verifiedIncarnation != 0 && p.liveness.verifiedIncarnation == p.heartbeat.Inc
}

// clearReplaySuspicion must be called once p is verified.
func (p *peer) clearReplaySuspicion() {
	p.listeningTimes.unverifiedSince = -1
	p.liveness.onlyReplaysHeard = false
}

// recordLivenessProof records that p's run inc is alive: a message of that run has named this
// node's random incarnation, which no replay could.
func (c *Core) recordLivenessProof(p *peer, inc uint64) {
	p.liveness.lastProofAt = c.now
	if c.now-p.cloneHeardAt < conflictingNodeTimeout && c.isVerifiedAlive(p) {
		// Two machines answer under p's name. The one that was heard first counts.
		return
	}
	if inc == p.liveness.replacedIncarnation && p.isHeard() && c.isVerifiedAlive(p) {
		// The earlier run's last answers have waited in a queue.
		return
	}
	p.liveness.verifiedIncarnation = inc
	if inc == p.heartbeat.Inc {
		p.clearReplaySuspicion()
	}
}

// verifyListedPeers marks the peers that the recent heartbeat hb lists as heard as being
// alive, and no replays. Such a peer may be unable to hear this node, and so to prove that
// itself. The peer's stored heartbeat must be at least as new as the listed one: older
// heartbeats of the same run may be replays.
func (c *Core) verifyListedPeers(hb *Heartbeat) {
	for _, e := range hb.Heard {
		p := c.peer(e.Node)
		if p == nil || !p.isHeard() || c.isVerifiedAlive(p) {
			continue
		}
		// After a restart, the new run may answer a Challenge before it sends heartbeats.
		hasOtherRunAnswered := p.liveness.lastProofAt > p.lastHeardAt
		if p.heartbeat.Inc == e.Inc && p.heartbeat.N >= e.N && !hasOtherRunAnswered {
			p.liveness.verifiedIncarnation = e.Inc
			p.clearReplaySuspicion()
		}
	}
}

// echoesRecentThirdNodeHeartbeat reports whether hb is provably recent because it echoes one of
// the newest heartbeats of a verified third node. So a peer that hears other nodes, but not
// this one, is not mistaken for a replay.
func (c *Core) echoesRecentThirdNodeHeartbeat(hb *Heartbeat) bool {
	for _, e := range hb.Heard {
		q := c.peer(e.Node)
		isRecent := q != nil && q.heartbeat.Inc == e.Inc && e.N+2 >= q.heartbeat.N
		if isRecent && c.isVerifiedAlive(q) {
			return true
		}
	}
	return false
}

// challengeIfOtherIncarnation reports whether p is known to be alive with another incarnation
// than inc. A message of inc may then be a replay, and must not get p marked as incompatible.
// In that case it sends p a Challenge to find out.
func (c *Core) challengeIfOtherIncarnation(p *peer, inc uint64) bool {
	if !p.isHeard() || !c.isVerifiedAlive(p) || inc == p.heartbeat.Inc {
		return false
	}
	c.sendChallenge(p)
	return true
}

// challengeIfUnverified sends an unverified peer a Challenge, and records since when the peer
// has been unverified.
func (c *Core) challengeIfUnverified(p *peer) {
	if c.isVerifiedAlive(p) {
		p.clearReplaySuspicion()
		return
	}
	if p.listeningTimes.unverifiedSince < 0 {
		p.listeningTimes.unverifiedSince = c.listeningTime()
	}
	c.sendChallenge(p)
}

// sendChallenge sends p a Challenge, at most twice in an interval.
func (c *Core) sendChallenge(p *peer) {
	if c.now-p.liveness.challengedAt >= c.cfg.Interval/2 {
		p.liveness.challengedAt = c.now
		c.send(p.id, &Challenge{c.newHeader(), p.id})
	}
}

// isReplay reports whether only replays of p are heard. That conclusion stands until p is
// verified.
func (c *Core) isReplay(p *peer) bool {
	if c.isLivenessProofOverdue(p) && c.hasProvenSendingFor(p, c.maxLeaseWait) {
		p.liveness.onlyReplaysHeard = true
	}
	return p.liveness.onlyReplaysHeard
}

// isLivenessProofOverdue reports whether p has had the time to prove that it is alive, and has
// not. Nothing is concluded while p sends messages of an unknown version. p.incompatibility
// does not show whether it does, because a replay from before an upgrade clears that field.
func (c *Core) isLivenessProofOverdue(p *peer) bool {
	if c.isVerifiedAlive(p) || c.now-p.liveness.unknownVersionHeardAt < conflictingNodeTimeout {
		return false
	}
	since := p.listeningTimes.unverifiedSince
	return since >= 0 && c.listeningTime()-since > c.maxLeaseWait
}

// hasPossibleReplay reports whether some peer is either a replay or does not hear this node.
func (c *Core) hasPossibleReplay() bool {
	for _, p := range c.peers {
		if p.isHeard() && c.isLivenessProofOverdue(p) && !c.isReplay(p) {
			return true
		}
	}
	return false
}

// challengePeers challenges the unverified peers, at each tick. A node that sends no
// heartbeats yet challenges all peers, to learn whether it can send.
func (c *Core) challengePeers() {
	for _, p := range c.peers {
		recent := p.isHeard() || c.isRecentForeigner(p)
		if recent && (!c.sendsHeartbeats() || !c.isVerifiedAlive(p)) {
			c.sendChallenge(p)
		}
	}
}

// handleChallenge answers a Challenge with a Proof.
func (c *Core) handleChallenge(m *Challenge) {
	if m.To == c.id && m.Inc != c.cfg.Incarnation && c.outbox.proofsSinceTick < maxPeers {
		c.outbox.proofsSinceTick++
		c.send(m.From, &Proof{c.newHeader(), m.From, m.Inc})
	}
}

// handleProof acts on the answer to a Challenge.
func (c *Core) handleProof(m *Proof) {
	if p := c.peer(m.From); p != nil && m.To == c.id && m.ToInc == c.cfg.Incarnation {
		c.recordLivenessProof(p, m.Inc)
		if p.mayServeUnheard() && m.Inc == p.incarnation {
			c.outbox.isHeartbeatDue = true
		}
	}
}

// cloneState tracks a clone: another machine that uses this node's name.
type cloneState struct {
	// incarnation is the incarnation in the clone's newest heartbeat.
	incarnation uint64
	// verifiedIncarnation is the clone's incarnation that has proved to be alive.
	verifiedIncarnation uint64
	// firstHeardAt is when the clone was first heard, by the listening clock.
	firstHeardAt time.Duration
	challengedAt time.Duration
}

// handleMessageWithOwnName acts on a message that carries this node's name, and so may come
// from a clone. If both machines are newcomers, or both serve, the one with the lower Host
// wins.
func (c *Core) handleMessageWithOwnName(m Message) {
	switch m := m.(type) {
	case *Challenge:
		c.handleChallenge(m)
		return
	case *Proof:
		if m.Inc != c.cfg.Incarnation && m.To == c.id && m.ToInc == c.cfg.Incarnation {
			c.clone.verifiedIncarnation = m.Inc
		}
		return
	}
	hb, ok := m.(*Heartbeat)
	if !ok || hb.Inc == c.cfg.Incarnation || hb.Host == c.cfg.Host {
		return
	}
	c.stats.OwnName++
	cloneWins := hb.Host < c.cfg.Host
	verified := c.verifyClone(hb.Inc)
	switch {
	case c.state == Joining:
		switch {
		case !verified && c.isCloneReplay():
			c.join.cloneHeardAt = longAgo
		case cloneWins || hb.State != Joining:
			c.join.cloneHeardAt = c.now
		}
	case cloneWins && hb.State != Joining && verified:
		c.join.cloneHeardAt = c.now
		c.fence(reasonDuplicateNodeName)
		c.finishInput()
	}
}

// verifyClone reports whether the clone's incarnation inc has proved to be alive. If it has
// not, verifyClone sends it a Challenge.
func (c *Core) verifyClone(inc uint64) bool {
	clone := &c.clone
	if clone.verifiedIncarnation == inc {
		return true
	}
	if clone.incarnation == 0 {
		clone.firstHeardAt = c.listeningTime()
	}
	clone.incarnation = inc
	if c.now-clone.challengedAt >= c.cfg.Interval/2 {
		clone.challengedAt = c.now
		c.send(c.id, &Challenge{c.newHeader(), c.id})
	}
	return false
}

// isCloneReplay reports whether only replays of the clone are heard.
func (c *Core) isCloneReplay() bool {
	return c.clone.incarnation != 0 && c.listeningTime()-c.clone.firstHeardAt > c.maxLeaseWait && c.isHeardByNodeOtherThan(nil)
}
