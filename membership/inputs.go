package membership

import (
	"time"

	"saru/partition"
)

// This file has a Core's inputs other than messages and time: the kernel's table, the
// machine's health, and the operator's requests.

// operatorState holds the operator's requests.
type operatorState struct {
	drain bool
	// freezeCount counts the cluster's freezes and thaws. Planned moves are frozen while it is
	// odd.
	freezeCount      uint32
	pin              Pin
	leaving          bool
	leaveRequestedAt time.Duration
	// farewellsSent counts the heartbeats that have announced the leave.
	farewellsSent int
}

// Applied answers an Apply with the sets that were read back. known is false if the
// read-back failed.
func (c *Core) Applied(now time.Duration, open, established partition.Set, known bool) {
	c.beginInput(now)
	if !c.kernel.applyPending {
		return
	}
	c.kernel.applyPending = false
	c.kernel.readBackFailed = !known
	if known {
		if open != c.kernel.pendingOpen || established != c.kernel.pendingEstablished {
			c.stats.ApplyFailures++
		}
		c.reportOpenedAndClosed(c.kernel.readBackOpen, open)
		c.kernel.readBackOpen = open
		if released := c.kernel.open.Minus(open).Intersect(established); !released.Empty() {
			c.addAction(Action{Kind: AnnounceHalfOpen})
		}
		c.setHeld(open, established)
		if c.kernel.toClose.Intersect(open) != c.kernel.toClose {
			c.lease.minConfirmable = c.lease.lastSent + 1
		}
		c.kernel.toClose = c.kernel.toClose.Intersect(open)
	} else {
		c.stats.ApplyFailures++
	}
	c.finishCloseAll()
	c.finishInput()
}

// NoteTableReplaced records that another program changed the kernel's table, and that the
// caller has replaced it with a closed table.
func (c *Core) NoteTableReplaced(now time.Duration) {
	c.beginInput(now)
	if !c.kernel.applyPending {
		c.report.closeReason = reasonTableReplaced
		c.reportOpenedAndClosed(c.kernel.readBackOpen, partition.Set{})
		c.kernel.readBackOpen = partition.Set{}
		c.setHeld(partition.Set{}, partition.Set{})
	}
	c.finishInput()
}

// BarrierDone answers the Barrier with that token.
func (c *Core) BarrierDone(now time.Duration, token uint64) {
	c.beginInput(now)
	for _, p := range c.peers {
		if token != 0 && p.takeBarrier.token == token {
			c.endTakeBarrier(p)
		}
		if token != 0 && p.lingerBarrier.token == token {
			c.endLingerBarrier(p)
		}
		if p.divisionBarrier.token == token {
			p.divisionBarrier = barrier{}
		}
	}
	c.finishInput()
}

// SetGate sets whether this node has the state that it needs to finish joining. full means
// that this node has the cluster's connections. cold means that it may serve without them if
// no other node serves.
func (c *Core) SetGate(now time.Duration, full, cold bool) {
	c.now, c.join.hasConnections, c.join.mayStartCold = now, full, cold
}

// PingOK records that a ping node answered, which shows that this node can send.
func (c *Core) PingOK(now time.Duration) { c.now, c.health.lastPingAt = now, now }

// SetReach sets how many ping nodes answer. A director that reaches fewer than another
// is not eligible, as with Linux-HA's ipfail.
func (c *Core) SetReach(now time.Duration, nodes int) {
	c.now, c.health.pingReach = now, uint8(min(nodes, 255))
}

// SetDegraded sets whether this node would serve worse than a healthy one.
func (c *Core) SetDegraded(now time.Duration, on bool) { c.now, c.health.degradeRequested = now, on }

// SetWeight changes this node's weight.
func (c *Core) SetWeight(now time.Duration, w uint16) { c.now, c.cfg.Weight = now, w }

// Freeze stops or resumes all planned moves in the cluster.
func (c *Core) Freeze(now time.Duration, on bool) {
	c.beginInput(now)
	if c.Frozen() != on {
		c.operator.freezeCount++
	}
	c.finishInput()
}

// Frozen reports whether planned moves are stopped.
func (c *Core) Frozen() bool { return c.operator.freezeCount%2 == 1 }

// Drain gives the share away if on is set. Otherwise this node asks for buckets again.
func (c *Core) Drain(now time.Duration, on bool) {
	c.beginInput(now)
	c.operator.drain = on
	switch {
	case on && c.state == Ready:
		c.changeState(Draining)
	case !on && c.state == Draining && !c.operator.leaving:
		c.changeState(Ready)
	}
	c.finishInput()
}

// Fence closes everything and joins again, as after a lost carrier (H7).
func (c *Core) Fence(now time.Duration) {
	c.beginInput(now)
	c.fence(reasonRequested)
	c.finishInput()
}

// Suspended notes that this machine was suspended. Others may own its buckets by now,
// although the lease is still valid by the kernel's clock (H7).
func (c *Core) Suspended(now time.Duration) {
	c.beginInput(now)
	c.resetSilence()
	c.fence(reasonSuspended)
	c.finishInput()
}

// Leave gives the share away, closes everything, and then announces the leave.
func (c *Core) Leave(now time.Duration) {
	c.beginInput(now)
	if !c.operator.leaving {
		c.operator.leaving, c.operator.leaveRequestedAt = true, now
	}
	if c.state == Ready {
		c.changeState(Draining)
	}
	c.finishInput()
}

// HasLeft reports whether a Leave is complete: everything is closed, and a few heartbeats have
// announced the leave.
func (c *Core) HasLeft() bool { return c.operator.farewellsSent >= farewellHeartbeats }

// SetLink sets whether the LAN has a carrier. Without one everything is closed until
// it returns (H7).
func (c *Core) SetLink(now time.Duration, up bool) {
	c.beginInput(now)
	if c.health.linkDown == !up {
		return
	}
	c.health.linkDown = !up
	if c.health.linkDown {
		c.fence(reasonLinkDown)
	}
	c.join.beganAt = c.listeningTime()
	c.finishInput()
}
