package membership

import "time"

// The listening clock stands still while a tick is overdue. The peers' silence is
// measured by it (H8). So a slow machine takes longer to declare a peer dead, but does
// so in the end. If each late tick restarted the count, it might never.

// clockState tracks the ticks, for the listening clock.
type clockState struct {
	lastTick    time.Duration
	onTimeSince time.Duration // no tick was late since then
	asleep      time.Duration // how far the listening clock is behind
	drained     bool          // the sockets were drained before this event
}

// listened returns the listening clock's time.
func (c *Core) listened() time.Duration {
	now := c.now
	if c.late(now) {
		now = c.clock.lastTick + c.Interval()
	}
	return now - c.clock.asleep
}

// late reports whether a tick at time now comes so late that others may have
// waited for it.
func (c *Core) late(now time.Duration) bool {
	return now-c.clock.lastTick >= 2*c.Interval() && !c.hasBug(countStalledSilence)
}

// slept updates the listening clock at the start of a tick, and reports whether the
// tick is late.
func (c *Core) slept() (late bool) {
	gap := c.now - c.clock.lastTick
	if late = c.late(c.now); late {
		c.stats.LateTicks++
		c.clock.asleep += gap - c.Interval()
		c.clock.onTimeSince = c.now
	}
	c.clock.lastTick = c.now
	if late && c.hasBug(lateResets) {
		c.resetSilence()
		c.join.began = c.listened()
	}
	return late
}

// resetSilence restarts the count of every peer's silence. This node has not listened
// for longer than a lease, and may have missed anything.
func (c *Core) resetSilence() {
	c.clock.onTimeSince = c.now
	for _, p := range c.peers {
		p.listened.rx = c.listened()
	}
}
