package membership

import (
	"cmp"
	"slices"
	"time"

	"saru/internal/deal"
	"saru/partition"
)

// assignmentState holds the assignment that this node follows.
type assignmentState struct {
	// current is nil before the first assignment.
	current *Assignment
	// adoptedAt is when this node adopted current.
	adoptedAt time.Duration
	// ownedBuckets are the buckets that current gives to this node.
	ownedBuckets partition.Set
	// seniority is the epoch of the assignment that first included this run of the node, or with which
	// it last resigned. It is noSeniority without a seat. The most senior fit director is the master.
	seniority Epoch
	// partlyReceived is a newer assignment that is arriving in several messages, of which some are
	// still missing.
	partlyReceived *Assignment
	// partlyReceivedBuckets are the buckets whose owners partlyReceived has so far.
	partlyReceivedBuckets partition.Set
}

// masterState holds what this node needs to find out which director is the master, and to
// issue assignments if it is the master itself.
type masterState struct {
	// candidateBuf is the buffer that rankDirectors reuses.
	candidateBuf []candidate
	// seniorFullyConnected is the most senior director that hears all others, if there is one.
	seniorFullyConnected candidate
	// vacancyProbeBuckets are the buckets that this node claims only to learn whether their
	// owners serve them (rule M6).
	vacancyProbeBuckets partition.Set
	// isUnevenAfterCut is set if this node's last assignment is uneven, because some directors
	// did not hear each other and so could not open further buckets (rule M5).
	isUnevenAfterCut bool
	// unevenLastNeededAt is when the uneven assignment was last necessary.
	unevenLastNeededAt time.Duration
	// passedOverDigest is digestPassedOver of the candidates in this node's last assignment.
	passedOverDigest NodeID
	// mustResign is set during Resign.
	mustResign bool
	// recoveryExpectedUntil is maxRecoverySpread after all directors were last degraded.
	recoveryExpectedUntil time.Duration
	// groups is set by SetBucketGroups, and assignedGroups is its value at this node's last assignment.
	groups, assignedGroups deal.Groups
	// unusedBuckets have joined a group since the current assignment was adopted.
	unusedBuckets partition.Set
	// inheritedBuckets are in a group, and last moved because their director lost all its buckets.
	// Every director keeps this set, since any may be the master when that director returns.
	inheritedBuckets partition.Set
}

// currentEpoch returns the epoch and the hash of the current assignment, or zeros.
func (c *Core) currentEpoch() (Epoch, uint64) {
	if c.assignment.current == nil {
		return Epoch{}, 0
	}
	return c.assignment.current.Epoch, c.assignment.current.Hash
}

// fetchAssignmentIfNewer asks p for its assignment if the epoch e is above this node's (rule
// M3). A witness has no shape, so it could adopt none.
func (c *Core) fetchAssignmentIfNewer(p *peer, e Epoch) {
	own, _ := c.currentEpoch()
	if c.cfg.Witness || e.Compare(own) <= 0 || c.now-p.fetchSentAt < c.cfg.Interval/2 {
		return
	}
	p.fetchSentAt = c.now
	c.send(p.id, &Fetch{c.newHeader(), e})
}

// handleFetch sends a peer the current assignment, at most four times in an interval.
func (c *Core) handleFetch(f *Fetch) {
	p := c.peer(f.From)
	if p == nil || c.assignment.current == nil || c.now-p.fetchAnsweredAt < c.cfg.Interval/4 {
		return
	}
	p.fetchAnsweredAt = c.now
	c.sendAssignment(p.id)
}

// sendAssignment sends the current assignment, in as many parts as it needs.
func (c *Core) sendAssignment(to NodeID) {
	for first := 0; first < c.assignment.current.Buckets; first += bucketsPerAssignmentPart {
		part := *c.assignment.current
		part.Header = c.newHeader()
		part.First = first
		part.Owner = c.assignment.current.Owner[first:min(first+bucketsPerAssignmentPart, part.Buckets)]
		c.send(to, &part)
	}
}

// isForThisShare reports whether the assignment a is for this share. An assignment stays valid
// when the division or the addresses change.
func (c *Core) isForThisShare(a *Assignment) bool {
	if a.Shape == c.cfg.Shape {
		return true
	}
	p := c.peer(a.From)
	if p == nil || p.incarnation != a.Inc {
		return false
	}
	return !p.isForeign() && c.dividesSameShare(&p.heartbeat)
}

// collectAssignmentParts reassembles the newest assignment from the messages that carry it. It
// returns the whole assignment once the part a completes it, and nil before.
func (c *Core) collectAssignmentParts(a *Assignment) *Assignment {
	if a.hasAllOwners() || !c.isForThisShare(a) || a.Buckets != c.cfg.Buckets {
		return a
	}
	own, _ := c.currentEpoch()
	partial := c.assignment.partlyReceived
	switch {
	case a.Epoch.Compare(own) <= 0, partial != nil && a.Epoch.Compare(partial.Epoch) < 0:
		return nil
	case partial == nil || partial.Epoch != a.Epoch || partial.Hash != a.Hash:
		whole := *a
		whole.First = 0
		whole.Owner = make([]uint8, a.Buckets)
		partial = &whole
		c.assignment.partlyReceived = &whole
		c.assignment.partlyReceivedBuckets = partition.Set{}
	}
	copy(partial.Owner[a.First:], a.Owner)
	for i := range a.Owner {
		c.assignment.partlyReceivedBuckets.Add(a.First + i)
	}
	if c.assignment.partlyReceivedBuckets.Len() < partial.Buckets {
		return nil
	}
	c.assignment.partlyReceived = nil
	return partial
}

// adoptAssignment makes a the current assignment if its epoch is higher (rule M3).
func (c *Core) adoptAssignment(a *Assignment) {
	a = c.collectAssignmentParts(a)
	if a == nil {
		return
	}
	own, hash := c.currentEpoch()
	switch d := a.Epoch.Compare(own); {
	case !c.isForThisShare(a) || len(a.Owner) != c.cfg.Buckets || a.Hash != a.contentHash():
		c.stats.BadAssignments++
		return
	case d == 0 && a.Hash != hash:
		c.stats.EpochConflicts++
		return
	case d <= 0:
		return
	}
	before := c.assignment.current
	c.assignment.current = a
	c.assignment.adoptedAt = c.now
	c.master.vacancyProbeBuckets = partition.Set{}
	c.master.unusedBuckets = partition.Set{}
	c.assignment.ownedBuckets = a.Owned(c.id, c.cfg.Incarnation)
	c.assignment.seniority = c.seatFor(c.id, c.cfg.Incarnation, c.cfg.Weight).Since
	if c.assignment.ownedBuckets.Empty() {
		c.reporting.resumeExpectedUntil = 0
	}
	c.noteAbsentPeers(before)
	c.noteInheritedBuckets(before)
	c.reportMoves(before)
	c.announceHalfOpenConns()
}

// Owned returns the buckets that a gives to one incarnation of a node.
func (a *Assignment) Owned(id NodeID, inc uint64) partition.Set {
	var s partition.Set
	for b, i := range a.Owner {
		if seat := &a.Seats[i]; seat.Node == id && seat.Inc == inc {
			s.Add(b)
		}
	}
	return s
}

// findSeat returns the seat of one incarnation of a node, or nil.
func (a *Assignment) findSeat(id NodeID, inc uint64) *Seat {
	for i := range a.Seats {
		if s := &a.Seats[i]; s.Node == id && s.Inc == inc {
			return s
		}
	}
	return nil
}

// Master returns the name of the master as this node sees it, or "".
func (c *Core) Master() string {
	if m := c.chooseMaster(c.chooseCandidates()); m != nil {
		return m.name
	}
	return ""
}

// assignIfMaster does the master's work, if this node is the master. It issues an assignment
// when the candidates or their weights have changed. It first waits for its peers' highest
// assignment (rule M2).
func (c *Core) assignIfMaster() {
	if !c.state.isActive() || c.refusesBuckets() || c.awaitsPeersAfterPause() {
		return
	}
	highest, ok := c.highestKnownEpoch()
	if !ok || c.isSeniorPeerMaster() || c.mustPostponeAssignment(highest) {
		return
	}
	cs := c.chooseCandidates()
	current := c.assignment.current
	issuedHere := current != nil && current.Epoch.Issuer == c.cfg.Incarnation && current.Epoch == highest
	if !c.actsAsMaster(cs, issuedHere) {
		return
	}
	if next := c.assignment.adoptedAt + 2*c.cfg.Interval; current != nil && !issuedHere && c.now < next {
		// Two rival masters must not answer each other at once.
		c.requestWake(next)
		return
	}
	if c.Frozen() && current != nil && !c.canEmptyDrainedDirector(cs) {
		cs = c.candidatesUnderFreeze()
		switch {
		case len(cs) == 0:
			// No director with a seat is left, so there is nothing to keep frozen.
			cs = c.chooseCandidates()
		case c.hasSameMembers(cs) && !c.hasStrandedBuckets(cs):
			c.resignIfDue(highest, cs)
			return
		}
	}
	c.expirePin(cs)
	c.keepUnforwardedIfIndispensable(cs)
	isUpToDate := issuedHere && c.isAssignmentUpToDate(cs)
	mustRebalance := c.isRebalanceDue(cs)
	switch {
	case isUpToDate && !mustRebalance && !c.hasStrandedBuckets(cs):
		c.resignIfDue(highest, cs)
	case c.hasContactToAssign():
		owners := c.chooseOwners(cs, issuedHere)
		c.master.passedOverDigest = digestPassedOver(cs)
		c.master.assignedGroups = c.master.groups
		c.issueAssignment(c.nextEpoch(highest, issuedHere), cs, owners)
	}
}

// mustPostponeAssignment reports whether an assignment would be useless now, or soon be undone.
func (c *Core) mustPostponeAssignment(highest Epoch) bool {
	switch {
	case !c.hasQuorum():
		// This node could not have any bucket opened.
		return true
	case highest == (Epoch{}) && c.awaitsPreferredDirector():
		return true
	}
	return c.awaitsOperatorChoices() || c.awaitsRejoiningHolder() || c.awaitsRecoveringHolder()
}

// actsAsMaster reports whether this node may issue an assignment for the candidates cs.
func (c *Core) actsAsMaster(cs []candidate, issuedHere bool) bool {
	if m := c.chooseMaster(cs); m != nil && m.Node == c.id {
		return true
	}
	// A master that does not hear all directors stays the master until another director has
	// made an assignment. A director of a release without FlagCut would never take over.
	isMostSenior := len(cs) > 0 && cs[0].Node == c.id
	return c.usesMajorityQuorum() && issuedHere && isMostSenior
}

// hasSameMembers reports whether cs are the directors of the current assignment.
func (c *Core) hasSameMembers(cs []candidate) bool {
	hasNewcomer := slices.ContainsFunc(cs, func(s candidate) bool { return !s.hasSeat() })
	return !hasNewcomer && len(cs) == len(c.assignment.current.Seats)
}

// isAssignmentUpToDate reports whether this master's own assignment still fits the candidates cs.
func (c *Core) isAssignmentUpToDate(cs []candidate) bool {
	switch {
	case c.assignment.current.Shape != c.cfg.Shape:
		// A director without FlagChange adopts only assignments of its own shape (rule R8).
		return false
	case !c.matchesCurrentAssignment(cs), !c.master.groups.Equal(c.master.assignedGroups):
		return false
	case c.cfg.Single:
		return !c.shouldChangeOwner(cs)
	}
	return c.master.passedOverDigest == digestPassedOver(cs)
}

// hasContactToAssign reports whether this master knows which buckets the other directors hold. Under
// quorum majority it is enough that the master has announced its cut, so that all know who leads.
func (c *Core) hasContactToAssign() bool {
	if c.hearsAllDirectors() {
		return true
	}
	return c.usesMajorityQuorum() && c.health.missesSomeDirectors.isOn
}

// nextEpoch returns the epoch after highest. A new master begins a new term.
func (c *Core) nextEpoch(highest Epoch, issuedHere bool) Epoch {
	if issuedHere {
		return Epoch{highest.Term, highest.Counter + 1, c.cfg.Incarnation}
	}
	return Epoch{highest.Term + 1, 1, c.cfg.Incarnation}
}

// highestKnownEpoch returns the highest epoch that this node has heard of. ok is false if this
// node must first fetch that assignment from a peer (rule M2).
func (c *Core) highestKnownEpoch() (highest Epoch, ok bool) {
	highest, _ = c.currentEpoch()
	for _, p := range c.peers {
		if !p.isHeardDirector() || p.heartbeat.Epoch.Compare(highest) <= 0 {
			continue
		}
		if !c.isDeafForWholeLease(p) && !c.isReplay(p) {
			return highest, false
		}
		// p cannot be asked for its assignment, so the next epoch just goes above it.
		highest = p.heartbeat.Epoch
	}
	return highest, true
}

// isSeniorPeerMaster reports whether a healthy, more senior director hears all others, so that
// this node is not the master (rule M1). That is the usual case, and this shortcut saves
// ranking all directors at every message. If it returns false, the ranking decides.
func (c *Core) isSeniorPeerMaster() bool {
	if c.assignment.current == nil || len(c.assignment.current.Seats) == 0 {
		return false
	}
	first := &c.assignment.current.Seats[0]
	p := c.peer(first.Node)
	if p == nil || p.incarnation != first.Inc || !c.isInContact(p) {
		return false
	}
	if p.hasFlag(FlagCut) || c.rankOf(p.heartbeat.State, p.heartbeat.Flags) != rankHealthy {
		return false
	}
	return cmp.Or(first.Since.Compare(c.assignment.seniority), cmp.Compare(p.heartbeat.Name, c.cfg.Node)) < 0
}

// matchesCurrentAssignment reports whether the candidates are exactly the seats of the current
// assignment.
func (c *Core) matchesCurrentAssignment(cs []candidate) bool {
	if len(cs) != len(c.assignment.current.Seats) {
		return false
	}
	for i := range cs {
		if cs[i].Seat != c.assignment.current.Seats[i] {
			return false
		}
	}
	return true
}

// currentOwners returns each bucket's owner by the current assignment. If another master
// issued the assignment, the actual holders take precedence, so that few buckets move after a
// split.
func (c *Core) currentOwners(issuedHere bool) []string {
	var prev []string
	if c.assignment.current != nil {
		names := make([]string, len(c.assignment.current.Seats))
		for i := range names {
			names[i] = c.assignment.current.Seats[i].Node.String()
		}
		for _, i := range c.assignment.current.Owner {
			prev = append(prev, names[i])
		}
	}
	if issuedHere || len(prev) == 0 {
		return prev
	}
	for _, p := range c.peers {
		if c.isLiveDirector(p) {
			name := p.id.String()
			for b := range p.heartbeat.Open.All() {
				prev[min(b, len(prev)-1)] = name
			}
		}
	}
	name := c.id.String()
	for b := range c.holder.Open().All() {
		prev[b] = name
	}
	return prev
}

// restoreWinnersOfSplit enters into owners the open buckets of the directors that return from a split,
// and win their conflicts with this node. Their side has served the clients.
func (c *Core) restoreWinnersOfSplit(owners []string, cs []candidate) {
	for _, s := range cs {
		p := c.peer(s.Node)
		if p == nil || len(owners) == 0 || c.compareOwners(p.id, c.id) <= 0 || s.hasSeat() {
			continue
		}
		for b := range p.heartbeat.Open.All() {
			owners[min(b, len(owners)-1)] = p.id.String()
		}
	}
}

// chooseOwners returns each bucket's next owner. It moves as few buckets as possible.
func (c *Core) chooseOwners(cs []candidate, issuedHere bool) []string {
	if c.cfg.Single {
		return slices.Repeat([]string{c.electOwner(cs, issuedHere).String()}, c.cfg.Buckets)
	}
	var members []partition.Member
	for _, s := range cs {
		if !s.isFallback && !s.isPassedOver(cs) {
			members = append(members, partition.Member{Name: s.Node.String(), Weight: int(s.Weight)})
		}
	}
	prev := c.currentOwners(issuedHere)
	c.restoreWinnersOfSplit(prev, cs)
	owners := c.master.groups.Assign(c.restoreFormerOwners(prev, cs), members, c.cfg.Buckets, c.findBucketsToMoveFirst())
	return c.redirectToDirectorsThatCanGain(owners, prev, cs)
}

// issueAssignment builds the assignment of epoch e, adopts it, and sends it to all nodes.
func (c *Core) issueAssignment(e Epoch, cs []candidate, owners []string) {
	a := &Assignment{Header: c.newHeader(), Epoch: e, Shape: c.cfg.Shape, Buckets: c.cfg.Buckets, Owner: make([]uint8, c.cfg.Buckets)}
	index := map[string]uint8{}
	for i, s := range cs {
		if !s.hasSeat() {
			s.Since = Epoch{Term: e.Term, Counter: e.Counter}
		}
		a.Seats = append(a.Seats, s.Seat)
		index[s.Node.String()] = uint8(i)
	}
	for b, owner := range owners {
		a.Owner[b] = index[owner]
	}
	a.Gone = c.lostSeats(c.assignment.current, a.Seats)
	a.Hash = a.contentHash()
	c.stats.AssignmentsMade++
	c.adoptAssignment(a)
	c.sendAssignment(0)
}
