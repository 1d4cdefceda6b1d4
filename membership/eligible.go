package membership

import "time"

// How long a node must be impaired, or sound again, before it announces that.
const (
	impairedRises = time.Second
	impairedFalls = 10 * time.Second
)

// healthState says how fit this node is for a share.
type healthState struct {
	linkDown bool
	pingAt   time.Duration // when a ping node last answered
	reach    uint8         // ping nodes that answer
	frameAt  time.Duration // when a frame to the shared MAC last came
	noFrames bool          // others hear such frames, and this node does not
	degrade  bool          // see SetDegraded
	degraded latch         // follows degrade
	impaired latch         // reaches fewer ping nodes than another director
	outvoted latch         // has no quorum
	cut      latch         // lacks two-way contact with some director
}

// A latch follows a condition that has lasted for some time.
type latch struct {
	on    bool
	since time.Duration // since when the condition has differed
}

func (l *latch) update(now time.Duration, want bool, rises, falls time.Duration) {
	after := falls
	if want {
		after = rises
	}
	switch {
	case want == l.on:
		l.since = now
	case now-l.since >= after:
		l.on, l.since = want, now
	}
}

// judgeSelf judges at each tick whether this node is fit for a share.
func (c *Core) judgeSelf() {
	if c.cfg.Witness {
		return
	}
	c.health.degraded.update(c.now, c.health.degrade, c.cfg.Hysteresis, c.cfg.Hysteresis)
	c.health.impaired.update(c.now, c.outreached(), c.impairedRises(), impairedFalls)
	// A director without a quorum can open nothing, and must not block others.
	c.health.outvoted.update(c.now, c.state != Joining && !c.hasQuorum() && !c.hasBug(keepsWithoutQuorum), c.cfg.Lease/2, c.maxLw)
	// A death looks like a cut until all have noticed it. A lone director need not wait
	// for anybody.
	noticed := Watch(c.cfg.Lease)
	for _, p := range c.peers {
		noticed = max(noticed, Watch(p.lease))
	}
	if c.hasBug(remembersOldLeases) {
		noticed = c.maxLw
	}
	heals := noticed
	if c.countHeard() == 0 {
		heals = 0
	}
	c.health.cut.update(c.now, c.join.spokeAt != 0 && !c.hearsAll() && !c.hasBug(anyTaker), noticed, heals)
	if c.health.noFrames = c.framesLost(); c.health.noFrames {
		if c.state.active() {
			c.stats.FramesLost++
			c.fence(whyFrames)
		}
		c.join.began = c.listened()
	}
}

// impairedRises returns how long another director must reach more ping nodes before
// that counts. Each pings every third of a lease, so they notice a failure at
// different times.
func (c *Core) impairedRises() time.Duration {
	if c.hasBug(judgesReachAtOnce) {
		return impairedRises
	}
	return max(impairedRises, c.cfg.Lease)
}

// outreached reports whether another director reaches more ping nodes.
func (c *Core) outreached() bool {
	for _, p := range c.peers {
		if p.director() && p.hb.State == Ready && c.mutual(p) && p.hb.Reach > c.health.reach {
			return true
		}
	}
	return false
}

// framesLost reports whether this node hears no frames to the shared MAC while
// another hears them: then the clients' packets do not come here either.
func (c *Core) framesLost() bool {
	if !c.cfg.Frames || c.now-max(c.health.frameAt, c.clock.onTimeSince) <= c.maxLw {
		return false
	}
	for _, p := range c.peers {
		if p.director() && p.has(FlagFrames) && c.mutual(p) {
			return true
		}
	}
	return false
}
