package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// A division says which packets belong to which bucket, and a shape is its hash. New
// services may need another division. It changes while all buckets stay open (rules R):
//
//	         Prepared           all are prepared,       all are able:
//	                            barriers with all       Enter Both
//	Settled ─────────► Prepared ────────────────► Able ──────────────► Both
//	   ▲                                                                │ all have both, or
//	   │ linger, barriers back          granted, settle:                ▼ one cannot follow
//	   └─────────────────────── Enter Switched or Reverted ◄─── AsksNext or AsksBack
//
// A kernel with both divisions admits a new flow only if each puts it into an open bucket.
// So two directors with one division in common never accept the same flow. Safety rests on
// the voters, which keep that true (division_vote.go). This file only steers.

// A Step says how far a director is in a change of division.
type Step uint8

// The steps. From StepBoth on the kernel judges by both divisions.
const (
	StepSettled  Step = iota // has no next division
	StepPrepared             // the kernel knows the next division, but does not judge by it
	StepAble                 // and this director has the others' connections
	StepBoth
	StepAsksNext // asks to keep only the next division
	StepAsksBack // asks to keep only the current one
)

// A Change is a heartbeat's account of a change of division. Heartbeat.Shape is the
// current division.
type Change struct {
	Base uint64 // see Config.Base
	Next uint64 // the shape of the next division, or 0
	Step Step
}

// divisionState is this node's side of a change. Core.cfg has the current shape.
type divisionState struct {
	next      uint64
	step      Step
	stage     partition.Stage // as last requested from the kernel
	since     time.Duration   // when it was first requested
	entering  uint64          // the token of an unanswered Enter, or 0
	syncing   bool            // this step's barriers were requested
	askedFrom uint64          // the first heartbeat of this step (R6)
	switchAt  time.Duration   // when the grant has settled, or 0
	askAgain  bool            // a refused request is due again
}

// underWay reports whether the kernel uses two divisions, if only for established flows.
func (d *divisionState) underWay() bool { return d.stage != partition.Prepared }

// Prepared notes that the kernel knows the division that this node's services require
// besides the current one. The change begins once all directors have prepared the same.
func (c *Core) Prepared(now time.Duration, shape uint64) {
	c.begin(now)
	if !c.division.underWay() && shape != c.cfg.Shape {
		c.division = divisionState{next: shape, step: StepPrepared}
	}
	c.finish()
}

// Withdraw undoes Prepared, so that the caller may change the kernel's divisions. It returns
// false while a change is under way. Read Division afterwards: a change may just have ended.
func (c *Core) Withdraw(now time.Duration) bool {
	c.begin(now)
	idle := !c.division.underWay()
	if idle {
		c.division = divisionState{}
	}
	c.finish()
	return idle
}

// Entered answers the Enter with that token, if it succeeded. An unanswered Enter is
// repeated at each tick.
func (c *Core) Entered(now time.Duration, token uint64) {
	c.begin(now)
	if d := &c.division; token != 0 && token == d.entering {
		if d.entering = 0; d.step == StepAble {
			c.takeStep(StepBoth)
		}
	}
	c.finish()
}

// A Division is the state of a Core's division.
type Division struct {
	Shape    uint64 // current
	Next     uint64 // prepared, or 0
	UnderWay bool   // the kernel uses two divisions
	Rigid    string // a node that cannot change without closing the share, or ""
	Cut      bool   // a change would wait, since not all nodes hear each other
}

// Division returns the state of this node's division.
func (c *Core) Division() Division {
	d := Division{Shape: c.cfg.Shape, Next: c.division.next, UnderWay: c.division.underWay(), Cut: !c.reachesAll()}
	if p := c.rigid(); p != nil {
		d.Rigid = c.nameOf(p.id)
	}
	return d
}

// redivide takes the steps of a change that are due.
func (c *Core) redivide() {
	if c.cfg.Base == 0 {
		return
	}
	c.keepOut()
	d := &c.division
	switch {
	case d.step == StepSettled:
		c.endChange()
	case c.state == Joining && c.knownClosed():
		c.followClosed()
	case d.underWay():
		c.narrow()
	default:
		c.widen()
	}
}

func (c *Core) takeStep(to Step) {
	if d := &c.division; d.step != to {
		d.step, d.askedFrom, d.switchAt, d.syncing = to, c.lease.n+1, 0, false
	}
}

// enter requests a stage from the kernel.
func (c *Core) enter(stage partition.Stage, why string) {
	d := &c.division
	c.handover.token++
	d.stage, d.since, d.entering = stage, c.now, c.handover.token
	c.repeatEnter()
	c.do(Action{Kind: Give})
	c.note(Event{Kind: Divided, Is: stage.String(), Why: why})
}

func (c *Core) repeatEnter() {
	if d := &c.division; d.entering != 0 {
		c.do(Action{Kind: Enter, N: d.entering, Stage: d.stage})
	}
}

// widen adds the next division to the kernel once all directors are able (R1, R2).
func (c *Core) widen() {
	d := &c.division
	least, most, punctual := StepAble, StepSettled, true
	for _, p := range c.peers {
		if c.concerned(p) {
			step := c.stepOf(p)
			least, most, punctual = min(least, step), max(most, step), punctual && p.missed < suspectAfter
		}
	}
	begun := d.step == StepAble && most >= StepBoth // others refuse flows until this node follows
	if least == StepSettled || c.rigid() != nil || !begun && (c.Frozen() || !c.reachesAll()) {
		d.step, d.syncing = StepPrepared, false
		return
	}
	if d.step == StepPrepared && c.synced(false) {
		c.takeStep(StepAble)
	}
	if d.step == StepAble && least == StepAble && (punctual || begun) {
		c.enter(partition.Both, "")
		if c.hasBug(saysBothEarly) {
			c.takeStep(StepBoth)
		}
	}
}

// concerned reports whether p is a director that has one of this node's divisions, and so
// takes part in its change. A newcomer that has only the next one just waits.
func (c *Core) concerned(p *peer) bool {
	has := p.hb.shapes()
	return c.present(p) && (has.has(c.cfg.Shape) || p.mayAccept() && has.meets(c.shapes()))
}

// mayAccept reports whether p has open buckets, or may claim some.
func (p *peer) mayAccept() bool { return p.hb.State.active() || !p.hb.Open.Empty() }

// stepOf returns p's step towards this node's next division, and StepSettled if p is not
// on the way there.
func (c *Core) stepOf(p *peer) Step {
	if p.hb.Shape != c.cfg.Shape || p.hb.Change.Next != c.division.next || p.hb.Change.Step == StepAsksBack {
		return StepSettled
	}
	return p.hb.Change.Step
}

// rigid returns a peer that knows only one division at a time, or nil (R8).
func (c *Core) rigid() *peer {
	for _, p := range c.peers {
		if (p.heard || p.foreign() && c.now-p.lastRx < foreignFor) && !p.has(FlagChange) && !c.replayed(p) {
			return p
		}
	}
	return nil
}

// reachesAll reports whether this node has a quorum, and meets all directors that any peer
// lists. Otherwise a change could begin, but not end.
func (c *Core) reachesAll() bool {
	for _, p := range c.peers {
		if !p.heard || !p.has(FlagWitness) || c.replayed(p) {
			continue
		}
		for _, e := range p.hb.Heard {
			if q := c.peer(e.Node); e.Node != c.id && !c.needless(e) && (q == nil || !q.heard && !q.foreign()) {
				return false
			}
		}
	}
	return c.hearsAll() && c.hasQuorum()
}

// synced requests a barrier with each serving director once a step, and reports whether all
// have passed (R7). back is as in Action.
func (c *Core) synced(back bool) bool {
	d, all := &c.division, true
	if !d.syncing {
		c.do(Action{Kind: Give})
	}
	for _, p := range c.peers {
		switch {
		case !c.present(p) || p.hb.Open.Empty() || c.hasBug(dividesUnsynced):
			p.dividing = barrier{}
		case !d.syncing:
			c.wait(p, &p.dividing, partition.Set{}, back)
		case p.dividing.token != 0 && c.now-p.dividing.at >= c.cfg.BarrierWait:
			c.lateBarrier(p)
			p.dividing = barrier{}
		}
		all = all && p.dividing.token == 0
	}
	d.syncing = true
	return all
}

// Why a change was given up.
const (
	whyNotFollowed = "another director did not follow"
	whyNotEntered  = "the kernel did not take the new division"
)

// narrow asks to keep one of the kernel's two divisions, and does so once that is granted
// (R4, R6).
func (c *Core) narrow() {
	d := &c.division
	if d.step == StepAble { // no heartbeat has announced both, so no grant is needed
		if c.overdue() > 0 {
			c.revert(whyNotEntered)
		}
		return
	}
	c.takeStep(c.direction())
	switch {
	case c.hasBug(switchesUnasked):
		c.switchOver()
	case !c.maySwitch():
	case d.step == StepAsksNext:
		c.switchOver()
	default:
		c.revert(whyNotFollowed)
	}
}

// overdue counts the periods for which the kernel has had both divisions. One period
// outlasts the promises to a director that died meanwhile.
func (c *Core) overdue() int { return int((c.now - c.division.since) / (2 * c.maxLw)) }

// direction returns which division to ask for, or StepBoth to wait (R4).
func (c *Core) direction() Step {
	lacking, unwilling := false, false
	for _, p := range c.peers {
		if !c.concerned(p) || !p.mayAccept() {
			continue
		}
		has := p.hb.shapes()
		if !has.has(c.cfg.Shape) {
			return StepAsksNext // p has switched
		}
		lacking = lacking || !has.has(c.division.next)
		unwilling = unwilling || c.stepOf(p) < StepAble
	}
	if late := c.overdue(); late > 0 {
		// The voters know of a director that this node does not hear, or their votes are
		// split. Try both directions, at random.
		unwilling = lacking || c.cfg.Incarnation>>(late%64)&1 == 0
	}
	switch {
	case unwilling:
		return StepAsksBack
	case lacking:
		return StepBoth
	}
	return StepAsksNext
}

// switchOver keeps only the next division. Heartbeats say so at once: the kernel has that
// one whether or not the Enter succeeds.
func (c *Core) switchOver() {
	c.cfg.Shape, c.division = c.division.next, divisionState{}
	c.enter(partition.Switched, "")
}

// revert keeps only the current division.
func (c *Core) revert(why string) {
	c.division = divisionState{}
	c.enter(partition.Reverted, why)
}

// endChange ends the time in which established flows are also served by the division that
// was given up (R7).
func (c *Core) endChange() {
	d := &c.division
	if !d.underWay() || d.entering != 0 {
		return
	}
	if c.state == Joining || c.now-d.since >= c.cfg.Linger && c.synced(true) {
		*d = divisionState{}
	}
}

// followClosed changes the division of a director that accepts nothing, and so needs no
// grant (R3). It follows those that serve. If none does, all must want the same.
func (c *Core) followClosed() {
	d := &c.division
	served, taken, wanted := false, true, c.hasQuorum()
	for _, p := range c.peers {
		if !c.present(p) {
			continue
		}
		has := p.hb.shapes().has(d.next)
		if wanted = wanted && (has || p.hb.Change.Next == d.next); p.mayAccept() {
			served, taken = true, taken && has
		}
	}
	switch {
	case (served && taken || !served && wanted) && c.rigid() == nil:
		c.switchOver()
	case d.underWay():
		c.revert(whyNotFollowed)
	default:
		c.takeStep(StepAble) // the state gate stands in for the barriers
		return
	}
	c.join.began = c.listened()
}

// estranged reports whether p may accept by divisions that this node does not have.
func (c *Core) estranged(p *peer) bool {
	return !p.hb.shapes().meets(c.shapes()) && c.present(p) && p.mayAccept()
}

// keepOut keeps a director without buckets in the state Joining while others serve by another
// division (R3). The voters would refuse the buckets that it was assigned.
func (c *Core) keepOut() {
	for _, p := range c.peers {
		switch {
		case !c.estranged(p):
		case c.state == Joining:
			c.join.began = c.listened()
		case c.state.active() && c.yieldsTo(p):
			c.fence(whyEstranged)
		}
	}
}

// yieldsTo reports whether the division of an estranged peer prevails over this node's. It
// does not while any director still serves by this node's: the holders settle that (R9).
func (c *Core) yieldsTo(p *peer) bool {
	ally := func(q *peer) bool { return c.present(q) && !c.estranged(q) && !q.hb.Open.Empty() }
	if !c.kernel.open.Empty() || slices.ContainsFunc(c.peers, ally) {
		return false
	}
	return p.hb.State.active() && !p.has(FlagPaused) && c.mutual(p) && (!p.hb.Open.Empty() || !c.outranks(p))
}
