package membership

import (
	"slices"
	"time"
)

// This file implements probation (rule H7). Under quorum lan every director waits for the acks
// of all others. So a director sends heartbeats only after its ticks have been on time for a
// while, and steps aside after it was fenced. The probation doubles with each quick repeat.
// There is no probation while no other director serves.

const (
	// maxProbation bounds the probation.
	maxProbation = 30 * time.Second
	// backoffResetFactor says when a backoff starts from its shortest length again: after the
	// node has run well for this many times the backoff's current length. It applies to the
	// probation and to the suspension of a short lease.
	backoffResetFactor = 20
	// leaveHeartbeatCount is how many heartbeats announce that a node leaves or steps aside.
	leaveHeartbeatCount = 3
)

// probationState tracks a node that was too slow.
type probationState struct {
	// length is for how long the node's ticks must be on time before it takes part again. It
	// counts only if it is longer than the lease wait.
	length time.Duration
	// becameReadyAt is when the node last finished joining.
	becameReadyAt time.Duration
	// absenceHeartbeatsLeft is the number of heartbeats with FlagAside that are still to be sent.
	absenceHeartbeatsLeft int
}

// isOnProbation reports whether this node must still prove that it is fast enough.
func (c *Core) isOnProbation() bool {
	return c.anyPeerServes() && c.now-c.clock.ticksOnTimeSince < max(c.probation.length, c.maxLeaseWait)
}

// extendProbation doubles the probation of a node that is fenced soon after it became
// ready.
func (c *Core) extendProbation() {
	switch {
	case !c.state.isActive():
	case c.now-c.probation.becameReadyAt > backoffResetFactor*max(c.probation.length, c.maxLeaseWait):
		c.probation.length = 0
	default:
		c.probation.length = min(2*max(c.probation.length, c.maxLeaseWait), maxProbation)
	}
}

// announceTemporaryAbsence makes the next heartbeats tell the peers not to wait for this node's
// acks. Under quorum majority it does nothing: the peers never wait, and may need this node's
// vote.
func (c *Core) announceTemporaryAbsence() {
	if c.sendsHeartbeats() && c.wouldDelayPeers() {
		c.probation.absenceHeartbeatsLeft = leaveHeartbeatCount
	}
}

// wouldDelayPeers reports whether peers that heard this node would wait in vain for its acks.
func (c *Core) wouldDelayPeers() bool {
	if c.usesMajorityQuorum() || c.cfg.Witness {
		return false
	}
	return c.isOnProbation() || c.isIsolated()
}

// isIsolated reports whether this node's interface is unusable, and no path brings it
// heartbeats, or whether it is deaf (rule H10). The node may still be heard: an interface that was
// added to a bridge sends, but receives nothing.
func (c *Core) isIsolated() bool {
	if c.link.isDeaf() {
		return true
	}
	wasJustHeard := func(p *peer) bool { return c.now-p.lastHeardAt < p.longestVerifiedLease/3 }
	return c.health.linkDown && !slices.ContainsFunc(c.peers, wasJustHeard)
}

// announceAbsenceIfIsolated tells the peers not to wait for this node's acks, if it is joining
// and its interface is unusable. It runs at each tick.
func (c *Core) announceAbsenceIfIsolated() {
	if c.state == Joining && c.probation.absenceHeartbeatsLeft == 0 && c.isIsolated() {
		c.announceTemporaryAbsence()
	}
}

// countAbsenceHeartbeat counts a heartbeat with FlagAside. After the last one this node sends no
// heartbeats until tryStartHeartbeats allows them again.
func (c *Core) countAbsenceHeartbeat() {
	if c.probation.absenceHeartbeatsLeft > 0 {
		c.probation.absenceHeartbeatsLeft--
		if c.probation.absenceHeartbeatsLeft == 0 {
			c.join.firstHeartbeatSentAt = 0
		}
	}
}
