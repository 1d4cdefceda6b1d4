package membership

import (
	"slices"
	"time"
)

// loneSenderLeaseWaits is for how many lease waits the frames of an only peer must be missing before
// that counts against this node. That peer's link may lose a few frames in a row by chance.
const loneSenderLeaseWaits = 3

// healthState holds what decides this node's fitness.
type healthState struct {
	linkDown bool
	// lastPingReplyAt is when a ping node last answered.
	lastPingReplyAt time.Duration
	// reachablePingNodes is the number of ping nodes that answer.
	reachablePingNodes uint8
	// lastSharedMACFrameAt is when a frame to the shared MAC last arrived.
	lastSharedMACFrameAt time.Duration
	// missesSharedMACFrames is set if other directors receive frames to the shared MAC, and
	// this node does not.
	missesSharedMACFrames bool
	// degradeRequested is set while the caller reports, with SetDegraded, that this node
	// serves worse than a healthy one.
	degradeRequested bool
	// lacksConnections is the value of SetLacksConnections.
	lacksConnections bool
	// forwarding is the value of SetForwarding.
	forwarding Forwarding
	// degraded follows degradeRequested, with Config.Hysteresis.
	degraded debouncer
	trackers trackerState
	// fewerPingNodes is on while this node reaches fewer ping nodes than another director.
	fewerPingNodes debouncer
	// noQuorum is on while this node has no quorum.
	noQuorum debouncer
	// lackedQuorumAt is the last tick without a quorum.
	lackedQuorumAt time.Duration
	// missesSomeDirectors is on while this node lacks two-way contact with some director.
	missesSomeDirectors debouncer
}

// A debouncer follows a condition, but only after each change has lasted for some time.
type debouncer struct {
	isOn bool
	// conditionChangedAt is since when the condition has differed from isOn.
	conditionChangedAt time.Duration
}

func (d *debouncer) update(now time.Duration, condition bool, onDelay, offDelay time.Duration) {
	delay := offDelay
	if condition {
		delay = onDelay
	}
	switch {
	case condition == d.isOn:
		d.conditionChangedAt = now
	case now-d.conditionChangedAt >= delay:
		d.isOn = condition
		d.conditionChangedAt = now
	}
}

// updateFitness reevaluates this node's fitness, at each tick.
func (c *Core) updateFitness() {
	if c.cfg.Witness {
		return
	}
	c.health.degraded.update(c.now, c.health.degradeRequested, c.cfg.Hysteresis, c.cfg.Hysteresis)
	c.comparePingNodes()
	c.detectLossOfQuorum()
	c.detectCut()
	c.compareLANEvidence()
	c.health.missesSharedMACFrames = c.areSharedMACFramesLost()
	switch {
	case c.lanSplit.cutOff.isOn:
		c.stayClosed(reasonCutOffFromClients)
	case c.health.missesSharedMACFrames:
		c.stayClosed(reasonSharedMACFramesLost)
	}
}

// detectLossOfQuorum decides whether this node announces that it lacks a quorum. Such a director can
// open nothing, and must not block others. One whose buckets still wait for it is back at once, so that
// a loss that all directors shared does not rank it below the others.
func (c *Core) detectLossOfQuorum() {
	lacksQuorum := !c.hasQuorum()
	if lacksQuorum {
		c.health.lackedQuorumAt = c.now
	} else if c.usesMajorityQuorum() {
		for _, p := range c.peers {
			p.silenceWithQuorum += c.Interval()
		}
	}
	returnDelay := c.maxLeaseWait
	if !c.assignment.ownedBuckets.Empty() {
		returnDelay = 0
	}
	c.health.noQuorum.update(c.listeningTime(), lacksQuorum && c.state != Joining, c.cfg.Lease/2, returnDelay)
}

// detectCut decides whether this node announces that it lacks contact with some director (rule M5).
// A death looks like a cut until all nodes have noticed it, so a cut is announced only after that
// time. A lone director ends the announcement at once, as it need not wait for anybody. So does
// one that has stepped aside: its cut may have been a pause of the whole LAN.
func (c *Core) detectCut() {
	cutDelay := LeaseWait(c.cfg.Lease)
	for _, p := range c.peers {
		cutDelay = max(cutDelay, LeaseWait(p.longestVerifiedLease))
	}
	healDelay := cutDelay
	if c.countVerifiedPeers() == 0 || !c.sendsHeartbeats() {
		healDelay = 0
	}
	lacksContact := c.sendsHeartbeats() && !c.hearsAllDirectors()
	c.health.missesSomeDirectors.update(c.now, lacksContact, cutDelay, healDelay)
}

// stayClosed fences a node that the clients' packets do not reach, and keeps it from joining.
func (c *Core) stayClosed(reason string) {
	if c.state.isActive() {
		c.stats.FramesLost++
		c.fence(reason)
	}
	c.join.listeningBeganAt = c.listeningTime()
}

// isIneligible reports whether this node announces FlagIneligible.
func (c *Core) isIneligible() bool { return c.health.fewerPingNodes.isOn || c.health.noQuorum.isOn }

// loneSenderTimeout returns for how long the frames of an only peer must be missing. If the hosts
// have fallen silent at the same time, a long lease need not be waited out three times.
func (c *Core) loneSenderTimeout() time.Duration {
	timeout := loneSenderLeaseWaits * c.maxLeaseWait
	if c.hasLostClientsLAN() && c.link.lastHostMissAt > c.health.lastSharedMACFrameAt {
		return min(timeout, minPoorLinkSilence)
	}
	return timeout
}

// areSharedMACFramesLost reports whether this node receives no frames to the shared MAC while
// another director does. The clients' packets do not arrive here either then, unless the LAN is
// split and the clients are on this node's side.
func (c *Core) areSharedMACFramesLost() bool {
	missingFor := c.now - max(c.health.lastSharedMACFrameAt, c.clock.ticksOnTimeSince)
	if !c.cfg.Frames || missingFor <= c.maxLeaseWait {
		return false
	}
	if c.checksLink() && c.countVerifiedPeers() == 1 && missingFor <= c.loneSenderTimeout() {
		return false
	}
	return slices.ContainsFunc(c.peers, c.showsThatFramesShouldArrive)
}

// showsThatFramesShouldArrive reports whether p receives frames to the shared MAC, and nothing but a
// fault of this node explains why the frames of p are missing here.
func (c *Core) showsThatFramesShouldArrive(p *peer) bool {
	switch {
	case !p.isHeardDirector(), !c.hasFreshEcho(p), p.hasGivenWay():
		return false
	case c.state.isActive() && c.now-p.heardSince <= 3*c.cfg.Interval:
		// A peer that has just returned sent no frames before, and its first one may still be on its way.
		return false
	case p.areFramesMissing && c.hearsClientsSide():
		return false
	}
	return p.hasFlag(FlagFrames)
}

// receivesFrames reports whether this node announces FlagFrames.
func (c *Core) receivesFrames() bool {
	lastAt := c.health.lastSharedMACFrameAt
	hasRecentFrame := lastAt > c.startedAt && c.now-lastAt <= 3*c.longestInterval()
	return c.cfg.Frames && hasRecentFrame && !c.mayBeCutOff()
}
