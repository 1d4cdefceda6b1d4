package membership

import (
	"slices"
	"time"
)

// This file implements probation (H7). Under lan every director waits for the acks of all
// others. So a director sends heartbeats only after its ticks have been on time for a while,
// and steps aside after it was fenced. The probation doubles with each quick repeat. There is
// no probation while no other director serves.

const (
	// maxProbation bounds the probation.
	maxProbation = 30 * time.Second
	// backoffResetFactor resets a backoff: a probation starts from its shortest length again
	// after the node has served for this many times its length. The backoff of a short lease
	// does the same.
	backoffResetFactor = 20
	// farewellHeartbeats is how many heartbeats announce that a node leaves or steps aside.
	farewellHeartbeats = 3
)

// probationState tracks a node that was too slow.
type probationState struct {
	// length is for how long the node's ticks must be on time, if that is longer than L_w.
	length time.Duration
	// readyAt is when the node last finished joining.
	readyAt time.Duration
	// asideRemaining is the number of heartbeats with FlagAside that are still to be sent.
	asideRemaining int
}

// isOnProbation reports whether this node must still prove that it is fast enough.
func (c *Core) isOnProbation() bool {
	return c.anyPeerServes() && c.now-c.clock.onTimeSince < max(c.probation.length, c.maxLeaseWait) && !c.hasBug(bugSkipsProbation)
}

// extendProbation doubles the probation of a node that is fenced soon after it became
// ready.
func (c *Core) extendProbation() {
	switch {
	case !c.state.isActive():
	case c.now-c.probation.readyAt > backoffResetFactor*max(c.probation.length, c.maxLeaseWait):
		c.probation.length = 0
	default:
		c.probation.length = min(2*max(c.probation.length, c.maxLeaseWait), maxProbation)
	}
}

// stepAside announces that peers need not wait for this node. Under majority they
// never wait, and may need its vote.
func (c *Core) stepAside() {
	if c.join.firstSentAt != 0 && c.wouldDelayPeers() {
		c.probation.asideRemaining = farewellHeartbeats
	}
}

// wouldDelayPeers reports whether peers that heard this node would wait in vain for its acks.
func (c *Core) wouldDelayPeers() bool {
	return !c.usesMajority() && !c.cfg.Witness && (c.isOnProbation() || c.isIsolated())
}

// isIsolated reports whether this node's interface is unusable, and no path brings it
// heartbeats. The node may still be heard: an interface that was added to a bridge sends, but
// receives nothing.
func (c *Core) isIsolated() bool {
	return c.health.linkDown && !slices.ContainsFunc(c.peers, func(p *peer) bool { return c.now-p.lastHeardAt < p.verifiedLease/3 })
}

// stepAsideIfIsolated steps aside for a joining node whose interface is unusable. It runs at
// each tick.
func (c *Core) stepAsideIfIsolated() {
	if c.state == Joining && c.probation.asideRemaining == 0 && c.isIsolated() {
		c.stepAside()
	}
}

// countAsideHeartbeat counts a heartbeat with FlagAside. After the last one this node sends no
// heartbeats until startSending allows them again.
func (c *Core) countAsideHeartbeat() {
	if c.probation.asideRemaining > 0 {
		if c.probation.asideRemaining--; c.probation.asideRemaining == 0 {
			c.join.firstSentAt = 0
		}
	}
}
