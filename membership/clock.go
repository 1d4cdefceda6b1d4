package membership

import "time"

// The listening clock stands still while a tick is overdue. It measures the peers' silence
// (rule H8). So a slow machine takes longer to declare a peer dead, but does so in the end. If
// each late tick restarted the count, the machine might never do so.

// clockState records when this node's ticks ran, to detect stalls and to keep the listening
// clock.
type clockState struct {
	lastTickAt time.Duration
	// ticksOnTimeSince is since when no tick has been late.
	ticksOnTimeSince time.Duration
	// totalStallTime is the total time by which ticks were late. The listening clock is that
	// far behind the monotonic clock.
	totalStallTime time.Duration
	// socketsDrained is set if the caller read all sockets before the current input.
	socketsDrained bool
}

// listeningTime returns the monotonic time minus this node's own stalls. A peer's silence is measured
// by this listening clock, so that a stall here does not make the peer look dead (rule H8).
func (c *Core) listeningTime() time.Duration {
	now := c.now
	if c.isTickLate(now) {
		now = c.clock.lastTickAt + c.Interval()
	}
	return now - c.clock.totalStallTime
}

// isTickLate reports whether a tick at time now comes so late that others may have
// waited for it.
func (c *Core) isTickLate(now time.Duration) bool {
	return now-c.clock.lastTickAt >= 2*c.Interval()
}

// recordTick updates the listening clock at the start of a tick, and reports whether the tick
// is late.
func (c *Core) recordTick() (late bool) {
	gap := c.now - c.clock.lastTickAt
	late = c.isTickLate(c.now)
	if late {
		c.stats.LateTicks++
		c.clock.totalStallTime += gap - c.Interval()
		c.clock.ticksOnTimeSince = c.now
	}
	c.clock.lastTickAt = c.now
	return late
}

// restartSilenceTimers treats every peer as if it had just been heard. It is called when this
// node has not listened for longer than a lease, and may have missed anything.
func (c *Core) restartSilenceTimers() {
	c.clock.ticksOnTimeSince = c.now
	for _, p := range c.peers {
		p.listeningTimes.lastHeardAt = c.listeningTime()
	}
}

// countMissedTicks adds one to each heard peer's count of ticks without a heartbeat. A
// heartbeat resets the count. So does a late tick, because this node may then be at fault.
func (c *Core) countMissedTicks(late bool) {
	for _, p := range c.peers {
		if !p.isHeard() {
			continue
		}
		p.missedTicks++
		if late {
			p.missedTicks = 0
		}
	}
}

// expireSilentPeers marks the peers as unheard that have been silent for too long by the
// listening clock (rule H8), unless this node's own link may be the cause (rule H10). A planned
// move makes no exception (rule S6).
func (c *Core) expireSilentPeers() {
	for _, p := range c.peers {
		if !p.isHeard() || c.silentFor(p) <= c.silenceTimeout(p) {
			continue
		}
		if c.mayBeOwnFault(p, 0) {
			c.detectSilentLink(p)
		} else {
			p.markUnheard()
		}
	}
}

// silentFor returns for how long p has not been heard while this node listened.
func (c *Core) silentFor(p *peer) time.Duration {
	return c.listeningTime() - p.listeningTimes.lastHeardAt
}

// wakeWhenPeerTimesOut asks for a Wake when a heard peer will have been silent for too long.
func (c *Core) wakeWhenPeerTimesOut() {
	for _, p := range c.peers {
		if at := c.now + c.silenceTimeout(p) - c.silentFor(p); p.isHeard() && at > c.now {
			c.requestWake(at + time.Microsecond)
		}
	}
}
