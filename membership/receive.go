package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// checkShare reports whether a message is for this node's cluster and share. It counts a
// message that is not.
func (c *Core) checkShare(h *Header) bool {
	if h.Cluster != c.cluster || h.Share != c.cfg.Share {
		c.stats.ForeignCluster++
		return false
	}
	return true
}

// Receive acts on one authenticated message. The caller takes now after reading it
// (V2). The Core retains an assignment; the caller may reuse any other message.
func (c *Core) Receive(now time.Duration, m Message) {
	c.beginInput(now)
	h := m.header()
	if !c.checkShare(h) {
		return
	}
	if h.From == c.id {
		c.handleOwnName(m)
		return
	}
	fences, isNew := c.stats.Fences, true
	switch m := m.(type) {
	case *Heartbeat:
		isNew = c.handleHeartbeat(m)
	case *Ack:
		isNew = c.handleAck(m)
	case *Assignment:
		c.adoptAssignment(m)
	case *Fetch:
		c.handleFetch(m)
	case *Challenge:
		c.handleChallenge(m)
	case *Proof:
		c.handleProof(m)
	}
	if !isNew && c.stats.Fences == fences {
		// Half of all messages are copies that came by the other path.
		return
	}
	c.finishInput()
}

// NoteFrame records that an authentic message arrived as a frame to the shared MAC. That shows
// that the clients' packets arrive too, as they take the same path.
func (c *Core) NoteFrame(now time.Duration, m Message) {
	if h := m.header(); h.Cluster == c.cluster && h.Share == c.cfg.Share && h.From != c.id {
		c.now, c.health.lastFrameAt = now, now
	}
}

// NoteUnknownVersion records a message for which Decode returned ErrVersion. Such a message
// shows only that its sender exists.
func (c *Core) NoteUnknownVersion(now time.Duration, m Message) {
	c.beginInput(now)
	h := m.header()
	if !c.checkShare(h) || h.From == c.id {
		return
	}
	c.stats.ForeignVersion++
	if p := c.addPeer(h.From); p != nil && !c.challengeIfOtherRun(p, h.Inc) {
		p.mismatch, p.foreignMayHold, p.lastHeardAt, p.heard = versionMismatch, true, now, false
		p.proof.unknownVersionAt = now
	}
}

// NoteAddressConflict records that some host serves the share without sending heartbeats. For
// example, the host answers ARP for a virtual address. A node that is joining then waits for
// some seconds.
func (c *Core) NoteAddressConflict(now time.Duration) { c.now, c.join.addressConflictAt = now, now }

// handleHeartbeat acts on a peer's heartbeat. It returns false for a copy or an older
// heartbeat, which changes nothing.
func (c *Core) handleHeartbeat(hb *Heartbeat) bool {
	p := c.addPeer(hb.From)
	if p == nil {
		c.stats.TooManyNodes++
		return true
	}
	if !c.isCompatible(hb) {
		c.handleForeignHeartbeat(p, hb)
		return true
	}
	echoed := c.echoedHeartbeat(hb)
	fresh := echoed != nil && c.now-echoed.sentAt <= c.maxLeaseWait
	if fresh {
		c.recordProof(p, hb.Inc)
	}
	if p.hasHeartbeat && !p.isForeign() {
		if p.inc == hb.Inc && hb.N <= p.hb.N {
			c.stats.OldHeartbeats++
			return false
		}
		if p.inc != hb.Inc && p.heard && !c.acceptOtherRun(p, hb, fresh) {
			return true
		}
	}
	if !p.heard && c.countVerifiedPeers() >= MaxNodes-1 {
		c.stats.TooManyNodes++
		return true
	}
	c.stats.Heartbeats++
	c.recordReleases(p, hb)
	c.updatePeer(p, hb, echoed)
	c.verifyPeer(p, hb, fresh)
	// A replay must neither freeze moves nor verify other peers.
	if fresh {
		c.operator.freezeCount = max(c.operator.freezeCount, hb.Freeze)
		c.adoptPin(hb.Pin)
		c.verifyListedPeers(hb)
	}
	if p.left {
		c.grantClaims(hb, partition.Set{})
	} else if echoed != nil && c.now-echoed.sentAt <= c.cfg.Lease/2 {
		// A peer that does not hear this node gets no promise. It would not learn of the
		// promise, and a deaf node's claims must not keep a bucket from the others.
		c.answerHeartbeat(hb)
	}
	c.fetchIfNewer(p, hb.Epoch)
	return true
}

// handleForeignHeartbeat marks p as foreign because its heartbeat hb is incompatible. It does
// not if hb may be a replay of an earlier run.
func (c *Core) handleForeignHeartbeat(p *peer, hb *Heartbeat) {
	c.stats.ForeignShape++
	if c.challengeIfOtherRun(p, hb.Inc) {
		return
	}
	p.storeHeartbeat(hb)
	p.mismatch, p.lastHeardAt, p.heard = shapeMismatch, c.now, false
	p.foreignMayHold = hb.State != Joining || !hb.Open.Empty()
	c.challengeIfUnverified(p)
}

// acceptOtherRun reports whether the run that sent hb replaces the run of p that is still
// heard. fresh is set if hb echoes a recent heartbeat of this node.
func (c *Core) acceptOtherRun(p *peer, hb *Heartbeat, fresh bool) bool {
	switch {
	case !c.isVerified(p):
		// Of two runs of one node, the one that answers is no replay.
		if hb.Inc != p.proof.verifiedInc {
			c.stats.UnknownInc++
			c.challengeIfUnverified(p)
			return false
		}
		if p.hb.Host != hb.Host {
			p.cloneHeardAt = c.now
		}
	case p.hb.Host != hb.Host:
		// A restart closes the old run's table (H1), but a start on another machine does not.
		c.stats.Clones++
		p.cloneHeardAt = c.now
		return false
	case !fresh:
		// This may be a delayed heartbeat of an earlier run. Only a fresh echo shows a
		// newer run.
		c.stats.UnknownInc++
		return false
	}
	return true
}

// updatePeer makes hb the newest heartbeat of p, and updates p's times. echoed is the
// heartbeat of this node that hb lists, or nil.
func (c *Core) updatePeer(p *peer, hb *Heartbeat, echoed *sentHeartbeat) {
	firstHeard := !p.heard || p.inc != hb.Inc
	if firstHeard || len(hb.Heard) > 0 {
		p.listening.listedAnyAt = c.listeningTime()
	}
	if firstHeard {
		p.heardSince, p.echoedSentAt, p.listening.echoedSentAt = c.now, longAgo, c.listeningTime()
		p.takeBarrier, p.lingerBarrier = barrier{}, barrier{}
	}
	if echoed != nil {
		p.echoedSentAt = max(p.echoedSentAt, echoed.sentAt)
		p.listening.echoedSentAt = max(p.listening.echoedSentAt, echoed.sentAtListening)
	}
	p.storeHeartbeat(hb)
	p.inc, p.mismatch = hb.Inc, noMismatch
	p.lastHeardAt, p.listening.heardAt, p.missedTicks = c.now, c.listeningTime(), 0
	p.left = p.hasFlag(FlagLeave) || p.hasFlag(FlagAside)
	p.heard = !p.left
	p.syncedBuckets = p.syncedBuckets.Intersect(hb.Open)
}

// verifyPeer marks p as verified if its newest heartbeat hb proves that it is alive, and
// challenges it otherwise. Only the leases of a verified peer lengthen this node's waits.
func (c *Core) verifyPeer(p *peer, hb *Heartbeat, fresh bool) {
	if fresh {
		// handleHeartbeat has recorded this proof once, but p.hb is of this run only now.
		c.recordProof(p, hb.Inc)
	}
	if !c.isVerified(p) && c.isFreshByThirdNode(hb) {
		p.proof.verifiedInc = hb.Inc
	}
	if !c.isHeardByOthers(p) {
		p.listening.sendingUnprovenAt = c.listeningTime()
	}
	c.challengeIfUnverified(p)
	if c.isVerified(p) {
		p.verifiedLease = p.longestLease
		c.maxLeaseWait = max(c.maxLeaseWait, LeaseWait(hb.Lease), LeaseWait(time.Duration(hb.Longer)*leaseUnit))
	}
}

// isCompatible reports whether hb's sender divides the same share by the same
// rules.
func (c *Core) isCompatible(hb *Heartbeat) bool {
	if c.cfg.Witness || hb.Flags&FlagWitness != 0 {
		return true
	}
	if hb.Shape != c.cfg.Shape && !c.hasSameBase(hb) || hb.Words != c.setWords || (len(hb.Voters) > 0) != c.usesMajority() {
		return false
	}
	// Any majorities of two lists that differ in one voter share a voter.
	missing, extra := 0, 0
	for _, v := range c.cfg.Voters {
		if !slices.Contains(hb.Voters, v) {
			missing++
		}
	}
	for _, v := range hb.Voters {
		if !slices.Contains(c.cfg.Voters, v) {
			extra++
		}
	}
	return missing+extra <= 1
}

// hasSameBase reports whether hb's sender differs from this node at most in its services.
func (c *Core) hasSameBase(hb *Heartbeat) bool {
	return c.cfg.Base != 0 && hb.Change.Base == c.cfg.Base
}

// echoedHeartbeat returns this node's heartbeat that hb lists as heard, or nil.
func (c *Core) echoedHeartbeat(hb *Heartbeat) *sentHeartbeat {
	for _, e := range hb.Heard {
		if e.Node == c.id && e.Inc == c.cfg.Incarnation {
			if s := &c.lease.sent[e.N%sentRingSize]; s.n == e.N && e.N != 0 {
				return s
			}
			return nil
		}
	}
	return nil
}

// recordReleases notes when a peer released buckets, for Config.Settle (S4).
func (c *Core) recordReleases(p *peer, hb *Heartbeat) {
	if !p.hasHeartbeat {
		return
	}
	released := p.hb.Open
	// A peer that was not heard may have had any bucket meanwhile.
	if !p.heard && !c.hasBug(bugSettlesOnlyHeard) {
		released = partition.FullSet(c.cfg.Buckets).Minus(hb.Open)
	}
	if p.inc == hb.Inc {
		released = released.Minus(hb.Open)
	}
	for b := range released.All() {
		if b < MaxBuckets {
			c.claims.releasedAt[b] = c.now
		}
	}
}
