package membership

import (
	"time"

	"saru/partition"
)

// joinState holds the conditions for leaving the state Joining.
type joinState struct {
	// beganAt is when the wait for other nodes began, by the listening clock.
	beganAt time.Duration
	// firstSentAt is when this node began to send heartbeats. It is 0 while the node sends
	// none.
	firstSentAt time.Duration
	// hasConnections and mayStartCold are the arguments of the last SetGate.
	hasConnections bool
	mayStartCold   bool
	// cloneHeardAt is when another machine was last heard under this node's name.
	cloneHeardAt time.Duration
	// addressConflictAt is the time of the last NoteAddressConflict.
	addressConflictAt time.Duration
}

// changeState is the only function that changes this node's state.
//
//	          finishJoining            Drain, Leave
//	Joining ────────────────► Ready ────────────────► Draining
//	 ▲   │                      │   ◄────────────────    │
//	 │   │                      │      Drain(false)      │
//	 │   │ fence                ▼ fence                  │ fence
//	 │   └──────────────────► Fenced ◄───────────────────┘
//	 │      finishCloseAll      │
//	 └──────────────────────────┘
//
// A node whose table is known to be closed skips Fenced. Left and Degraded are never stored:
// composeHeartbeat and State derive them.
func (c *Core) changeState(to State) {
	from := c.state
	c.state = to
	switch {
	case to == Joining:
		c.join.beganAt = c.listeningTime()
		c.stepAside()
	case to == Ready && from == Joining:
		c.probation.readyAt = c.now
	}
}

// isActive reports whether a director in this state may claim buckets.
func (s State) isActive() bool { return s == Ready || s == Draining }

// finishJoining ends the state Joining once all conditions are met (H7, SetGate).
func (c *Core) finishJoining() {
	if c.state != Joining || c.operator.leaving || c.health.linkDown || c.kernel.closeAll || !c.isKnownClosed() {
		return
	}
	hasListened := c.listeningTime()-c.join.beganAt > c.maxLeaseWait
	hasAnnounced := c.join.firstSentAt != 0 && c.now-c.join.firstSentAt > 3*c.cfg.Interval
	if !hasListened || !hasAnnounced || c.areFramesLost() {
		return
	}
	if !c.cfg.Witness && (c.hasConflictingNode() || c.mustWaitForConnections()) {
		return
	}
	if c.isOnProbation() || !c.cfg.Witness && !c.hasQuorum() {
		return
	}
	c.changeState(Ready)
	if c.operator.drain {
		c.changeState(Draining)
	}
}

// mustWaitForConnections reports whether this node lacks the cluster's connections, and may
// not serve without them.
func (c *Core) mustWaitForConnections() bool {
	return !c.join.hasConnections && (!c.join.mayStartCold || c.anyPeerServes())
}

// fence closes everything and joins again (H7).
func (c *Core) fence(reason string) {
	c.stats.Fences++
	if reason == reasonLeaseLapsed && c.isPaused() {
		// The answers that never came count as a delay.
		c.recordDelay(c.now - c.lease.startedAt)
	}
	c.extendProbation()
	c.report.fenceReason, c.report.closeReason = reason, reason
	c.join.beganAt = c.listeningTime()
	c.lease.minConfirmable = c.lease.lastSent + 1
	c.handover.taking, c.handover.lingering = partition.Set{}, partition.Set{}
	if c.isKnownClosed() {
		c.changeState(Joining)
		return
	}
	c.changeState(Fenced)
	c.kernel.closeAll = true
}

// finishCloseAll clears closeAll once the kernel's table is known to be closed.
func (c *Core) finishCloseAll() {
	if !c.kernel.closeAll || !c.isKnownClosed() || c.operator.leaving {
		return
	}
	c.kernel.closeAll = false
	if c.state == Fenced {
		c.changeState(Joining)
	}
}
