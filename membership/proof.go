package membership

import "time"

// This file defends against replays. A restarted node has lost its replay windows, so replayed
// messages pass as authentic. A peer therefore counts only once it is verified, which means
// that it has proved to be alive. Any message that names this node's random incarnation is a
// proof, and a Challenge asks for one.
//
// An unverified peer does not stop a holder from renewing its lease. It does keep a newcomer
// out, as it may be a director behind a one-way link. It is ignored as a replay once it has
// not answered for L_w, while another node or a ping node shows that this node can send.

// proofState records whether a peer has proved that it is alive.
type proofState struct {
	// verifiedInc is the peer's incarnation that has proved to be alive, or 0.
	verifiedInc uint64
	// lastProofAt is when the peer's last proof arrived.
	lastProofAt time.Duration
	// challengedAt is when this node last sent the peer a Challenge.
	challengedAt time.Duration
	// onlyReplays is set once this node has concluded that it hears only replays of the peer.
	onlyReplays bool

	// unknownVersionAt is when the peer's last message of an unknown version arrived.
	unknownVersionAt time.Duration
}

// isVerified reports whether p has shown that it is alive.
func (c *Core) isVerified(p *peer) bool {
	return p.proof.verifiedInc != 0 && p.proof.verifiedInc == p.hb.Inc || c.hasBug(bugTrustsReplays)
}

// recordProof records that p's incarnation inc has named this node's incarnation.
func (c *Core) recordProof(p *peer, inc uint64) {
	if p.proof.lastProofAt = c.now; c.now-p.cloneHeardAt < foreignTimeout && c.isVerified(p) && !c.hasBug(bugLastCloneWins) {
		// Two machines answer under p's name. The one that was heard first counts.
		return
	}
	p.proof.verifiedInc = inc
	if inc == p.hb.Inc {
		p.listening.unverifiedSince, p.proof.onlyReplays = -1, false
	}
}

// verifyListedPeers marks the peers as verified that the fresh heartbeat hb lists. Such a peer
// may be alive and yet unable to hear this node. The peer's stored heartbeat must be at least
// as new as the listed one: older heartbeats of the same run may be replays.
func (c *Core) verifyListedPeers(hb *Heartbeat) {
	for _, e := range hb.Heard {
		p := c.peer(e.Node)
		if p != nil && p.heard && !c.isVerified(p) && p.hb.Inc == e.Inc && p.hb.N >= e.N {
			p.proof.verifiedInc, p.listening.unverifiedSince, p.proof.onlyReplays = e.Inc, -1, false
		}
	}
}

// isFreshByThirdNode reports whether hb is provably recent because it echoes one of the newest
// heartbeats of a verified third node. So a peer that hears other nodes, but not this one, is
// not mistaken for a replay.
func (c *Core) isFreshByThirdNode(hb *Heartbeat) bool {
	for _, e := range hb.Heard {
		if q := c.peer(e.Node); q != nil && q.hb.Inc == e.Inc && e.N+2 >= q.hb.N && c.isVerified(q) {
			return true
		}
	}
	return false
}

// challengeIfOtherRun reports whether p is heard and verified in another run than inc. A
// message of inc may then be a replay, and must not make p foreign. In that case it sends p a
// Challenge to find out.
func (c *Core) challengeIfOtherRun(p *peer, inc uint64) bool {
	if !p.heard || !c.isVerified(p) || inc == p.hb.Inc {
		return false
	}
	c.challenge(p)
	return true
}

// challengeIfUnverified sends an unverified peer a Challenge, and records since when the peer
// has been unverified.
func (c *Core) challengeIfUnverified(p *peer) {
	if c.isVerified(p) {
		p.listening.unverifiedSince, p.proof.onlyReplays = -1, false
		return
	}
	if p.listening.unverifiedSince < 0 {
		p.listening.unverifiedSince = c.listeningTime()
	}
	c.challenge(p)
}

// challenge sends p a Challenge, at most twice in an interval.
func (c *Core) challenge(p *peer) {
	if c.now-p.proof.challengedAt >= c.cfg.Interval/2 {
		p.proof.challengedAt = c.now
		c.send(p.id, &Challenge{c.newHeader(), p.id})
	}
}

// isReplay reports whether only replays of p are heard. That conclusion stands until p is
// verified.
func (c *Core) isReplay(p *peer) bool {
	p.proof.onlyReplays = p.proof.onlyReplays ||
		c.isProofOverdue(p) && c.isHeardByOthers(p) && c.listeningTime()-p.listening.sendingUnprovenAt > c.maxLeaseWait
	return p.proof.onlyReplays
}

// isProofOverdue reports whether p has had the time to prove that it is alive, and has not.
// Nothing is concluded while p sends messages of an unknown version. p.mismatch does not show
// whether it does, because a replay from before an upgrade clears that field.
func (c *Core) isProofOverdue(p *peer) bool {
	return !c.isVerified(p) && c.now-p.proof.unknownVersionAt >= foreignTimeout &&
		p.listening.unverifiedSince >= 0 && c.listeningTime()-p.listening.unverifiedSince > c.maxLeaseWait
}

// hasPossibleReplay reports whether some peer is either a replay or does not hear this node.
func (c *Core) hasPossibleReplay() bool {
	for _, p := range c.peers {
		if p.heard && c.isProofOverdue(p) && !c.isReplay(p) {
			return true
		}
	}
	return false
}

// challengePeers challenges the unverified peers, at each tick. A node that sends no
// heartbeats yet challenges all peers, to learn whether it can send.
func (c *Core) challengePeers() {
	for _, p := range c.peers {
		recent := p.heard || p.isForeign() && c.now-p.lastHeardAt < foreignTimeout
		if recent && (c.join.firstSentAt == 0 || !c.isVerified(p)) {
			c.challenge(p)
		}
	}
}

// handleChallenge answers a Challenge with a Proof.
func (c *Core) handleChallenge(m *Challenge) {
	if m.To == c.id && m.Inc != c.cfg.Incarnation && c.out.proofsSent < maxPeers {
		c.out.proofsSent++
		c.send(m.From, &Proof{c.newHeader(), m.From, m.Inc})
	}
}

// handleProof acts on the answer to a Challenge.
func (c *Core) handleProof(m *Proof) {
	if p := c.peer(m.From); p != nil && m.To == c.id && m.ToInc == c.cfg.Incarnation {
		c.recordProof(p, m.Inc)
	}
}

// cloneState tracks a clone: another machine that uses this node's name.
type cloneState struct {
	// inc is the incarnation in the clone's newest heartbeat.
	inc uint64
	// verifiedInc is the clone's incarnation that has proved to be alive.
	verifiedInc uint64
	// firstHeardAt is when the clone was first heard, by the listening clock.
	firstHeardAt time.Duration
	challengedAt time.Duration
}

// handleOwnName acts on a message that carries this node's name, and so may come from a clone.
// If both machines are newcomers, or both serve, the one with the lower Host wins.
func (c *Core) handleOwnName(m Message) {
	switch m := m.(type) {
	case *Challenge:
		c.handleChallenge(m)
		return
	case *Proof:
		if m.Inc != c.cfg.Incarnation && m.To == c.id && m.ToInc == c.cfg.Incarnation {
			c.clone.verifiedInc = m.Inc
		}
		return
	}
	hb, ok := m.(*Heartbeat)
	if !ok || hb.Inc == c.cfg.Incarnation || hb.Host == c.cfg.Host {
		return
	}
	c.stats.OwnName++
	cloneWins, verified := hb.Host < c.cfg.Host, c.verifyClone(hb.Inc)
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
		c.fence(reasonClone)
		c.finishInput()
	}
}

// verifyClone reports whether the clone's incarnation inc has proved to be alive. If it has
// not, verifyClone sends it a Challenge.
func (c *Core) verifyClone(inc uint64) bool {
	clone := &c.clone
	if clone.verifiedInc == inc || c.hasBug(bugTrustsReplays) {
		return true
	}
	if clone.inc == 0 {
		clone.firstHeardAt = c.listeningTime()
	}
	clone.inc = inc
	if c.now-clone.challengedAt >= c.cfg.Interval/2 {
		clone.challengedAt = c.now
		c.send(c.id, &Challenge{c.newHeader(), c.id})
	}
	return false
}

// isCloneReplay reports whether only replays of the clone are heard.
func (c *Core) isCloneReplay() bool {
	return c.clone.inc != 0 && c.listeningTime()-c.clone.firstHeardAt > c.maxLeaseWait && c.isHeardByOthers(nil)
}
