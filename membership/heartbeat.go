package membership

import (
	"time"

	"saru/partition"
)

// This file decides what this node claims, sends its heartbeats, and records their acks.

// A sentHeartbeat is a heartbeat that this node has sent, with the acks so far.
type sentHeartbeat struct {
	seq    uint64
	sentAt time.Duration
	// sentAtListeningTime is the time of sending by the listening clock, which leaves out this
	// node's stalls.
	sentAtListeningTime time.Duration
	// lease is the length of the kernel's lease if the heartbeat is confirmed.
	lease time.Duration
	// selfVoted is set if this node's own vote counts for the heartbeat's claims.
	selfVoted     bool
	openBuckets   partition.Set
	wantedBuckets partition.Set
	acks          []vote

	activeShapes shapeSet
	// requestedShape is the hash of the division that the heartbeat asked to keep when
	// dropping the other one, or 0.
	requestedShape shapeID
	// ownDivisionConsent is this node's own answer, as a voter, to the request for requestedShape.
	ownDivisionConsent Consent

	// hasRefusal is set once an ack has refused some bucket.
	hasRefusal bool
}

// A vote is the content of one ack.
type vote struct {
	from            NodeID
	grantedBuckets  partition.Set
	refusedBuckets  partition.Set
	divisionConsent Consent
}

func (s *sentHeartbeat) isAckedBy(id NodeID) bool {
	for i := range s.acks {
		if s.acks[i].from == id {
			return true
		}
	}
	return false
}

func (c *Core) newestSentHeartbeat() *sentHeartbeat {
	return &c.lease.sentHeartbeats[c.lease.lastSentSeq%sentHeartbeatRingSize]
}

// wantedBuckets returns the buckets to claim besides the open ones. It omits buckets that a
// peer has open or was promised: an early claim could take them from their holder.
func (c *Core) wantedBuckets() partition.Set {
	if !c.state.isActive() || c.kernel.mustCloseAll || c.kernel.readBackFailed || c.health.trackers.isWithdrawn {
		return partition.Set{}
	}
	want := c.assignment.ownedBuckets.Union(c.handover.incomingBuckets).Union(c.master.vacancyProbeBuckets)
	want = want.Minus(c.kernel.openBuckets).Minus(c.kernel.bucketsToClose).Minus(c.claims.withdrawnBuckets)
	if want.Empty() || !c.hasQuorum() || c.isCut() && !c.usesMajorityQuorum() {
		// A claim that cannot be granted would only block other directors.
		return partition.Set{}
	}
	for _, p := range c.peers {
		if c.isLiveDirector(p) && (p.heartbeat.State == Ready || !c.hasBug(bugIgnoresUnreadyClaims)) {
			want = want.Minus(p.heartbeat.Open)
			// Do not claim buckets whose connections the peer has already fetched. If both
			// have them, the lower id wins.
			if peerIsTaking := p.heartbeat.Want.Intersect(p.heartbeat.Rest); !peerIsTaking.Empty() {
				if p.id > c.id {
					peerIsTaking = peerIsTaking.Minus(c.fullySyncedBuckets())
				}
				want = want.Minus(peerIsTaking)
			}
		}
	}
	for b := range want.All() {
		if !c.mayPromiseBucketTo(b, c.id, c.cfg.Incarnation) {
			want.Remove(b)
		}
	}
	return want
}

// withdrawClaimsWithSplitVotes withdraws the claims that some voters granted and others
// refused. It does so at random, and only until the next tick (rule H5). Otherwise two
// directors with some votes each would block each other for ever.
func (c *Core) withdrawClaimsWithSplitVotes() {
	c.claims.withdrawnBuckets = partition.Set{}
	s := c.newestSentHeartbeat()
	if !c.usesMajorityQuorum() || !s.hasRefusal || c.hasBug(bugKeepsClaimsWithSplitVotes) || c.cfg.Incarnation>>(c.lease.lastSentSeq%64)&1 == 0 {
		return
	}
	var granted, refused partition.Set
	for i := range s.acks {
		granted, refused = granted.Union(s.acks[i].grantedBuckets), refused.Union(s.acks[i].refusedBuckets)
	}
	for b := range s.wantedBuckets.Intersect(granted).Intersect(refused).All() {
		if s.seq-c.claims.lastUnclaimedInHeartbeat[b] > maxHeartbeatsBetweenTicks {
			c.claims.withdrawnBuckets.Add(b)
		}
	}
	c.claims.everWithdrawnBuckets = c.claims.everWithdrawnBuckets.Union(c.claims.withdrawnBuckets)
}

// composeHeartbeat fills hb with the next heartbeat.
func (c *Core) composeHeartbeat(hb *Heartbeat) {
	heard := hb.Heard[:0]
	*hb = Heartbeat{
		Header: c.newHeader(), N: c.lease.lastSentSeq + 1, Lease: c.announcedLease(), Shape: c.cfg.Shape, Host: c.cfg.Host,
		State: c.state, Flags: c.heartbeatFlags(), moreFlags: c.moreHeartbeatFlags(), MACs: c.cfg.MACs, standing: c.standing.announced, LAN: c.lanSplit.report,
		Since:  Epoch{Term: c.assignment.seniority.Term, Counter: c.assignment.seniority.Counter},
		Weight: c.cfg.Weight, Reach: c.health.reachablePingNodes, Freeze: c.operator.freezeToggleCount, Pin: c.operator.pin, Change: c.currentDivisionChange(),
		Words: c.bucketSetWords, Open: c.kernel.openBuckets, Want: c.wantedBuckets(), Rest: c.fullySyncedBuckets(), Name: c.cfg.Node, Voters: c.cfg.Voters,
	}
	hb.Epoch, hb.Hash = c.currentEpoch()
	hb.addressless = c.announcedAddresslessShapes()
	hb.priority = c.ownPriority()
	lease := c.longestLeaseOfOthers()
	if lease > c.cfg.Lease && !c.hasBug(bugForgetsLongLeases) {
		hb.Longer = uint8(min(255, (lease+longerLeaseUnit-1)/longerLeaseUnit))
	}
	if c.assignment.current != nil {
		hb.Seats = uint8(len(c.assignment.current.Seats))
	}
	if c.hasLeaseLapsed() {
		hb.Open = partition.Set{}
	}
	switch {
	case c.kernel.readBackFailed:
		// Announcing buckets in Rest promises that their established flows are served. That is
		// not known until the kernel's filter has been read back.
		hb.Rest = partition.Set{}
	case c.kernel.applyPending:
		hb.Rest = hb.Rest.Intersect(c.kernel.pendingEstablished)
	}
	if hb.Flags&FlagLeave != 0 {
		hb.State = Left
	}
	for _, p := range c.peers {
		// A peer that left stays listed for as long as other nodes must wait for the nodes that
		// it listed (rule H6).
		isListed := p.isHeard && !c.link.hearsNothing || !c.usesMajorityQuorum() && c.hasJustLeft(p)
		if isListed && c.isVerifiedAlive(p) && len(heard) < MaxNodes-1 {
			heard = append(heard, Echo{p.id, p.incarnation, p.heartbeat.N})
		}
	}
	hb.Heard = heard
	hb.shrinkToFit()
}

func (c *Core) heartbeatFlags() uint16 {
	f := uint16(flagMore)
	set := func(on bool, flag uint16) {
		if on {
			f |= flag
		}
	}
	set(c.refusesBuckets(), FlagGoing)
	set(c.operator.leaveRequested && c.kernel.mustCloseAll && c.isFilterKnownClosed() && !c.claimsResources(), FlagLeave)
	set(c.cfg.Witness, FlagWitness)
	set(c.cfg.Witness || c.cfg.Base != 0, FlagChange)
	set(c.cfg.Adaptive, FlagAdaptive)
	set(c.hasShortLeaseExpired(), FlagPaused)
	set(c.operator.pin.Serial != 0, FlagPin)
	set(c.probation.absenceHeartbeatsLeft > 0, FlagAside)
	set(c.isDegraded(), FlagDegraded)
	set(c.health.fewerPingNodes.isOn || c.health.noQuorum.isOn, FlagIneligible)
	set(c.isCut() || c.health.noQuorum.isOn, FlagCut)
	set(c.cfg.Frames && c.now-c.health.lastSharedMACFrameAt <= 3*c.longestInterval() && c.health.lastSharedMACFrameAt > c.startedAt && !c.mayBeCutOff(), FlagFrames)
	return f
}

func (c *Core) moreHeartbeatFlags() (f uint16) {
	if c.cfg.Single {
		f |= moreFlagStanding
	}
	f |= uint16(c.countFailedTrackers()) << failedTrackersShift
	if c.delaysFailback() {
		f |= moreFlagDelaysFailback
	}
	if c.claimsResources() {
		f |= moreFlagResources
	}
	if c.cfg.MACs != (MACs{}) {
		f |= moreFlagMACs
	}
	if c.NeedsLANEvidence() {
		f |= moreFlagLAN
	}
	if c.cfg.Witness || c.cfg.Addressless.Shape != 0 {
		f |= moreFlagAddressless
	}
	if c.hasPriority() {
		f |= moreFlagPriority
	}
	if c.checksLink() {
		f |= moreFlagChecksLink
	}
	if c.HasPoorLink() {
		f |= moreFlagPoorLink
	}
	if c.health.lacksConnections {
		f |= moreFlagLacksConnections
	}
	if c.hasLostHosts() {
		f |= moreFlagLostHosts
	}
	if c.link.hearsNothing {
		f |= moreFlagHearsNothing
	}
	if c.checksLink() && c.mayTakeOverSoon() {
		f |= moreFlagMissesPeer
	}
	return f
}

// needsImmediateHeartbeat reports whether the next heartbeat would differ from the last in a
// way that must not wait for a tick.
func (c *Core) needsImmediateHeartbeat() bool {
	next, last := &c.outbox.draftHeartbeat, &c.outbox.lastHeartbeat
	if last.N == 0 || c.division.mustRepeatSwitchRequest {
		return true
	}
	c.composeHeartbeat(next)
	return next.announcesChangeFrom(last)
}

// announcesChangeFrom reports whether h differs from the heartbeat last in a way that peers must
// learn of at once.
func (h *Heartbeat) announcesChangeFrom(last *Heartbeat) bool {
	const urgent = FlagLeave | FlagAside | FlagGoing | FlagDegraded | FlagIneligible | FlagCut
	bucketsDiffer := h.Open != last.Open || h.Want != last.Want || h.Rest != last.Rest
	statesDiffer := h.State != last.State || (h.Flags^last.Flags)&urgent != 0 || h.moreFlags != last.moreFlags || h.priority != last.priority
	plansDiffer := h.Epoch != last.Epoch || h.Freeze != last.Freeze || h.Pin != last.Pin || h.Change != last.Change
	if bucketsDiffer || statesDiffer || plansDiffer || len(h.Heard) != len(last.Heard) {
		return true
	}
	for i := range h.Heard {
		if h.Heard[i].Node != last.Heard[i].Node || h.Heard[i].Inc != last.Heard[i].Inc {
			return true
		}
	}
	return false
}

// sendHeartbeat arms and sends the next heartbeat (rule H2), and votes for its claims.
func (c *Core) sendHeartbeat() {
	hb := &c.outbox.heartbeatBuffers[(c.lease.lastSentSeq+1)%messageBuffersPerType]
	c.composeHeartbeat(hb)
	isOnePath := c.choosePaths(hb)
	c.lease.lastSentSeq = hb.N
	c.claims.retryAt = 0
	c.division.mustRepeatSwitchRequest = false
	consent := c.voteOnOwnClaims(hb)
	s := c.recordSentHeartbeat(hb, consent)
	if !c.tryStartHeartbeats() {
		return
	}
	c.countAbsenceHeartbeat()
	c.addAction(Action{Kind: Arm, N: hb.N, Lease: s.lease})
	c.addAction(Action{Kind: Send, Message: hb, IsOnePath: isOnePath})
	c.askPingNodes(hb.N)
	if v := c.countVotes(s); v.quorumAnswered && (c.holdsBuckets() || !s.wantedBuckets.Empty() || s.requestedShape.isSet()) {
		// The heartbeat needs no ack, so it can be confirmed at once.
		c.requestWake(c.now)
	}
}

// voteOnOwnClaims enters the claims of hb into this node's own ledger, and removes the wanted
// buckets from hb that the ledger does not grant. It returns the ledger's answer to a request
// for a division.
func (c *Core) voteOnOwnClaims(hb *Heartbeat) Consent {
	selfGranted, consent := hb.Open, NoAnswer
	if c.kernel.mustCloseAll {
		// Others may own the closing buckets by now. A new promise to this node would
		// block their claims.
		c.freeUnclaimedBuckets(c.id, c.cfg.Incarnation, c.cfg.Host, hb.Claims())
	} else if !c.cfg.Witness {
		selfGranted, consent = c.grantClaims(hb, hb.Claims())
	}
	if lost := hb.Open.Minus(selfGranted); !lost.Empty() && !c.mayHavePreRestartPromises() {
		c.stats.LostGrants += uint64(lost.Len())
		c.requestClose(lost, reasonPromisedElsewhere)
	}
	hb.Want = hb.Want.Intersect(selfGranted)
	c.claims.everWithdrawnBuckets = c.claims.everWithdrawnBuckets.Intersect(hb.Want.Union(c.claims.withdrawnBuckets))
	if c.mayHavePreRestartPromises() && !c.usesMajorityQuorum() {
		hb.Want = partition.Set{}
	}
	return consent
}

// recordSentHeartbeat remembers hb as the newest heartbeat of this node, and returns the record
// that collects its acks.
func (c *Core) recordSentHeartbeat(hb *Heartbeat, consent Consent) *sentHeartbeat {
	for b := range c.cfg.Buckets {
		if !hb.Open.Has(b) && !hb.Want.Has(b) {
			c.claims.lastUnclaimedInHeartbeat[b] = hb.N
		}
	}
	s := &c.lease.sentHeartbeats[hb.N%sentHeartbeatRingSize]
	*s = sentHeartbeat{
		seq: hb.N, sentAt: c.now, sentAtListeningTime: c.listeningTime(), selfVoted: !c.mayHavePreRestartPromises() && !c.kernel.mustCloseAll,
		lease: c.adaptiveLease.currentLease, openBuckets: hb.Open, wantedBuckets: hb.Want, acks: s.acks[:0],
		activeShapes: hb.activeShapes(), requestedShape: hb.requestedShape(), ownDivisionConsent: consent,
	}
	heard := append(c.outbox.lastHeartbeat.Heard[:0], hb.Heard...)
	c.outbox.lastHeartbeat = *hb
	c.outbox.lastHeartbeat.Heard = heard
	if hb.hasGivenWay() {
		c.link.lastGaveWayAt = c.now
	}
	if hb.Flags&FlagAside != 0 {
		c.link.lastAsideAt = c.now
	}
	if hb.Flags&FlagLeave != 0 {
		c.operator.leaveHeartbeatsSent++
	}
	return s
}

// tryStartHeartbeats reports whether this node may send heartbeats, and records when it first
// may. While others serve or are about to, a newcomer sends none until it may vote (rule V3) and has passed
// probation (rule H7). Peers would otherwise wait for its vote, and a move would leave a gap. A
// node also sends none while a clone serves under its name.
func (c *Core) tryStartHeartbeats() bool {
	if c.isDisplacedByClone() {
		return false
	}
	if c.join.firstHeartbeatSentAt == 0 {
		isStillListening := c.now-c.startedAt <= 2*c.longestInterval()
		wouldWithholdVote := c.mayHavePreRestartPromises() && (c.anyPeerServes() || c.isAnyPeerAboutToServe())
		if isStillListening || wouldWithholdVote || c.wouldDelayPeers() {
			return false
		}
		c.join.firstHeartbeatSentAt = c.now
	}
	return true
}

// isClaimRetryDue reports whether refused claims must be repeated now. It cancels the retry if a
// majority has granted them meanwhile.
func (c *Core) isClaimRetryDue() bool {
	if c.claims.retryAt == 0 || c.now < c.claims.retryAt {
		return false
	}
	if s := c.newestSentHeartbeat(); c.usesMajorityQuorum() && c.countVotes(s).bucketsToGain == s.wantedBuckets {
		c.claims.retryAt = 0
	}
	return c.claims.retryAt != 0
}

// handleAck acts on a voter's answer (rule H3), and reports whether it was new.
func (c *Core) handleAck(a *Ack) bool {
	if a.To != c.id || a.ToInc != c.cfg.Incarnation {
		return false
	}
	s := &c.lease.sentHeartbeats[a.N%sentHeartbeatRingSize]
	if s.seq != a.N || a.N == 0 || s.isAckedBy(a.From) || len(s.acks) >= maxPeers {
		c.stats.StaleAcks++
		return false
	}
	c.stats.Acks++
	if p := c.peer(a.From); p != nil {
		c.recordLivenessProof(p, a.Inc)
		c.recordAck(p, s, a)
		if p.longestVerifiedLease > c.cfg.Lease {
			p.listeningTimes.ackedHeartbeatSentAt = max(p.listeningTimes.ackedHeartbeatSentAt, s.sentAtListeningTime)
		}
	}
	s.acks = append(s.acks, vote{a.From, a.Granted, a.Refused, a.Consent})
	c.recordAckDelay(s)
	if a.Consent == Objects && a.N == c.lease.lastSentSeq && a.N <= c.division.firstHeartbeatOfStep+1 {
		// The request may have reached the voter before a third director's heartbeat that
		// allows it, so repeat it at once.
		c.division.mustRepeatSwitchRequest = true
	}
	s.hasRefusal = s.hasRefusal || !a.Refused.Empty()
	if c.claims.retryAt == 0 {
		for b := range a.Refused.Intersect(c.outbox.lastHeartbeat.Want).Minus(c.claims.everWithdrawnBuckets).All() {
			// The claim may have reached this voter before the previous holder's release did
			// (rule S3), so retry soon. That does not explain repeated refusals.
			if a.N-c.claims.lastUnclaimedInHeartbeat[b] <= maxHeartbeatsBetweenTicks || c.hasBug(bugRetriesForever) {
				c.claims.retryAt = c.now + c.cfg.Settle/2
				break
			}
		}
	}
	if p := c.peer(a.From); p != nil {
		c.fetchAssignmentIfNewer(p, a.Epoch)
	}
	return true
}
