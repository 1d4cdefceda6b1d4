package membership

import "time"

// This file compares the ping nodes that the directors reach.

// These delays are how long a node must reach fewer ping nodes than others (be impaired), or
// as many again, before it announces the change.
const (
	minImpairedDelay      = time.Second
	impairedRecoveryDelay = 10 * time.Second
)

// comparePingNodes decides whether this director announces that it reaches fewer ping nodes.
func (c *Core) comparePingNodes() {
	c.health.fewerPingNodes.update(c.now, c.reachesFewerPingNodes(), c.impairedDelay(), impairedRecoveryDelay)
}

// impairedDelay returns how long another director must reach more ping nodes before this node
// counts as impaired. Each director pings every third of a lease, so they notice a failure at
// different times.
func (c *Core) impairedDelay() time.Duration {
	return max(minImpairedDelay, c.cfg.Lease)
}

// reachesFewerPingNodes reports whether another director reaches more ping nodes.
func (c *Core) reachesFewerPingNodes() bool {
	for _, p := range c.peers {
		isReady := p.isHeardDirector() && p.heartbeat.State == Ready && c.hasFreshEcho(p)
		if isReady && p.heartbeat.Reach > c.health.reachablePingNodes {
			return true
		}
	}
	return false
}
