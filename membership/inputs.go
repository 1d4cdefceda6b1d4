package membership

import (
	"time"

	"saru/internal/claim"
	"saru/partition"
)

// This file has a Core's inputs other than messages and time: the kernel's table, the
// machine's health, and the operator's requests.

// operatorState holds the operator's requests.
type operatorState struct {
	drainRequested bool
	// freezeToggleCount counts the cluster's freezes and thaws. Planned moves are frozen while
	// it is odd.
	freezeToggleCount uint32
	pin               Pin
	leaveRequested    bool
	leaveRequestedAt  time.Duration
	// isLeaveHeld is the value of HoldLeave.
	isLeaveHeld bool
	// leaveHeartbeatsSent counts the heartbeats that have announced the leave.
	leaveHeartbeatsSent int
	// resourcesClaimedSince is the number of the first heartbeat with this node's current claim on
	// the resources, or 0 without a claim.
	resourcesClaimedSince uint64
}

// Applied answers the action Apply. open and established are the buckets that the caller then
// read back from the kernel's filter. known is false if that reading failed.
func (c *Core) Applied(now time.Duration, open, established partition.Set, known bool) {
	c.beginInput(now)
	if !c.holder.IsApplying() {
		return
	}
	if known {
		c.recordReadBack(&claim.Filter{Open: open, Established: established})
	} else {
		c.stats.ApplyFailures++
		c.holder.RecordFailedReadBack()
	}
	c.finishCloseAll()
	c.finishInput()
}

func (c *Core) recordReadBack(f *claim.Filter) {
	if *f != c.holder.Pending() {
		c.stats.ApplyFailures++
	}
	c.reportOpenedAndClosed(c.holder.ReadBack().Open, f.Open)
	if released := c.holder.Open().Minus(f.Open).Intersect(f.Established); !released.Empty() {
		c.addAction(Action{Kind: AnnounceHalfOpen})
	}
	c.holder.RecordReadBack(c.now, f)
}

// NoteTableReplaced records that another program changed the kernel's table, and that the
// caller has replaced it with a closed table.
func (c *Core) NoteTableReplaced(now time.Duration) {
	c.beginInput(now)
	if !c.holder.IsApplying() {
		c.reporting.closeReason = reasonTableReplaced
		c.reportOpenedAndClosed(c.holder.ReadBack().Open, partition.Set{})
		c.holder.RecordEmptyTable(now)
	}
	c.finishInput()
}

// BarrierDone records that connections are synchronised, as an action Barrier asked. token is
// that action's N.
func (c *Core) BarrierDone(now time.Duration, token uint64) {
	c.beginInput(now)
	for _, p := range c.peers {
		if token != 0 && p.takeoverBarrier.token == token {
			c.endTakeoverBarrier(p)
		}
		if token != 0 && p.lingerBarrier.token == token {
			c.endLingerBarrier(p)
		}
		if p.divisionBarrier.token == token {
			p.divisionBarrier = syncBarrier{}
		}
	}
	c.finishInput()
}

// SetGate tells a joining node whether it has the connections that it needs to serve. full
// means that it has all the cluster's connections. cold means that it may start without them
// if no other node serves.
func (c *Core) SetGate(now time.Duration, full, cold bool) {
	c.now = now
	switch {
	case full:
		c.join.connections = connectionsSynced
	case cold:
		c.join.connections = connectionsOptional
	default:
		c.join.connections = connectionsAwaited
	}
}

// PingOK records that a ping node answered, which shows that this node can send.
func (c *Core) PingOK(now time.Duration) {
	c.now = now
	c.health.lastPingReplyAt = now
}

// SetReach sets how many ping nodes answer. A director that reaches fewer than another
// is not eligible, as with Linux-HA's ipfail.
func (c *Core) SetReach(now time.Duration, nodes int) {
	c.now = now
	c.health.reachablePingNodes = uint8(min(nodes, 255))
}

// SetDegraded sets whether this node would serve worse than a healthy one.
func (c *Core) SetDegraded(now time.Duration, on bool) {
	c.now = now
	c.health.degradeRequested = on
	// A node that has never served has nothing to keep steady, and would join with a false alarm.
	if !on && c.join.becameReadyAt == 0 {
		c.health.degraded = debouncer{conditionChangedAt: now}
	}
}

// SetLacksConnections sets whether this node has stopped getting the other directors' connections.
// It then keeps its buckets, and gets further ones only if no other director can take them.
func (c *Core) SetLacksConnections(now time.Duration, on bool) {
	c.now = now
	c.health.lacksConnections = on
}

// SetWeight changes this node's weight.
func (c *Core) SetWeight(now time.Duration, w uint16) {
	c.now = now
	c.cfg.Weight = w
}

// Freeze stops or resumes all planned moves in the cluster.
func (c *Core) Freeze(now time.Duration, on bool) {
	c.beginInput(now)
	if c.Frozen() != on {
		c.operator.freezeToggleCount++
	}
	c.finishInput()
}

// Frozen reports whether planned moves are stopped.
func (c *Core) Frozen() bool { return c.operator.freezeToggleCount%2 == 1 }

// Drain gives the share away if on is set. Otherwise this node asks for buckets again.
func (c *Core) Drain(now time.Duration, on bool) {
	c.beginInput(now)
	c.operator.drainRequested = on
	switch {
	case on && c.state == Ready:
		c.changeState(Draining)
	case !on && c.state == Draining && !c.operator.leaveRequested:
		c.changeState(Ready)
	}
	c.finishInput()
}

// Fence closes everything and joins again, as after a lost carrier (rule H7).
func (c *Core) Fence(now time.Duration) {
	c.beginInput(now)
	reason := reasonFenceRequested
	if c.link.hearsNothing() {
		reason = reasonHearsNobody
	}
	c.fence(reason)
	c.finishInput()
}

// Suspended notes that this machine was suspended. Others may own its buckets by now, although
// the lease is still valid by the kernel's clock (rule H7).
func (c *Core) Suspended(now time.Duration) {
	c.beginInput(now)
	c.restartSilenceTimers()
	c.fence(reasonSuspended)
	c.finishInput()
}

// Leave gives the share away, closes everything, and then announces the leave.
func (c *Core) Leave(now time.Duration) {
	c.beginInput(now)
	if !c.operator.leaveRequested {
		c.operator.leaveRequested = true
		c.operator.leaveRequestedAt = now
	}
	if c.state == Ready {
		c.changeState(Draining)
	}
	c.finishInput()
}

// HoldLeave sets whether a Leave must not be announced yet. The share is given away and closed all the
// same, and the node goes on hearing who has which bucket.
func (c *Core) HoldLeave(on bool) { c.operator.isLeaveHeld = on }

// HasLeft reports whether a Leave is complete: everything is closed, and a few heartbeats have
// announced the leave.
func (c *Core) HasLeft() bool { return c.operator.leaveHeartbeatsSent >= leaveHeartbeatCount }

// maxLeaveRepeatInterval bounds the time between the heartbeats that announce a leave. Ticks may be
// seconds apart, and the daemon's stop waits for the last of these heartbeats.
const maxLeaveRepeatInterval = 50 * time.Millisecond

// leaveRepeatAt returns when a leave is announced again unless a tick does that first, or never.
func (c *Core) leaveRepeatAt() time.Duration {
	if c.operator.leaveHeartbeatsSent == 0 || c.HasLeft() || c.cfg.Interval <= maxLeaveRepeatInterval {
		return never
	}
	return c.newestSentHeartbeat().SentAt() + maxLeaveRepeatInterval
}

func (c *Core) isLeaveRepeatDue() bool { return c.now >= c.leaveRepeatAt() }

func (c *Core) wakeWhenLeaveRepeatIsDue() {
	if at := c.leaveRepeatAt(); at > c.now {
		c.requestWake(at)
	}
}

// SetLink sets whether the LAN has a carrier. Without one everything is closed until it returns
// (rule H7).
func (c *Core) SetLink(now time.Duration, up bool) {
	c.beginInput(now)
	if c.health.linkDown == !up {
		return
	}
	c.health.linkDown = !up
	if c.health.linkDown {
		c.fence(reasonLinkDown)
	}
	c.join.listeningBeganAt = c.listeningTime()
	c.finishInput()
}
