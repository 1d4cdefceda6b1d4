package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// A division maps packets to buckets, and a shape is its hash. New services may need another
// division. The division changes while all buckets stay open (rules R):
//
//	         Prepared           all are prepared,       all are able:
//	                            barriers with all       Enter Both
//	Settled ─────────► Prepared ────────────────► Able ──────────────► Both
//	   ▲                                                                │ all have both, or
//	   │ linger, barriers back          granted, settle:                ▼ one cannot follow
//	   └─────────────────────── Enter Switched or Reverted ◄─── AsksNext or AsksBack
//
// A kernel with both divisions admits a new flow only if each division puts it into an open
// bucket. So two directors with one division in common never admit the same flow. Safety rests
// on the voters, which keep a division in common (division_vote.go). This file only decides
// what to request.

// A Step is a director's progress in a change of division.
type Step uint8

// The steps, in order. From StepBoth on, the kernel admits packets by both divisions.
const (
	// StepSettled means that the director has no next division.
	StepSettled Step = iota
	// StepPrepared means that the kernel has loaded the next division, but does not use it.
	StepPrepared
	// StepAble means that the director has loaded the next division and has received the other
	// directors' connections, so it is able to use that division.
	StepAble
	// StepBoth means that the kernel uses both divisions.
	StepBoth
	// StepAsksNext means that the director asks to keep only the next division.
	StepAsksNext
	// StepAsksBack means that the director asks to keep only the current division.
	StepAsksBack
)

// A Change is the part of a heartbeat that describes the sender's progress towards a new
// division of packets into buckets. Heartbeat.Shape identifies the current division.
type Change struct {
	// Base is the sender's Config.Base.
	Base uint64
	// Next is the shape of the next division, or 0.
	Next uint64
	Step Step
}

// divisionState is this node's progress in a change of division. The current shape is
// Core.cfg.Shape.
type divisionState struct {
	nextShape shapeID
	step      Step
	// requestedStage is the stage that was last requested from the kernel.
	requestedStage partition.Stage
	// stageRequestedAt is when stage was first requested.
	stageRequestedAt time.Duration
	// pendingStageToken is the token of the action Enter that the caller has not answered yet,
	// or 0.
	pendingStageToken uint64
	// barriersStarted is set once the barriers of this step were requested.
	barriersStarted bool
	// firstHeartbeatOfStep is the number of the first heartbeat of this step (rule R6).
	firstHeartbeatOfStep uint64
	// maySwitchAt is when the kernel may drop one of its two divisions: Config.Settle after
	// the voters granted that. It is 0 without a grant.
	maySwitchAt time.Duration
}

// isChangeUnderWay reports whether the kernel uses two divisions, if only for established flows.
func (d *divisionState) isChangeUnderWay() bool { return d.requestedStage != partition.Prepared }

// Prepared records that the kernel has loaded a second division of packets into buckets, which
// this node's new services require. shape is its hash. The change to it begins once all
// directors have prepared the same division.
func (c *Core) Prepared(now time.Duration, shape uint64) { c.PreparedAddressless(now, shape, 0) }

// PreparedAddressless is Prepared for a director with Config.Addressless. addressless is the
// twin of shape.
func (c *Core) PreparedAddressless(now time.Duration, shape, addressless uint64) {
	c.beginInput(now)
	if next := (shapeID{shape, addressless}); !c.division.isChangeUnderWay() && !next.matches(c.currentShape()) {
		c.division = divisionState{nextShape: next, step: StepPrepared}
	}
	c.finishInput()
}

// Withdraw undoes Prepared, so that the caller may change the kernel's divisions. It returns
// false while a change is under way. Read Division afterwards: a change may just have ended.
func (c *Core) Withdraw(now time.Duration) bool {
	c.beginInput(now)
	idle := !c.division.isChangeUnderWay()
	if idle {
		c.division = divisionState{}
	}
	c.finishInput()
	return idle
}

// Entered records that the kernel's filter has moved to the stage that an action Enter asked
// for. token is that action's N. An unanswered Enter is repeated at each tick.
func (c *Core) Entered(now time.Duration, token uint64) {
	c.beginInput(now)
	if d := &c.division; token != 0 && token == d.pendingStageToken {
		d.pendingStageToken = 0
		if d.step == StepAble {
			c.setDivisionStep(StepBoth)
		}
	}
	c.finishInput()
}

// A Division describes how a Core divides packets into buckets now, and any pending change of
// that.
type Division struct {
	// Shape is the hash of the current division.
	Shape uint64
	// Next is the hash of the division that was passed to Prepared, or 0.
	Next uint64
	// AddresslessShape and AddresslessNext are the twins of Shape and Next: see Addressless.
	AddresslessShape, AddresslessNext uint64
	// UnderWay is set while the kernel uses two divisions.
	UnderWay bool
	// Rigid names a node that cannot change its division without closing the share, or is
	// empty.
	Rigid string
	// Cut is set if a change would have to wait because not all nodes hear each other.
	Cut bool
}

// Division returns the state of this node's division.
func (c *Core) Division() Division {
	d := Division{
		Shape:            c.cfg.Shape,
		Next:             c.division.nextShape.full,
		AddresslessShape: c.cfg.Addressless.Shape,
		AddresslessNext:  c.division.nextShape.addressless,
		UnderWay:         c.division.isChangeUnderWay(),
		Cut:              !c.canCompleteDivisionChange(),
	}
	if p := c.findPeerWithoutDivisionChange(); p != nil {
		d.Rigid = c.nameOf(p.id)
	}
	return d
}

// advanceDivisionChange takes the steps of a change of division that are due.
func (c *Core) advanceDivisionChange() {
	if c.cfg.Base == 0 {
		return
	}
	c.keepJoiningIfDivisionDiffers()
	d := &c.division
	switch {
	case d.step == StepSettled:
		c.finishDivisionChange()
	case c.state == Joining && c.holder.IsKnownClosed():
		c.changeDivisionWhileClosed()
	case d.isChangeUnderWay():
		c.keepOneDivision()
	default:
		c.activateNextDivision()
	}
}

func (c *Core) setDivisionStep(to Step) {
	if d := &c.division; d.step != to {
		d.step = to
		d.firstHeartbeatOfStep = c.holder.LastSeq() + 1
		d.maySwitchAt = 0
		d.barriersStarted = false
	}
}

// requestDivisionStage asks the caller to move the kernel's filter to the next stage of a change of
// division. why is the reason if the change is being given up.
func (c *Core) requestDivisionStage(stage partition.Stage, why string) {
	d := &c.division
	c.handover.lastActionToken++
	d.requestedStage = stage
	d.stageRequestedAt = c.now
	d.pendingStageToken = c.handover.lastActionToken
	c.sendPendingStageRequest()
	c.addAction(Action{Kind: AnnounceHalfOpen})
	c.addEvent(Event{Kind: Divided, Is: stage.String(), Why: why})
}

func (c *Core) sendPendingStageRequest() {
	if d := &c.division; d.pendingStageToken != 0 {
		c.addAction(Action{Kind: Enter, N: d.pendingStageToken, Stage: d.requestedStage})
	}
}

// activateNextDivision makes the kernel use the next division besides the current one, once all
// directors are able to (rule R2).
func (c *Core) activateNextDivision() {
	peers := c.surveyDivisionSteps()
	// Once others use both divisions, they refuse some flows until this node follows.
	mustFollow := c.division.step == StepAble && peers.most >= StepBoth
	c.updateAbility(peers.least, mustFollow)
	if c.division.step != StepAble || peers.least != StepAble {
		return
	}
	if mustFollow || !peers.isAnyLate {
		c.requestDivisionStage(partition.Both, "")
	}
}

// A divisionSurvey sums up the peers that take part in a change of division.
type divisionSurvey struct {
	// least is the step of the slowest peer, up to StepAble. most is the step of the fastest.
	least, most Step
	// isAnyLate is set if the heartbeats of some peer are missing.
	isAnyLate bool
}

func (c *Core) surveyDivisionSteps() divisionSurvey {
	s := divisionSurvey{least: StepAble, most: StepSettled}
	for _, p := range c.peers {
		if !c.takesPartInDivisionChange(p) {
			continue
		}
		step := c.divisionStepOf(p)
		s.least = min(s.least, step)
		s.most = max(s.most, step)
		if p.missedTicks >= suspectAfterMissedTicks {
			s.isAnyLate = true
		}
	}
	return s
}

// updateAbility moves this node between StepPrepared and StepAble. It is able while all directors
// have loaded the next division, and once it has their connections (rule R1).
func (c *Core) updateAbility(slowestPeer Step, mustFollow bool) {
	d := &c.division
	mayGoOn := mustFollow || (!c.Frozen() && c.canCompleteDivisionChange())
	switch {
	case slowestPeer == StepSettled, !mayGoOn, c.findPeerWithoutDivisionChange() != nil:
		d.step = StepPrepared
		d.barriersStarted = false
	case d.step == StepPrepared && c.advanceDivisionBarriers(false):
		c.setDivisionStep(StepAble)
	}
}

// takesPartInDivisionChange reports whether p is a director that has one of this node's
// divisions, and so takes part in the change. A newcomer that has only the next division just
// waits.
func (c *Core) takesPartInDivisionChange(p *peer) bool {
	shapes := p.heartbeat.activeShapes()
	switch {
	case !c.isLiveDirector(p):
		return false
	case shapes.has(c.currentShape()):
		return true
	}
	return p.mayAdmitPackets() && shapes.intersects(c.activeShapes())
}

// mayAdmitPackets reports whether p has open buckets, or may claim some.
func (p *peer) mayAdmitPackets() bool {
	return p.heartbeat.State.isActive() || !p.heartbeat.Open.Empty()
}

// divisionStepOf returns p's step towards this node's next division, and StepSettled if p is not
// on the way there.
func (c *Core) divisionStepOf(p *peer) Step {
	hb := &p.heartbeat
	isSameChange := hb.currentShape().matches(c.currentShape()) && hb.nextShape().matches(c.division.nextShape)
	if !isSameChange || hb.Change.Step == StepAsksBack {
		return StepSettled
	}
	return hb.Change.Step
}

// findPeerWithoutDivisionChange returns a peer that cannot use two divisions at once, because
// it runs release 0.1.0 or has no Config.Base. It returns nil if there is none (rule R8).
func (c *Core) findPeerWithoutDivisionChange() *peer {
	for _, p := range c.peers {
		isPresent := p.isHeard() || c.isRecentForeigner(p)
		if isPresent && !p.hasFlag(FlagChange) && !c.isReplay(p) {
			return p
		}
	}
	return nil
}

// canCompleteDivisionChange reports whether this node has a quorum, and is in contact with all
// directors that any peer lists. Otherwise a change could begin, but not end.
func (c *Core) canCompleteDivisionChange() bool {
	for _, p := range c.peers {
		if !p.isHeard() || !p.hasFlag(FlagWitness) || c.isReplay(p) {
			continue
		}
		for _, e := range p.heartbeat.Heard {
			q := c.peer(e.Node)
			isKnown := q != nil && (q.isHeard() || q.isForeign())
			if e.Node != c.id && !isKnown && !c.isVoteUnneeded(e) {
				return false
			}
		}
	}
	return c.hearsAllDirectors() && c.hasQuorum() && !c.hasAnyPoorLink()
}

// advanceDivisionBarriers has the connections synchronised with each serving director, once in
// each step of a change. It reports whether all these barriers have ended (rule R7). back gives
// the direction, like Action.Back.
func (c *Core) advanceDivisionBarriers(back bool) bool {
	d := &c.division
	if !d.barriersStarted {
		c.addAction(Action{Kind: AnnounceHalfOpen})
	}
	for _, p := range c.peers {
		switch {
		case !c.isLiveDirector(p) || p.heartbeat.Open.Empty():
			p.divisionBarrier = syncBarrier{}
		case !d.barriersStarted:
			c.startBarrier(p, &p.divisionBarrier, partition.Set{}, back)
		case p.divisionBarrier.token != 0 && c.now-p.divisionBarrier.startedAt >= c.cfg.BarrierWait:
			c.reportBarrierTimeout(p)
			p.divisionBarrier = syncBarrier{}
		}
	}
	d.barriersStarted = true
	return !slices.ContainsFunc(c.peers, func(p *peer) bool { return p.divisionBarrier.token != 0 })
}

// The reasons for giving a change up.
const (
	reasonPeerKeptOldDivision   = "another director did not follow"
	reasonKernelKeptOldDivision = "the kernel did not take the new division"
)

// keepOneDivision runs while the kernel uses two divisions. It asks the voters' consent to keep
// only one of them, and drops the other once they have consented (rules R4, R6).
func (c *Core) keepOneDivision() {
	d := &c.division
	// No heartbeat has announced both divisions yet, so going back needs no grant.
	if d.step == StepAble {
		if c.countDivisionTimeouts() > 0 {
			c.revertDivision(reasonKernelKeptOldDivision)
		}
		return
	}
	c.setDivisionStep(c.chooseDivisionToKeep())
	switch {
	case !c.maySwitchDivision():
		// The heartbeats go on asking.
	case d.step == StepAsksNext:
		c.switchDivision()
	default:
		c.revertDivision(reasonPeerKeptOldDivision)
	}
}

// countDivisionTimeouts returns how many timeouts of two lease waits have passed since the
// kernel was asked to use both divisions. One such timeout outlasts the promises to a director
// that died meanwhile.
func (c *Core) countDivisionTimeouts() int {
	return int((c.now - c.division.stageRequestedAt) / (2 * c.maxLeaseWait))
}

// chooseDivisionToKeep returns which division to ask for, or StepBoth to wait (rule R4).
func (c *Core) chooseDivisionToKeep() Step {
	peerLacksNext := false
	goBack := false
	for _, p := range c.peers {
		if !c.takesPartInDivisionChange(p) || !p.mayAdmitPackets() {
			continue
		}
		has := p.heartbeat.activeShapes()
		if !has.has(c.currentShape()) {
			// p has switched already.
			return StepAsksNext
		}
		if !has.has(c.division.nextShape) {
			peerLacksNext = true
		}
		if c.divisionStepOf(p) < StepAble {
			goBack = true
		}
	}
	if late := c.countDivisionTimeouts(); late > 0 {
		// The voters know of a director that this node does not hear, or their votes are
		// split. Try both directions, at random.
		goBack = peerLacksNext || c.cfg.Incarnation>>(late%64)&1 == 0
	}
	switch {
	case goBack:
		return StepAsksBack
	case peerLacksNext:
		return StepBoth
	}
	return StepAsksNext
}

// switchDivision keeps only the next division. Heartbeats announce that at once, because the
// kernel has the next division whether or not the Enter succeeds.
func (c *Core) switchDivision() {
	next := c.division.nextShape
	c.cfg.Shape = next.full
	c.cfg.Addressless.Shape = next.addressless
	c.division = divisionState{}
	c.requestDivisionStage(partition.Switched, "")
}

// revertDivision keeps only the current division.
func (c *Core) revertDivision(why string) {
	c.division = divisionState{}
	c.requestDivisionStage(partition.Reverted, why)
}

// finishDivisionChange ends a change of division. Until then the division that was dropped
// still admits established flows: for Config.Linger, and until the peers have this node's
// connections (rule R7).
func (c *Core) finishDivisionChange() {
	d := &c.division
	if !d.isChangeUnderWay() || d.pendingStageToken != 0 {
		return
	}
	switch {
	case c.state == Joining:
		// This node serves no established flows.
		*d = divisionState{}
	case c.now-d.stageRequestedAt >= c.cfg.Linger && c.advanceDivisionBarriers(true):
		*d = divisionState{}
	}
}

// changeDivisionWhileClosed changes the division of a director that admits nothing, and so
// needs no grant (rule R3).
func (c *Core) changeDivisionWhileClosed() {
	switch {
	case c.isNextDivisionAgreed() && c.findPeerWithoutDivisionChange() == nil:
		c.switchDivision()
	case c.division.isChangeUnderWay():
		c.revertDivision(reasonPeerKeptOldDivision)
	default:
		// No connections need to be synchronised here, because a joining node waits for them
		// anyway (SetGate).
		c.setDivisionStep(StepAble)
		return
	}
	c.join.listeningBeganAt = c.listeningTime()
}

// isNextDivisionAgreed reports whether all directors that serve have this node's next division. If
// none serves, all must want that division.
func (c *Core) isNextDivisionAgreed() bool {
	next := c.division.nextShape
	var serving, servingWithoutNext, unwilling int
	for _, p := range c.peers {
		if !c.isLiveDirector(p) {
			continue
		}
		hasNext := p.heartbeat.activeShapes().has(next)
		switch {
		case p.mayAdmitPackets():
			serving++
			if !hasNext {
				servingWithoutNext++
			}
		case !hasNext && !p.heartbeat.nextShape().matches(next):
			unwilling++
		}
	}
	if serving > 0 {
		return servingWithoutNext == 0
	}
	return unwilling == 0 && c.hasQuorum()
}

// hasOtherDivision reports whether p may admit packets, and has no division in common with
// this node.
func (c *Core) hasOtherDivision(p *peer) bool {
	return !p.heartbeat.activeShapes().intersects(c.activeShapes()) && c.isLiveDirector(p) && p.mayAdmitPackets()
}

// keepJoiningIfDivisionDiffers keeps a director without buckets in the state Joining while
// others serve by another division (rule R3). The voters would refuse the buckets that it was
// assigned.
func (c *Core) keepJoiningIfDivisionDiffers() {
	for _, p := range c.peers {
		switch {
		case !c.hasOtherDivision(p):
		case c.state == Joining:
			c.join.listeningBeganAt = c.listeningTime()
		case c.state.isActive() && c.mustYieldToDivisionOf(p):
			c.fence(reasonOtherDivision)
		}
	}
}

// mustYieldToDivisionOf reports whether p's other division prevails over this node's. It does
// not while any director still serves by this node's division: the holders resolve that
// conflict (rule R9).
func (c *Core) mustYieldToDivisionOf(p *peer) bool {
	ally := func(q *peer) bool { return c.isLiveDirector(q) && !c.hasOtherDivision(q) && !q.heartbeat.Open.Empty() }
	if c.holder.HasOpen() || slices.ContainsFunc(c.peers, ally) {
		return false
	}
	canServe := p.heartbeat.State.isActive() && !p.hasFlag(FlagPaused) && c.hasFreshEcho(p)
	return canServe && (!p.heartbeat.Open.Empty() || !c.outranks(p))
}
