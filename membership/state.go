package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// joinState holds the conditions for leaving the state Joining.
type joinState struct {
	// listeningBeganAt is when the wait for other nodes began, by the listening clock.
	listeningBeganAt time.Duration
	// firstHeartbeatSentAt is when this node began to send heartbeats. It is 0 while the node sends
	// none.
	firstHeartbeatSentAt time.Duration
	// absenceHeartbeatsLeft is the number of heartbeats with FlagAside that are still to be sent.
	absenceHeartbeatsLeft int
	// becameReadyAt is when the node last finished joining.
	becameReadyAt time.Duration
	// fencedAt is when the node last had to close all buckets.
	fencedAt time.Duration
	// mayResume is set while the node joins after it has lost its lease or its link, and the assignment
	// still gives it buckets. The other nodes may have had the same trouble.
	mayResume   bool
	connections connectionSync
	// cloneHeardAt is when another machine was last heard under this node's name.
	cloneHeardAt time.Duration
	// addressConflictAt is when a host that sends no heartbeats was last seen to serve a
	// virtual address.
	addressConflictAt time.Duration
}

// A connectionSync says whether a joining node has the cluster's connections. SetGate sets it.
type connectionSync uint8

const (
	connectionsAwaited connectionSync = iota
	// connectionsOptional means that the node may start without them while no other node serves.
	connectionsOptional
	connectionsSynced
)

func (c *Core) sendsHeartbeats() bool { return c.join.firstHeartbeatSentAt != 0 }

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
	c.updateFailback()
	switch {
	case to == Joining:
		c.join.listeningBeganAt = c.listeningTime()
		c.announceTemporaryAbsence()
	case to == Ready && from == Joining:
		c.join.becameReadyAt = c.now
		c.join.mayResume = false
	}
}

// isActive reports whether a director in this state may claim buckets.
func (s State) isActive() bool { return s == Ready || s == Draining }

// finishJoining ends the state Joining once all conditions are met (H7, SetGate).
func (c *Core) finishJoining() {
	if c.state != Joining {
		return
	}
	if c.join.mayResume && c.assignment.ownedBuckets.Empty() {
		c.join.mayResume = false
		c.announceTemporaryAbsence()
	}
	if !c.mayJoin() {
		return
	}
	c.changeState(Ready)
	if c.operator.drainRequested {
		c.changeState(Draining)
	}
}

func (c *Core) mayJoin() bool {
	hasListened := c.listeningTime()-c.join.listeningBeganAt > c.maxLeaseWait
	hasAnnounced := c.sendsHeartbeats() && c.now-c.join.firstHeartbeatSentAt > 3*c.cfg.Interval
	switch {
	case c.operator.leaveRequested, !c.Closed():
		return false
	case c.health.linkDown, c.link.isDeaf(), c.link.hasLostUplink:
		return false
	case !hasListened && !c.haveAllAnswered(), !hasAnnounced:
		// This node and the others may not know of each other yet.
		return false
	case c.areSharedMACFramesLost(), c.mustAwaitLANEvidence():
		// The clients' packets may not arrive here.
		return false
	case c.cfg.Witness:
		return !c.isOnProbation()
	case c.hasConflictingNode(), c.mustWaitForConnectionSync(), c.isOnProbation():
		return false
	}
	return c.hasQuorum()
}

// haveAllAnswered reports whether a node that may resume has heard from all other directors since it
// closed, and none has a newer assignment. It need not listen any longer then (rule H7). A director that
// has started meanwhile answers the first heartbeat that it gets, so one more tick is time enough.
func (c *Core) haveAllAnswered() bool {
	switch {
	case !c.join.mayResume, c.isAlone(), c.join.absenceHeartbeatsLeft > 0:
		return false
	case c.listeningTime()-c.join.listeningBeganAt < c.cfg.Interval:
		return false
	}
	own, _ := c.currentEpoch()
	return !slices.ContainsFunc(c.peers, func(p *peer) bool {
		isExpected := p.isHeardDirector() || c.assignment.current.findSeat(p.id, p.incarnation) != nil
		hasAnswered := c.hasFreshEcho(p) && p.echoedHeartbeatSentAt >= c.join.fencedAt && p.heartbeat.Epoch.Compare(own) <= 0
		return isExpected && !hasAnswered
	})
}

// mustWaitForConnectionSync reports whether this node lacks the cluster's connections, and may
// not serve without them.
func (c *Core) mustWaitForConnectionSync() bool {
	switch c.join.connections {
	case connectionsSynced:
		return false
	case connectionsOptional:
		return c.anyPeerServes()
	}
	return true
}

// fence closes all of this node's buckets, and makes it join the cluster again (rule H7).
func (c *Core) fence(reason string) {
	c.stats.Fences++
	if reason == reasonLeaseLapsed && c.hasShortLeaseExpired() {
		// The answers that never came count as a delay.
		c.recordDelay(c.now - c.holder.Lease().StartedAt)
	}
	mayConcernAll := true
	switch reason {
	case reasonStalled, reasonLeaseLapsed:
		c.noteMissedRenewal()
	case reasonSuspended:
		c.expectToResume()
	default:
		mayConcernAll = reason == reasonHearsNobody || reason == reasonLinkDown
		c.reporting.resumeExpectedUntil = 0
	}
	hadJoined := c.state.isActive() || c.join.mayResume
	c.join.mayResume = mayConcernAll && hadJoined && !c.assignment.ownedBuckets.Empty()
	c.join.fencedAt = c.now
	c.reporting.fenceReason = reason
	c.reporting.closeReason = reason
	c.join.listeningBeganAt = c.listeningTime()
	c.holder.VoidGrants()
	c.interruptEstablishedFlows(partition.FullSet(MaxBuckets))
	if c.holder.IsKnownClosed() {
		c.changeState(Joining)
		return
	}
	c.changeState(Fenced)
	c.holder.CloseAll()
}

// finishCloseAll lets a fenced node join again once the kernel's table is known to be closed.
func (c *Core) finishCloseAll() {
	if !c.operator.leaveRequested && c.holder.FinishCloseAll() && c.state == Fenced {
		c.changeState(Joining)
	}
}
