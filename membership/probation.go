package membership

import "slices"

// This file implements probation (rule H7). Under quorum lan every director waits for the acks
// of all others. So a director sends heartbeats only after its ticks have been on time for a
// lease wait, and steps aside after it was fenced. There is no probation while no other director
// serves, or while its own buckets wait for it.

// leaveHeartbeatCount is how many heartbeats announce that a node leaves or steps aside.
const leaveHeartbeatCount = 3

// isOnProbation reports whether this node must still prove that it is fast enough.
func (c *Core) isOnProbation() bool {
	return c.anyPeerServes() && !c.join.mayResume && c.now-c.clock.ticksOnTimeSince < c.maxLeaseWait
}

// announceTemporaryAbsence makes the next heartbeats tell the peers not to wait for this node's
// acks. Under quorum majority it does nothing: the peers never wait, and may need this node's
// vote. All buckets must be closed, because the peers end their promises at once.
func (c *Core) announceTemporaryAbsence() {
	if c.sendsHeartbeats() && c.wouldDelayPeers() {
		c.join.absenceHeartbeatsLeft = leaveHeartbeatCount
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
	if c.link.isDeaf() || c.link.hasLostUplink {
		return true
	}
	wasJustHeard := func(p *peer) bool { return c.now-p.lastHeardAt < p.longestVerifiedLease/3 }
	return c.health.linkDown && !slices.ContainsFunc(c.peers, wasJustHeard)
}

// announceAbsenceIfIsolated tells the peers not to wait for this node's acks, if it is joining
// and its interface is unusable. It runs at each tick.
func (c *Core) announceAbsenceIfIsolated() {
	if c.state == Joining && c.join.absenceHeartbeatsLeft == 0 && c.isIsolated() {
		c.announceTemporaryAbsence()
	}
}

// countAbsenceHeartbeat counts a heartbeat with FlagAside. After the last one this node sends no
// heartbeats until tryStartHeartbeats allows them again.
func (c *Core) countAbsenceHeartbeat() {
	if c.join.absenceHeartbeatsLeft > 0 {
		c.join.absenceHeartbeatsLeft--
		if c.join.absenceHeartbeatsLeft == 0 {
			c.join.firstHeartbeatSentAt = 0
		}
	}
}
