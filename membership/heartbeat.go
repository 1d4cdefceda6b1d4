package membership

import (
	"time"

	"saru/internal/claim"
	"saru/partition"
)

// This file decides what this node claims, sends its heartbeats, and records their acks.

// A sentHeartbeat is a heartbeat that this node has sent, with the acks so far.
type sentHeartbeat struct {
	*claim.Round
	// sentAtListeningTime is the time of sending by the listening clock, which leaves out this
	// node's stalls.
	sentAtListeningTime time.Duration

	activeShapes shapeSet
	// requestedShape is the hash of the division that the heartbeat asked to keep when
	// dropping the other one, or 0.
	requestedShape shapeID
	// ownDivisionConsent is this node's own answer, as a voter, to the request for requestedShape.
	ownDivisionConsent Consent
}

func (s *sentHeartbeat) isAckedBy(id NodeID) bool { return s.IsAckedBy(uint64(id)) }

// asksForMore reports whether s claims a further bucket, or asks to drop a division. Both need the
// quorum for a gain.
func (s *sentHeartbeat) asksForMore() bool {
	return s.WantsBuckets() || s.requestedShape.isSet()
}

func (c *Core) sentHeartbeatOf(r *claim.Round) *sentHeartbeat {
	s := &c.outbox.sentHeartbeats[r.Seq()%claim.RememberedRounds]
	s.Round = r
	return s
}

func (c *Core) newestSentHeartbeat() *sentHeartbeat { return c.sentHeartbeatOf(c.holder.Newest()) }

// findSentHeartbeat returns the heartbeat with the number seq, or nil if it is not remembered.
func (c *Core) findSentHeartbeat(seq uint64) *sentHeartbeat {
	if r := c.holder.Find(seq); r != nil {
		return c.sentHeartbeatOf(r)
	}
	return nil
}

// wantedBuckets returns the buckets to claim besides the open ones. It omits buckets that a
// peer has open or was promised: an early claim could take them from their holder. So a taker
// claims a bucket only once it is free, like any other director (rule S3).
func (c *Core) wantedBuckets() partition.Set {
	if !c.mayHoldBuckets() || c.health.trackers.isWithdrawn {
		return partition.Set{}
	}
	want := c.assignment.ownedBuckets.Union(c.handover.incomingBuckets).Union(c.master.vacancyProbeBuckets)
	want = want.Minus(c.holder.Open()).Minus(c.holder.Closing()).Minus(c.claims.withdrawnBuckets)
	if want.Empty() || !c.hasQuorum() || !c.canGainBuckets() {
		// A claim that cannot be granted would only block other directors.
		return partition.Set{}
	}
	for _, p := range c.peers {
		if c.isLiveDirector(p) {
			want = want.Minus(p.heartbeat.Open).Minus(c.bucketsLeftToTaker(p))
		}
	}
	for b := range want.All() {
		if !c.voter.IsFreeFor(c.now, b, c.claimant()) {
			want.Remove(b)
		}
	}
	return want
}

// bucketsLeftToTaker returns the buckets that p claims, and whose connections p has already fetched.
// If this node has the connections too, the lower id wins.
func (c *Core) bucketsLeftToTaker(p *peer) partition.Set {
	taking := p.heartbeat.Want.Intersect(p.heartbeat.Rest)
	if c.id < p.id && !taking.Empty() {
		return taking.Minus(c.fullySyncedBuckets())
	}
	return taking
}

// withdrawClaimsWithSplitVotes withdraws the claims that some voters granted and others
// refused. It does so at random, and only until the next tick (rule H5). Otherwise two
// directors with some votes each would block each other for ever.
func (c *Core) withdrawClaimsWithSplitVotes() {
	c.claims.withdrawnBuckets = partition.Set{}
	s := c.newestSentHeartbeat()
	randomBit := c.cfg.Incarnation >> (c.holder.LastSeq() % 64) & 1
	if !c.usesMajorityQuorum() || !s.HasRefusal() || randomBit == 0 {
		return
	}
	var granted, refused partition.Set
	for i := range s.Acks() {
		granted = granted.Union(s.Acks()[i].Granted)
		refused = refused.Union(s.Acks()[i].Refused)
	}
	for b := range s.Wanted().Intersect(granted).Intersect(refused).All() {
		if s.Seq()-c.holder.LastUnclaimedIn(b) > maxHeartbeatsBetweenTicks {
			c.claims.withdrawnBuckets.Add(b)
		}
	}
	c.claims.everWithdrawnBuckets = c.claims.everWithdrawnBuckets.Union(c.claims.withdrawnBuckets)
}

// composeHeartbeat fills hb with the next heartbeat.
func (c *Core) composeHeartbeat(hb *Heartbeat) {
	heard := hb.Heard[:0]
	*hb = Heartbeat{
		Header: c.newHeader(), Name: c.cfg.Node, Host: c.cfg.Host, MACs: c.cfg.MACs,
		N: c.holder.LastSeq() + 1, Lease: c.announcedLease(),
		Shape: c.cfg.Shape, Change: c.currentDivisionChange(), Voters: c.cfg.Voters,
		State: c.state, Flags: c.heartbeatFlags(), moreFlags: c.moreHeartbeatFlags(),
		Weight: c.cfg.Weight, Reach: c.health.reachablePingNodes, standing: c.standing.announced, LAN: c.lanSplit.report,
		Since:  Epoch{Term: c.assignment.seniority.Term, Counter: c.assignment.seniority.Counter},
		Freeze: c.operator.freezeToggleCount, Pin: c.operator.pin,
		Words: c.bucketSetWords, Open: c.holder.Claimed(c.now), Want: c.wantedBuckets(), Rest: c.fullySyncedBuckets(),
	}
	hb.Epoch, hb.Hash = c.currentEpoch()
	hb.addressless = c.announcedAddresslessShapes()
	hb.priority = c.ownPriority()
	hb.primary = c.ownPrimaryReport()
	hb.file = c.ownFileReport()
	hb.forwarding = c.health.forwarding
	lease := c.longestLeaseOfOthers()
	if lease > c.cfg.Lease {
		hb.Longer = uint8(min(255, (lease+longerLeaseUnit-1)/longerLeaseUnit))
	}
	if c.assignment.current != nil {
		hb.Seats = uint8(len(c.assignment.current.Seats))
	}
	switch {
	case c.holder.IsUnknown():
		// Announcing buckets in Rest promises that their established flows are served. That is
		// not known until the kernel's filter has been read back.
		hb.Rest = partition.Set{}
	case c.holder.IsApplying():
		hb.Rest = hb.Rest.Intersect(c.holder.Pending().Established)
	}
	if hb.Flags&FlagLeave != 0 {
		hb.State = Left
	}
	for _, p := range c.peers {
		if c.listsAsHeard(p) && len(heard) < MaxNodes-1 {
			heard = append(heard, Echo{p.id, p.incarnation, p.heartbeat.N})
		}
	}
	hb.Heard = heard
	hb.shrinkToFit()
}

// listsAsHeard reports whether this node's heartbeats echo p.
func (c *Core) listsAsHeard(p *peer) bool {
	switch {
	case !c.isVerifiedAlive(p):
		return false
	case p.isHeard():
		return !c.link.hearsNothing()
	}
	// A peer that left stays listed for as long as other nodes must wait for the nodes that
	// it listed (rule H6).
	return !c.usesMajorityQuorum() && c.hasJustLeft(p)
}

func (c *Core) heartbeatFlags() uint16 {
	f := uint16(flagMore)
	set := func(on bool, flag uint16) {
		if on {
			f |= flag
		}
	}
	set(c.refusesBuckets(), FlagGoing)
	hasClosedToLeave := c.operator.leaveRequested && c.holder.IsClosingAll() && c.holder.IsKnownClosed()
	set(hasClosedToLeave && !c.claimsResources() && !c.operator.isLeaveHeld, FlagLeave)
	set(c.cfg.Witness, FlagWitness)
	set(c.cfg.Witness || c.cfg.Base != 0, FlagChange)
	set(c.cfg.Adaptive, FlagAdaptive)
	set(c.hasShortLeaseExpired(), FlagPaused)
	set(c.operator.pin.Serial != 0, FlagPin)
	set(c.join.absenceHeartbeatsLeft > 0, FlagAside)
	set(c.isDegraded(), FlagDegraded)
	set(c.isIneligible(), FlagIneligible)
	set(c.isCut() || c.health.noQuorum.isOn, FlagCut)
	set(c.receivesFrames(), FlagFrames)
	set(c.FollowsPrimary(), flagPrimary)
	set(c.hasFileReport(), flagFile)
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
	// The peers open offered buckets at once. Without an uplink the lease still runs, so the kernel must
	// have closed them, unless frames reach only one director.
	if c.link.hearsNothing() || c.link.hasLostUplink && (c.cfg.Single || c.Closed()) {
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
	next := &c.outbox.draftHeartbeat
	last := &c.outbox.lastHeartbeat
	if last.N == 0 || c.outbox.isHeartbeatDue {
		return true
	}
	c.composeHeartbeat(next)
	return next.announcesChangeFrom(last)
}

// announcesChangeFrom reports whether h differs from the heartbeat last in a way that peers must
// learn of at once.
func (h *Heartbeat) announcesChangeFrom(last *Heartbeat) bool {
	const urgent = FlagLeave | FlagAside | FlagGoing | FlagDegraded | FlagIneligible | FlagCut
	switch {
	case h.Open != last.Open, h.Want != last.Want, h.Rest != last.Rest:
		return true
	case h.State != last.State, h.priority != last.priority, h.primary.Report != last.primary.Report:
		return true
	case h.Flags&urgent != last.Flags&urgent, h.moreFlags != last.moreFlags:
		return true
	case h.Epoch != last.Epoch, h.Freeze != last.Freeze, h.Pin != last.Pin, h.Change != last.Change:
		return true
	case len(h.Heard) != len(last.Heard):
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
	hb := &c.outbox.heartbeatBuffers[(c.holder.LastSeq()+1)%messageBuffersPerType]
	c.composeHeartbeat(hb)
	isOnePath := c.choosePaths(hb)
	c.claims.retryAt = 0
	c.outbox.isHeartbeatDue = false
	lost, consent := c.voteOnOwnClaims(hb)
	s := c.recordSentHeartbeat(hb, consent)
	if !lost.Empty() {
		c.stats.LostGrants += uint64(lost.Len())
		c.requestClose(lost, reasonPromisedElsewhere)
	}
	if !c.tryStartHeartbeats() {
		return
	}
	c.countAbsenceHeartbeat()
	c.addAction(Action{Kind: Arm, N: hb.N, Lease: s.Lease()})
	c.addAction(Action{Kind: Send, Message: hb, IsOnePath: isOnePath})
	c.askPingNodes(hb.N)
	if c.countVotes(s).IsAnswered && (c.holder.HoldsBuckets() || s.asksForMore()) {
		// The heartbeat needs no ack, so it can be confirmed at once.
		c.requestWake(c.now)
	}
}

// voteOnOwnClaims enters the claims of hb into this node's own ledger, and removes the wanted
// buckets from hb that the ledger does not grant. It returns the open buckets that the ledger has
// promised to another director, and its answer to a request for a division.
func (c *Core) voteOnOwnClaims(hb *Heartbeat) (lost partition.Set, consent Consent) {
	selfGranted := hb.Open
	if c.holder.IsClosingAll() {
		// Others may own the closing buckets by now. A new promise to this node would
		// block their claims.
		c.voter.Release(c.claimant(), hb.Claims())
	} else if !c.cfg.Witness {
		var request claim.Request
		request, consent = c.checkDivisions(hb, hb.Claims())
		selfGranted = c.voter.AnswerSelf(c.now, &request)
	}
	if !c.mayHavePreRestartPromises() {
		lost = hb.Open.Minus(selfGranted)
	}
	hb.Want = hb.Want.Intersect(selfGranted)
	c.claims.everWithdrawnBuckets = c.claims.everWithdrawnBuckets.Intersect(hb.Want.Union(c.claims.withdrawnBuckets))
	if c.mayHavePreRestartPromises() && !c.usesMajorityQuorum() {
		hb.Want = partition.Set{}
	}
	return lost, consent
}

// recordSentHeartbeat remembers hb as the newest heartbeat of this node, and returns the record
// that collects its acks.
func (c *Core) recordSentHeartbeat(hb *Heartbeat, consent Consent) *sentHeartbeat {
	s := c.sentHeartbeatOf(c.holder.RecordHeartbeat(c.now, &claim.Heartbeat{
		Open: hb.Open, Wanted: hb.Want, Lease: c.adaptiveLease.currentLease, Window: c.confirmWindow(),
		HasOwnVote: !c.mayHavePreRestartPromises() && !c.holder.IsClosingAll(),
	}))
	s.sentAtListeningTime = c.listeningTime()
	s.activeShapes = hb.activeShapes()
	s.requestedShape = hb.requestedShape()
	s.ownDivisionConsent = consent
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
	if !c.sendsHeartbeats() {
		isStillListening := c.now-c.startedAt <= 2*c.longestInterval()
		// Under quorum majority nobody waits for a single vote, and a holder may need this one.
		isVoteAwaited := !c.usesMajorityQuorum() && (c.anyPeerServes() || c.isAnyPeerAboutToServe())
		wouldWithholdVote := c.mayHavePreRestartPromises() && isVoteAwaited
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
	if s := c.newestSentHeartbeat(); c.usesMajorityQuorum() && c.countVotes(s).Gain == s.Wanted() {
		c.claims.retryAt = 0
	}
	return c.claims.retryAt != 0
}

// handleAck acts on a voter's answer (rule H3), and reports whether it was new.
func (c *Core) handleAck(a *Ack) bool {
	if a.To != c.id || a.ToInc != c.cfg.Incarnation {
		return false
	}
	s := c.findSentHeartbeat(a.N)
	if s == nil || s.isAckedBy(a.From) || len(s.Acks()) >= maxPeers {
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
	s.AddAck(&claim.Ack{From: uint64(a.From), Granted: a.Granted, Refused: a.Refused, DivisionConsent: uint8(a.Consent)})
	c.recordAckDelay(s)
	if a.Consent == Objects && a.N == c.holder.LastSeq() && a.N <= c.division.firstHeartbeatOfStep+1 {
		// The request may have reached the voter before a third director's heartbeat that
		// allows it, so repeat it at once.
		c.outbox.isHeartbeatDue = true
	}
	if !a.Refused.Empty() {
		c.scheduleClaimRetry(a)
	}
	if p := c.peer(a.From); p != nil {
		c.fetchAssignmentIfNewer(p, a.Epoch)
	}
	return true
}

// scheduleClaimRetry has a new claim repeated soon if a refuses it. The claim may have reached the
// voter before the previous holder's release did (rule S3). That does not explain repeated refusals.
func (c *Core) scheduleClaimRetry(a *Ack) {
	if c.claims.retryAt != 0 {
		return
	}
	for b := range a.Refused.Intersect(c.outbox.lastHeartbeat.Want).Minus(c.claims.everWithdrawnBuckets).All() {
		if a.N-c.holder.LastUnclaimedIn(b) <= maxHeartbeatsBetweenTicks {
			c.claims.retryAt = c.now + c.cfg.Settle/2
			return
		}
	}
}
