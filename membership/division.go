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
	// StepAble means that the director also has the other directors' connections.
	StepAble
	// StepBoth means that the kernel uses both divisions.
	StepBoth
	// StepAsksNext means that the director asks to keep only the next division.
	StepAsksNext
	// StepAsksBack means that the director asks to keep only the current division.
	StepAsksBack
)

// A Change is the part of a heartbeat that describes a change of division. Heartbeat.Shape is
// the current division.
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
	next uint64
	step Step
	// stage is the stage that was last requested from the kernel.
	stage partition.Stage
	// stageRequestedAt is when stage was first requested.
	stageRequestedAt time.Duration
	// enterToken is the token of an unanswered Enter, or 0.
	enterToken uint64
	// barriersStarted is set once the barriers of this step were requested.
	barriersStarted bool
	// firstHeartbeat is the number of the first heartbeat of this step (R6).
	firstHeartbeat uint64
	// switchAt is when Config.Settle will have passed since the grant, or 0.
	switchAt time.Duration
	// repeatRequest is set if a refused request must be repeated at once.
	repeatRequest bool
}

// isUnderWay reports whether the kernel uses two divisions, if only for established flows.
func (d *divisionState) isUnderWay() bool { return d.stage != partition.Prepared }

// Prepared records that the kernel has loaded the division that this node's services require,
// besides the current one. The change begins once all directors have prepared the same
// division.
func (c *Core) Prepared(now time.Duration, shape uint64) {
	c.beginInput(now)
	if !c.division.isUnderWay() && shape != c.cfg.Shape {
		c.division = divisionState{next: shape, step: StepPrepared}
	}
	c.finishInput()
}

// Withdraw undoes Prepared, so that the caller may change the kernel's divisions. It returns
// false while a change is under way. Read Division afterwards: a change may just have ended.
func (c *Core) Withdraw(now time.Duration) bool {
	c.beginInput(now)
	idle := !c.division.isUnderWay()
	if idle {
		c.division = divisionState{}
	}
	c.finishInput()
	return idle
}

// Entered answers the Enter with that token, if it succeeded. An unanswered Enter is
// repeated at each tick.
func (c *Core) Entered(now time.Duration, token uint64) {
	c.beginInput(now)
	if d := &c.division; token != 0 && token == d.enterToken {
		if d.enterToken = 0; d.step == StepAble {
			c.takeStep(StepBoth)
		}
	}
	c.finishInput()
}

// A Division is the state of a Core's division.
type Division struct {
	// Shape is the current division.
	Shape uint64
	// Next is the prepared division, or 0.
	Next uint64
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
	d := Division{Shape: c.cfg.Shape, Next: c.division.next, UnderWay: c.division.isUnderWay(), Cut: !c.canCompleteChange()}
	if p := c.firstReleasePeer(); p != nil {
		d.Rigid = c.nameOf(p.id)
	}
	return d
}

// advanceDivision takes the steps of a change of division that are due.
func (c *Core) advanceDivision() {
	if c.cfg.Base == 0 {
		return
	}
	c.stayOutIfOtherDivision()
	d := &c.division
	switch {
	case d.step == StepSettled:
		c.finishChange()
	case c.state == Joining && c.isKnownClosed():
		c.changeWhileClosed()
	case d.isUnderWay():
		c.keepOneDivision()
	default:
		c.addNextDivision()
	}
}

func (c *Core) takeStep(to Step) {
	if d := &c.division; d.step != to {
		d.step, d.firstHeartbeat, d.switchAt, d.barriersStarted = to, c.lease.lastSent+1, 0, false
	}
}

// requestStage requests a stage from the kernel.
func (c *Core) requestStage(stage partition.Stage, why string) {
	d := &c.division
	c.handover.lastToken++
	d.stage, d.stageRequestedAt, d.enterToken = stage, c.now, c.handover.lastToken
	c.sendPendingEnter()
	c.addAction(Action{Kind: AnnounceHalfOpen})
	c.addEvent(Event{Kind: Divided, Is: stage.String(), Why: why})
}

func (c *Core) sendPendingEnter() {
	if d := &c.division; d.enterToken != 0 {
		c.addAction(Action{Kind: Enter, N: d.enterToken, Stage: d.stage})
	}
}

// addNextDivision adds the next division to the kernel once all directors are able (R1, R2).
func (c *Core) addNextDivision() {
	d := &c.division
	least, most, punctual := StepAble, StepSettled, true
	for _, p := range c.peers {
		if c.takesPartInChange(p) {
			step := c.stepOf(p)
			least, most, punctual = min(least, step), max(most, step), punctual && p.missedTicks < suspectAfterTicks
		}
	}
	// Once others use both divisions, they refuse some flows until this node follows.
	begun := d.step == StepAble && most >= StepBoth
	if least == StepSettled || c.firstReleasePeer() != nil || !begun && (c.Frozen() || !c.canCompleteChange()) {
		d.step, d.barriersStarted = StepPrepared, false
		return
	}
	if d.step == StepPrepared && c.awaitDivisionBarriers(false) {
		c.takeStep(StepAble)
	}
	if d.step == StepAble && least == StepAble && (punctual || begun) {
		c.requestStage(partition.Both, "")
		if c.hasBug(bugAnnouncesBothEarly) {
			c.takeStep(StepBoth)
		}
	}
}

// takesPartInChange reports whether p is a director that has one of this node's divisions, and
// so takes part in the change. A newcomer that has only the next division just waits.
func (c *Core) takesPartInChange(p *peer) bool {
	has := p.hb.shapes()
	return c.isLiveDirector(p) && (has.has(c.cfg.Shape) || p.mayAdmit() && has.intersects(c.shapes()))
}

// mayAdmit reports whether p has open buckets, or may claim some.
func (p *peer) mayAdmit() bool { return p.hb.State.isActive() || !p.hb.Open.Empty() }

// stepOf returns p's step towards this node's next division, and StepSettled if p is not
// on the way there.
func (c *Core) stepOf(p *peer) Step {
	if p.hb.Shape != c.cfg.Shape || p.hb.Change.Next != c.division.next || p.hb.Change.Step == StepAsksBack {
		return StepSettled
	}
	return p.hb.Change.Step
}

// firstReleasePeer returns a peer that knows only one division at a time, as the first release
// does, or nil (R8).
func (c *Core) firstReleasePeer() *peer {
	for _, p := range c.peers {
		if (p.heard || p.isForeign() && c.now-p.lastHeardAt < foreignTimeout) && !p.hasFlag(FlagChange) && !c.isReplay(p) {
			return p
		}
	}
	return nil
}

// canCompleteChange reports whether this node has a quorum, and is in contact with all
// directors that any peer lists. Otherwise a change could begin, but not end.
func (c *Core) canCompleteChange() bool {
	for _, p := range c.peers {
		if !p.heard || !p.hasFlag(FlagWitness) || c.isReplay(p) {
			continue
		}
		for _, e := range p.hb.Heard {
			if q := c.peer(e.Node); e.Node != c.id && !c.isVoteUnneeded(e) && (q == nil || !q.heard && !q.isForeign()) {
				return false
			}
		}
	}
	return c.hearsAll() && c.hasQuorum()
}

// awaitDivisionBarriers requests a barrier with each serving director, once in each step, and
// reports whether all barriers have ended (R7). back is as in Action.
func (c *Core) awaitDivisionBarriers(back bool) bool {
	d, all := &c.division, true
	if !d.barriersStarted {
		c.addAction(Action{Kind: AnnounceHalfOpen})
	}
	for _, p := range c.peers {
		switch {
		case !c.isLiveDirector(p) || p.hb.Open.Empty() || c.hasBug(bugDividesUnsynced):
			p.divisionBarrier = barrier{}
		case !d.barriersStarted:
			c.startBarrier(p, &p.divisionBarrier, partition.Set{}, back)
		case p.divisionBarrier.token != 0 && c.now-p.divisionBarrier.startedAt >= c.cfg.BarrierWait:
			c.reportBarrierTimeout(p)
			p.divisionBarrier = barrier{}
		}
		all = all && p.divisionBarrier.token == 0
	}
	d.barriersStarted = true
	return all
}

// The reasons for giving a change up.
const (
	reasonNotFollowed     = "another director did not follow"
	reasonStageNotEntered = "the kernel did not take the new division"
)

// keepOneDivision asks to keep one of the kernel's two divisions, and does so once that is granted
// (R4, R6).
func (c *Core) keepOneDivision() {
	d := &c.division
	// No heartbeat has announced both divisions yet, so going back needs no grant.
	if d.step == StepAble {
		if c.overduePeriods() > 0 {
			c.revertDivision(reasonStageNotEntered)
		}
		return
	}
	c.takeStep(c.chooseDivisionToKeep())
	switch {
	case c.hasBug(bugSwitchesWithoutGrant):
		c.switchDivision()
	case !c.maySwitch():
	case d.step == StepAsksNext:
		c.switchDivision()
	default:
		c.revertDivision(reasonNotFollowed)
	}
}

// overduePeriods counts the periods of 2 L_w for which the kernel has had both divisions. One
// period outlasts the promises to a director that died meanwhile.
func (c *Core) overduePeriods() int {
	return int((c.now - c.division.stageRequestedAt) / (2 * c.maxLeaseWait))
}

// chooseDivisionToKeep returns which division to ask for, or StepBoth to wait (R4).
func (c *Core) chooseDivisionToKeep() Step {
	peerLacksNext, goBack := false, false
	for _, p := range c.peers {
		if !c.takesPartInChange(p) || !p.mayAdmit() {
			continue
		}
		has := p.hb.shapes()
		if !has.has(c.cfg.Shape) {
			// p has switched already.
			return StepAsksNext
		}
		peerLacksNext = peerLacksNext || !has.has(c.division.next)
		goBack = goBack || c.stepOf(p) < StepAble
	}
	if late := c.overduePeriods(); late > 0 {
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
	c.cfg.Shape, c.division = c.division.next, divisionState{}
	c.requestStage(partition.Switched, "")
}

// revertDivision keeps only the current division.
func (c *Core) revertDivision(why string) {
	c.division = divisionState{}
	c.requestStage(partition.Reverted, why)
}

// finishChange ends the period in which established flows are also served by the division that
// was given up (R7).
func (c *Core) finishChange() {
	d := &c.division
	if !d.isUnderWay() || d.enterToken != 0 {
		return
	}
	if c.state == Joining || c.now-d.stageRequestedAt >= c.cfg.Linger && c.awaitDivisionBarriers(true) {
		*d = divisionState{}
	}
}

// changeWhileClosed changes the division of a director that admits nothing, and so needs no
// grant (R3). The director follows the directors that serve. If none serves, all must want the
// same division.
func (c *Core) changeWhileClosed() {
	d := &c.division
	anyServes, serversHaveNext, allWantNext := false, true, c.hasQuorum()
	for _, p := range c.peers {
		if !c.isLiveDirector(p) {
			continue
		}
		has := p.hb.shapes().has(d.next)
		if allWantNext = allWantNext && (has || p.hb.Change.Next == d.next); p.mayAdmit() {
			anyServes, serversHaveNext = true, serversHaveNext && has
		}
	}
	switch {
	case (anyServes && serversHaveNext || !anyServes && allWantNext) && c.firstReleasePeer() == nil:
		c.switchDivision()
	case d.isUnderWay():
		c.revertDivision(reasonNotFollowed)
	default:
		// No barriers are needed, because SetGate makes a joining node wait for the
		// connections.
		c.takeStep(StepAble)
		return
	}
	c.join.beganAt = c.listeningTime()
}

// hasOtherDivision reports whether p may admit packets, and has no division in common with
// this node.
func (c *Core) hasOtherDivision(p *peer) bool {
	return !p.hb.shapes().intersects(c.shapes()) && c.isLiveDirector(p) && p.mayAdmit()
}

// stayOutIfOtherDivision keeps a director without buckets in the state Joining while others
// serve by another division (R3). The voters would refuse the buckets that it was assigned.
func (c *Core) stayOutIfOtherDivision() {
	for _, p := range c.peers {
		switch {
		case !c.hasOtherDivision(p):
		case c.state == Joining:
			c.join.beganAt = c.listeningTime()
		case c.state.isActive() && c.mustYieldTo(p):
			c.fence(reasonOtherDivision)
		}
	}
}

// mustYieldTo reports whether p's other division prevails over this node's. It does not while
// any director still serves by this node's division: the holders resolve that conflict (R9).
func (c *Core) mustYieldTo(p *peer) bool {
	ally := func(q *peer) bool { return c.isLiveDirector(q) && !c.hasOtherDivision(q) && !q.hb.Open.Empty() }
	if !c.kernel.open.Empty() || slices.ContainsFunc(c.peers, ally) {
		return false
	}
	return p.hb.State.isActive() && !p.hasFlag(FlagPaused) && c.hasFreshEcho(p) && (!p.hb.Open.Empty() || !c.outranks(p))
}
