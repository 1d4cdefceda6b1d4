package membership

import "time"

// The listening clock stands still while a tick is overdue. It measures the peers' silence
// (H8). So a slow machine takes longer to declare a peer dead, but does so in the end. If each
// late tick restarted the count, the machine might never do so.

// clockState tracks the ticks, for the listening clock.
type clockState struct {
	lastTick time.Duration
	// onTimeSince is since when no tick has been late.
	onTimeSince time.Duration
	// lag is how far the listening clock is behind the monotonic clock.
	lag time.Duration
	// socketsDrained is set if the caller read all sockets before the current input.
	socketsDrained bool
}

// listeningTime returns the listening clock's time.
func (c *Core) listeningTime() time.Duration {
	now := c.now
	if c.isTickLate(now) {
		now = c.clock.lastTick + c.Interval()
	}
	return now - c.clock.lag
}

// isTickLate reports whether a tick at time now comes so late that others may have
// waited for it.
func (c *Core) isTickLate(now time.Duration) bool {
	return now-c.clock.lastTick >= 2*c.Interval() && !c.hasBug(bugCountsOwnStall)
}

// recordTick updates the listening clock at the start of a tick, and reports whether the tick
// is late.
func (c *Core) recordTick() (late bool) {
	gap := c.now - c.clock.lastTick
	if late = c.isTickLate(c.now); late {
		c.stats.LateTicks++
		c.clock.lag += gap - c.Interval()
		c.clock.onTimeSince = c.now
	}
	c.clock.lastTick = c.now
	if late && c.hasBug(bugLateTickResetsSilence) {
		c.resetSilence()
		c.join.beganAt = c.listeningTime()
	}
	return late
}

// resetSilence restarts the count of every peer's silence. This node has not listened
// for longer than a lease, and may have missed anything.
func (c *Core) resetSilence() {
	c.clock.onTimeSince = c.now
	for _, p := range c.peers {
		p.listening.heardAt = c.listeningTime()
	}
}

// countMissedTicks counts a tick for each heard peer. A heartbeat resets the count, and so does
// a late tick, as this node may then be at fault.
func (c *Core) countMissedTicks(late bool) {
	for _, p := range c.peers {
		if !p.heard {
			continue
		}
		if p.missedTicks++; late {
			p.missedTicks = 0
		}
	}
}

// expireSilentPeers marks the peers as unheard that have been silent for too long by the
// listening clock (H8).
func (c *Core) expireSilentPeers() {
	for _, p := range c.peers {
		if p.heard && c.silentFor(p) > c.silenceTimeout(p) {
			p.heard = false
		}
	}
}

// silentFor returns for how long p has not been heard while this node listened.
func (c *Core) silentFor(p *peer) time.Duration { return c.listeningTime() - p.listening.heardAt }

// silenceTimeout returns for how long p may be silent before it counts as dead.
func (c *Core) silenceTimeout(p *peer) time.Duration {
	if c.hasBug(bugShortPromises) {
		return 3 * c.cfg.Interval
	}
	if p.heard && c.isShortTimeoutSafe(p) {
		return LeaseWait(max(p.hb.Lease, c.adaptive.lease))
	}
	return LeaseWait(max(p.longestLease, c.cfg.Lease))
}

// wakeWhenPeerTimesOut asks for a Wake when a heard peer will have been silent for too long.
func (c *Core) wakeWhenPeerTimesOut() {
	for _, p := range c.peers {
		if at := c.now + c.silenceTimeout(p) - c.silentFor(p); p.heard && at > c.now {
			c.requestWake(at + time.Microsecond)
		}
	}
}
