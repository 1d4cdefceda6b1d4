package membership

import (
	"slices"
	"time"
)

// Probation (H7). Under lan every director waits for the answers of all others. So a
// director sends heartbeats only after its ticks have been on time for a while, and
// steps aside after it was fenced. The probation doubles with each quick repeat. There
// is none while no other director serves.

const (
	// maxProbation bounds the probation.
	maxProbation = 30 * time.Second
	// forgivenAfter is how many times its probation a node must serve to reset it.
	forgivenAfter = 20
	// farewells is how many heartbeats announce that a node leaves or steps aside.
	farewells = 3
)

// probationState tracks a node that was too slow.
type probationState struct {
	length  time.Duration // how long its ticks must be on time, if longer than L_w
	readyAt time.Duration // when it last finished joining
	aside   int           // heartbeats with FlagAside still to send
}

// onProbation reports whether this node must still prove that it is fast enough.
func (c *Core) onProbation() bool {
	return c.served() && c.now-c.clock.onTimeSince < max(c.probation.length, c.maxLw) && !c.hasBug(noProof)
}

// extendProbation doubles the probation of a node that is fenced soon after it became
// ready.
func (c *Core) extendProbation() {
	switch {
	case !c.state.active():
	case c.now-c.probation.readyAt > forgivenAfter*max(c.probation.length, c.maxLw):
		c.probation.length = 0
	default:
		c.probation.length = min(2*max(c.probation.length, c.maxLw), maxProbation)
	}
}

// stepAside announces that peers need not wait for this node. Under majority they
// never wait, and may need its vote.
func (c *Core) stepAside() {
	if c.join.spokeAt != 0 && c.inTheWay() {
		c.probation.aside = farewells
	}
}

// inTheWay reports whether peers that heard this node would wait in vain for its answers.
func (c *Core) inTheWay() bool {
	return !c.majority() && !c.cfg.Witness && (c.onProbation() || c.isolated())
}

// isolated reports whether this node's interface is unusable, and no path brings it
// heartbeats. It may still be heard: a port of a bridge sends, but receives nothing.
func (c *Core) isolated() bool {
	return c.health.linkDown && !slices.ContainsFunc(c.peers, func(p *peer) bool { return c.now-p.lastRx < p.lease/3 })
}

// stepAsideIfIsolated runs at each tick.
func (c *Core) stepAsideIfIsolated() {
	if c.state == Joining && c.probation.aside == 0 && c.isolated() {
		c.stepAside()
	}
}

// countAside counts a heartbeat with FlagAside. After the last one this node is silent
// until speaks allows more.
func (c *Core) countAside() {
	if c.probation.aside > 0 {
		if c.probation.aside--; c.probation.aside == 0 {
			c.join.spokeAt = 0
		}
	}
}
