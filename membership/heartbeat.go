package membership

import (
	"time"

	"saru/partition"
)

// This file decides what this node claims, sends its heartbeats, and records their acks.

// A sentHeartbeat is a heartbeat that this node has sent, with the acks so far.
type sentHeartbeat struct {
	n      uint64
	sentAt time.Duration
	// sentAtListening is sentAt by the listening clock.
	sentAtListening time.Duration
	// lease is the length of the kernel's lease if the heartbeat is confirmed.
	lease time.Duration
	// selfVoted is set if this node's own ledger voted for the heartbeat.
	selfVoted bool
	open      partition.Set
	want      partition.Set
	acks      []vote

	shapes shapeSet
	// requestedShape is the division that the heartbeat asked to keep alone, or 0.
	requestedShape uint64
	// ownConsent is the answer of this node's own ledger to that request.
	ownConsent Consent

	// hasRefusal is set once an ack has refused some bucket.
	hasRefusal bool
}

// A vote is the content of one ack.
type vote struct {
	from    NodeID
	granted partition.Set
	refused partition.Set
	consent Consent
}

func (s *sentHeartbeat) isAckedBy(id NodeID) bool {
	for i := range s.acks {
		if s.acks[i].from == id {
			return true
		}
	}
	return false
}

// wantedBuckets returns the buckets to claim besides the open ones. It omits buckets that a
// peer has open or was promised: an early claim could take them from their holder.
func (c *Core) wantedBuckets() partition.Set {
	if !c.state.isActive() || c.kernel.closeAll || c.kernel.readBackFailed {
		return partition.Set{}
	}
	want := c.assignment.owned.Union(c.handover.taking).Union(c.master.testClaims)
	want = want.Minus(c.kernel.open).Minus(c.kernel.toClose).Minus(c.claims.withdrawn)
	if want.Empty() || !c.hasQuorum() || c.health.cut.on && !c.usesMajority() {
		// A claim that cannot be granted would only block other directors.
		return partition.Set{}
	}
	for _, p := range c.peers {
		if c.isLiveDirector(p) && (p.hb.State == Ready || !c.hasBug(bugIgnoresUnreadyClaims)) {
			want = want.Minus(p.hb.Open)
			// Do not claim buckets whose connections the peer has already fetched. If both
			// have them, the lower id wins.
			if peerIsTaking := p.hb.Want.Intersect(p.hb.Rest); !peerIsTaking.Empty() {
				if p.id > c.id {
					peerIsTaking = peerIsTaking.Minus(c.readyBuckets())
				}
				want = want.Minus(peerIsTaking)
			}
		}
	}
	for b := range want.All() {
		if !c.isFreeFor(b, c.id, c.cfg.Incarnation) {
			want.Remove(b)
		}
	}
	return want
}

// withdrawSplitClaims withdraws claims with split votes until the next tick, at random (H5).
// Otherwise two directors with some votes each would block each other for ever.
func (c *Core) withdrawSplitClaims() {
	c.claims.withdrawn = partition.Set{}
	s := &c.lease.sent[c.lease.lastSent%sentRingSize]
	if !c.usesMajority() || !s.hasRefusal || c.hasBug(bugKeepsSplitClaims) || c.cfg.Incarnation>>(c.lease.lastSent%64)&1 == 0 {
		return
	}
	var granted, refused partition.Set
	for i := range s.acks {
		granted, refused = granted.Union(s.acks[i].granted), refused.Union(s.acks[i].refused)
	}
	for b := range s.want.Intersect(granted).Intersect(refused).All() {
		if s.n-c.claims.lastOmittedIn[b] > maxExtraHeartbeats {
			c.claims.withdrawn.Add(b)
		}
	}
	c.claims.everWithdrawn = c.claims.everWithdrawn.Union(c.claims.withdrawn)
}

// composeHeartbeat fills hb with the next heartbeat.
func (c *Core) composeHeartbeat(hb *Heartbeat) {
	heard := hb.Heard[:0]
	*hb = Heartbeat{
		Header: c.newHeader(), N: c.lease.lastSent + 1, Lease: c.announcedLease(), Shape: c.cfg.Shape, Host: c.cfg.Host,
		State: c.state, Flags: c.heartbeatFlags(),
		Since:  Epoch{Term: c.assignment.seniority.Term, Counter: c.assignment.seniority.Counter},
		Weight: c.cfg.Weight, Reach: c.health.pingReach, Freeze: c.operator.freezeCount, Pin: c.operator.pin, Change: c.currentChange(),
		Words: c.setWords, Open: c.kernel.open, Want: c.wantedBuckets(), Rest: c.readyBuckets(), Name: c.cfg.Node, Voters: c.cfg.Voters,
	}
	hb.Epoch, hb.Hash = c.currentEpoch()
	for _, p := range c.peers {
		if p.verifiedLease > c.cfg.Lease && !c.hasBug(bugForgetsLongLeases) {
			hb.Longer = max(hb.Longer, uint8(min(255, (p.verifiedLease+leaseUnit-1)/leaseUnit)))
		}
	}
	if c.assignment.current != nil {
		hb.Seats = uint8(len(c.assignment.current.Seats))
	}
	if c.hasLeaseLapsed() {
		hb.Open = partition.Set{}
	}
	switch {
	case c.kernel.readBackFailed:
		// Announcing an established set is a promise to serve, which needs a read-back.
		hb.Rest = partition.Set{}
	case c.kernel.applyPending:
		hb.Rest = hb.Rest.Intersect(c.kernel.pendingEstablished)
	}
	if hb.Flags&FlagLeave != 0 {
		hb.State = Left
	}
	for _, p := range c.peers {
		// A peer that left stays listed for as long as other nodes must wait for the nodes
		// that it listed (H6).
		if (p.heard || !c.usesMajority() && c.hasJustLeft(p)) && c.isVerified(p) && len(heard) < MaxNodes-1 {
			heard = append(heard, Echo{p.id, p.inc, p.hb.N})
		}
	}
	hb.Heard = heard
	hb.shrinkToFit()
}

func (c *Core) heartbeatFlags() uint16 {
	var f uint16
	set := func(on bool, flag uint16) {
		if on {
			f |= flag
		}
	}
	set(c.operator.leaving, FlagGoing)
	set(c.operator.leaving && c.kernel.closeAll && c.isKnownClosed(), FlagLeave)
	set(c.cfg.Witness, FlagWitness)
	set(c.cfg.Witness || c.cfg.Base != 0, FlagChange)
	set(c.cfg.Adaptive, FlagAdaptive)
	set(c.isPaused(), FlagPaused)
	set(c.operator.pin.Serial != 0, FlagPin)
	set(c.probation.asideRemaining > 0, FlagAside)
	set(c.health.degraded.on, FlagDegraded)
	set(c.health.impaired.on || c.health.noQuorum.on, FlagIneligible)
	set(c.health.cut.on || c.health.noQuorum.on, FlagCut)
	set(c.cfg.Frames && c.now-c.health.lastFrameAt <= 3*c.cfg.Interval && c.health.lastFrameAt > c.startedAt, FlagFrames)
	return f
}

// hasNews reports whether the next heartbeat would differ from the last in a way that must not
// wait for a tick.
func (c *Core) hasNews() bool {
	next, last := &c.out.draft, &c.out.last
	if last.N == 0 || c.division.repeatRequest {
		return true
	}
	c.composeHeartbeat(next)
	const urgent = FlagLeave | FlagAside | FlagGoing | FlagDegraded | FlagIneligible | FlagCut
	if next.Open != last.Open || next.Want != last.Want || next.Rest != last.Rest || next.State != last.State || (next.Flags^last.Flags)&urgent != 0 ||
		next.Epoch != last.Epoch || next.Freeze != last.Freeze || next.Pin != last.Pin || next.Change != last.Change || len(next.Heard) != len(last.Heard) {
		return true
	}
	for i := range next.Heard {
		if next.Heard[i].Node != last.Heard[i].Node || next.Heard[i].Inc != last.Heard[i].Inc {
			return true
		}
	}
	return false
}

// sendHeartbeat arms and sends the next heartbeat (H2), and votes for its claims.
func (c *Core) sendHeartbeat() {
	hb := &c.out.heartbeats[(c.lease.lastSent+1)%messageBuffers]
	c.composeHeartbeat(hb)
	c.lease.lastSent, c.claims.retryAt, c.division.repeatRequest = hb.N, 0, false
	consent := c.voteOnOwnClaims(hb)
	s := c.recordSent(hb, consent)
	if !c.startSending() {
		return
	}
	c.countAsideHeartbeat()
	c.addAction(Action{Kind: Arm, N: hb.N, Lease: s.lease})
	c.send(0, hb)
	c.askPingNodes(hb.N)
	if v := c.countVotes(s); v.quorumAnswered && (c.holdsBuckets() || !s.want.Empty() || s.requestedShape != 0) {
		// The heartbeat needs no ack, so it can be confirmed at once.
		c.requestWake(c.now)
	}
}

// voteOnOwnClaims enters the claims of hb into this node's own ledger, and removes the wanted
// buckets from hb that the ledger does not grant. It returns the ledger's answer to a request
// for a division.
func (c *Core) voteOnOwnClaims(hb *Heartbeat) Consent {
	selfGranted, consent := hb.Open, NoAnswer
	if c.kernel.closeAll {
		// Others may own the closing buckets by now. A new promise to this node would
		// block their claims.
		c.freeUnclaimed(c.id, c.cfg.Incarnation, c.cfg.Host, hb.Claims())
	} else if !c.cfg.Witness {
		selfGranted, consent = c.grantClaims(hb, hb.Claims())
	}
	if lost := hb.Open.Minus(selfGranted); !lost.Empty() && !c.mayOwePromises() {
		c.stats.LostGrants += uint64(lost.Len())
		c.requestClose(lost, reasonPromisedElsewhere)
	}
	hb.Want = hb.Want.Intersect(selfGranted)
	c.claims.everWithdrawn = c.claims.everWithdrawn.Intersect(hb.Want.Union(c.claims.withdrawn))
	if c.mayOwePromises() && !c.usesMajority() {
		hb.Want = partition.Set{}
	}
	return consent
}

// recordSent remembers hb as the newest heartbeat of this node, and returns the record that
// collects its acks.
func (c *Core) recordSent(hb *Heartbeat, consent Consent) *sentHeartbeat {
	for b := range c.cfg.Buckets {
		if !hb.Open.Has(b) && !hb.Want.Has(b) {
			c.claims.lastOmittedIn[b] = hb.N
		}
	}
	s := &c.lease.sent[hb.N%sentRingSize]
	*s = sentHeartbeat{
		n: hb.N, sentAt: c.now, sentAtListening: c.listeningTime(), selfVoted: !c.mayOwePromises() && !c.kernel.closeAll,
		lease: c.adaptive.lease, open: hb.Open, want: hb.Want, acks: s.acks[:0],
		shapes: hb.shapes(), requestedShape: hb.requestedShape(), ownConsent: consent,
	}
	heard := append(c.out.last.Heard[:0], hb.Heard...)
	c.out.last = *hb
	c.out.last.Heard = heard
	if hb.Flags&FlagLeave != 0 {
		c.operator.farewellsSent++
	}
	return s
}

// startSending reports whether this node may send heartbeats, and records when it first may.
// While others serve, a newcomer sends none until it may vote (V3) and has passed probation
// (H7). Peers would otherwise wait for its vote, and a move would leave a gap. A node also
// sends none while a clone serves under its name.
func (c *Core) startSending() bool {
	if c.isDisplacedByClone() {
		return false
	}
	if c.join.firstSentAt == 0 {
		if c.now-c.startedAt <= 2*c.cfg.Interval || c.mayOwePromises() && (c.anyPeerServes() || c.isFirstOwnerClaiming()) || c.wouldDelayPeers() {
			return false
		}
		c.join.firstSentAt = c.now
	}
	return true
}

// isRetryDue reports whether refused claims must be repeated now. It cancels the retry if a
// majority has granted them meanwhile.
func (c *Core) isRetryDue() bool {
	if c.claims.retryAt == 0 || c.now < c.claims.retryAt {
		return false
	}
	if s := &c.lease.sent[c.lease.lastSent%sentRingSize]; c.usesMajority() && c.countVotes(s).gain == s.want {
		c.claims.retryAt = 0
	}
	return c.claims.retryAt != 0
}

// handleAck acts on a voter's answer (H3), and reports whether it was new.
func (c *Core) handleAck(a *Ack) bool {
	if a.To != c.id || a.ToInc != c.cfg.Incarnation {
		return false
	}
	s := &c.lease.sent[a.N%sentRingSize]
	if s.n != a.N || a.N == 0 || s.isAckedBy(a.From) || len(s.acks) >= maxPeers {
		c.stats.StaleAcks++
		return false
	}
	c.stats.Acks++
	if p := c.peer(a.From); p != nil {
		c.recordProof(p, a.Inc)
		if p.verifiedLease > c.cfg.Lease {
			p.listening.ackedSentAt = max(p.listening.ackedSentAt, s.sentAtListening)
		}
	}
	s.acks = append(s.acks, vote{a.From, a.Granted, a.Refused, a.Consent})
	c.recordAckDelay(s)
	if a.Consent == Objects && a.N == c.lease.lastSent && a.N <= c.division.firstHeartbeat+1 {
		// The request may have overtaken a third director's heartbeat.
		c.division.repeatRequest = true
	}
	s.hasRefusal = s.hasRefusal || !a.Refused.Empty()
	if c.claims.retryAt == 0 {
		for b := range a.Refused.Intersect(c.out.last.Want).Minus(c.claims.everWithdrawn).All() {
			// The claim may have overtaken the release on the way to this voter (S3).
			// That does not explain repeated refusals.
			if a.N-c.claims.lastOmittedIn[b] <= maxExtraHeartbeats || c.hasBug(bugRetriesForever) {
				c.claims.retryAt = c.now + c.cfg.Settle/2
				break
			}
		}
	}
	if p := c.peer(a.From); p != nil {
		c.fetchIfNewer(p, a.Epoch)
	}
	return true
}
