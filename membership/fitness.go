package membership

import "time"

// These delays are how long a node must be impaired, or sound again, before it announces the
// change.
const (
	minImpairedDelay = time.Second
	recoveryDelay    = 10 * time.Second
)

// healthState holds what decides this node's fitness.
type healthState struct {
	linkDown bool
	// lastPingAt is when a ping node last answered.
	lastPingAt time.Duration
	// pingReach is the number of ping nodes that answer.
	pingReach uint8
	// lastFrameAt is when a frame to the shared MAC last arrived.
	lastFrameAt time.Duration
	// missesFrames is set if other directors receive frames to the shared MAC, and this node
	// does not.
	missesFrames bool
	// degradeRequested is the argument of the last SetDegraded.
	degradeRequested bool
	// degraded follows degradeRequested, with Config.Hysteresis.
	degraded debouncer
	// impaired is on while this node reaches fewer ping nodes than another director.
	impaired debouncer
	// noQuorum is on while this node has no quorum.
	noQuorum debouncer
	// cut is on while this node lacks two-way contact with some director.
	cut debouncer
}

// A debouncer follows a condition, but only after each change has lasted for some time.
type debouncer struct {
	on bool
	// differsSince is since when the condition has differed from on.
	differsSince time.Duration
}

func (l *debouncer) update(now time.Duration, condition bool, onDelay, offDelay time.Duration) {
	delay := offDelay
	if condition {
		delay = onDelay
	}
	switch {
	case condition == l.on:
		l.differsSince = now
	case now-l.differsSince >= delay:
		l.on, l.differsSince = condition, now
	}
}

// updateFitness reevaluates this node's fitness, at each tick.
func (c *Core) updateFitness() {
	if c.cfg.Witness {
		return
	}
	c.health.degraded.update(c.now, c.health.degradeRequested, c.cfg.Hysteresis, c.cfg.Hysteresis)
	c.health.impaired.update(c.now, c.reachesFewerPingNodes(), c.impairedDelay(), recoveryDelay)
	// A director without a quorum can open nothing, and must not block others.
	c.health.noQuorum.update(c.now, c.state != Joining && !c.hasQuorum() && !c.hasBug(bugSeatWithoutQuorum), c.cfg.Lease/2, c.maxLeaseWait)
	// A death looks like a cut until all nodes have noticed it, so a cut is announced only
	// after that time. A lone director ends the announcement at once, as it need not wait for
	// anybody.
	cutDelay := LeaseWait(c.cfg.Lease)
	for _, p := range c.peers {
		cutDelay = max(cutDelay, LeaseWait(p.verifiedLease))
	}
	if c.hasBug(bugUsesOldLongLease) {
		cutDelay = c.maxLeaseWait
	}
	healDelay := cutDelay
	if c.countVerifiedPeers() == 0 {
		healDelay = 0
	}
	c.health.cut.update(c.now, c.join.firstSentAt != 0 && !c.hearsAll() && !c.hasBug(bugIgnoresCuts), cutDelay, healDelay)
	if c.health.missesFrames = c.areFramesLost(); c.health.missesFrames {
		if c.state.isActive() {
			c.stats.FramesLost++
			c.fence(reasonFramesLost)
		}
		c.join.beganAt = c.listeningTime()
	}
}

// impairedDelay returns how long another director must reach more ping nodes before this node
// counts as impaired. Each director pings every third of a lease, so they notice a failure at
// different times.
func (c *Core) impairedDelay() time.Duration {
	if c.hasBug(bugImpairedTooSoon) {
		return minImpairedDelay
	}
	return max(minImpairedDelay, c.cfg.Lease)
}

// reachesFewerPingNodes reports whether another director reaches more ping nodes.
func (c *Core) reachesFewerPingNodes() bool {
	for _, p := range c.peers {
		if p.isHeardDirector() && p.hb.State == Ready && c.hasFreshEcho(p) && p.hb.Reach > c.health.pingReach {
			return true
		}
	}
	return false
}

// areFramesLost reports whether this node receives no frames to the shared MAC while another
// director does. The clients' packets do not arrive here either then.
func (c *Core) areFramesLost() bool {
	if !c.cfg.Frames || c.now-max(c.health.lastFrameAt, c.clock.onTimeSince) <= c.maxLeaseWait {
		return false
	}
	for _, p := range c.peers {
		if p.isHeardDirector() && p.hasFlag(FlagFrames) && c.hasFreshEcho(p) {
			return true
		}
	}
	return false
}
