package membership

import (
	"slices"
	"time"

	"saru/partition"
)

// With Config.Adaptive a punctual node asks for a short lease, and ticks faster (rules B).
// Its kernel then stops sooner, and its promises end sooner. All other times stay those of
// Config.Lease. So a short lease that runs out is only a pause:
//
//	         no answer in time             a peer has taken over,
//	running ──────────────────► paused ─────────────────────────────► fenced
//	   ▲                          │        or Config.Lease has passed
//	   └──────────────────────────┘
//	     the quorum grants again
//
// This file chooses the length. adaptive_lan.go has the quorum for a short lease under lan.

// Defaults for how long a delay rules out a short lease (B2).
const (
	// DefaultCalmAfter applies to a delay that paused the share at worst. The time doubles
	// with each quick repeat.
	DefaultCalmAfter = 5 * time.Second
	// DefaultTrustAfter applies to a delay that was longer than the short lease.
	DefaultTrustAfter = time.Hour
)

// ticksPerShortLease leaves room for one lost heartbeat: the kernel stops two thirds of a
// lease after the last answer.
const ticksPerShortLease = 4

// shortLeaseTenths are the short leases, in tenths of the long one. They are few, because
// nftables needs rules for each.
var shortLeaseTenths = [...]time.Duration{2, 3, 4, 6}

// ShortLeases returns the lengths that an adaptive lease has besides long, ascending.
func ShortLeases(long time.Duration) []time.Duration {
	all := make([]time.Duration, len(shortLeaseTenths))
	for i := range all {
		all[i] = shortLease(long, i)
	}
	return all
}

func shortLease(long time.Duration, i int) time.Duration { return long * shortLeaseTenths[i] / 10 }

// adaptiveState holds the length of the lease in force, and the backoffs that decide it.
type adaptiveState struct {
	// lease is the length for the next heartbeat.
	lease    time.Duration
	backoffs [len(shortLeaseTenths)]leaseBackoff
	// previousLease is a longer lease that the kernel may still have.
	previousLease time.Duration
	// previousEndsAt is when previousLease has surely ended.
	previousEndsAt time.Duration
	// lastShortAt is when the lease was last short.
	lastShortAt time.Duration
	link        linkEvidence
}

// A leaseBackoff rules out one short lease for a time.
type leaseBackoff struct{ until, length time.Duration }

func newAdaptiveState(cfg *Config, now time.Duration) adaptiveState {
	s := adaptiveState{lease: cfg.Lease, lastShortAt: longAgo}
	s.ruleOutShortLeases(now + cfg.CalmAfter)
	return s
}

func (s *adaptiveState) ruleOutShortLeases(until time.Duration) {
	for i := range s.backoffs {
		s.backoffs[i].until = until
	}
}

// KeepLongLease rules the short leases out, also for a Successor. It is for a node that any
// load could delay, however punctual it has been.
func (c *Core) KeepLongLease() { c.adaptive.ruleOutShortLeases(never) }

// Interval returns the time between ticks. With Config.Adaptive it may change at a Tick.
func (c *Core) Interval() time.Duration {
	if c.adaptive.lease == c.cfg.Lease {
		return c.cfg.Interval
	}
	return c.adaptive.lease / ticksPerShortLease
}

// armedFor returns for how long s can be confirmed.
func (c *Core) armedFor(s *sentHeartbeat) time.Duration {
	if s.lease == c.cfg.Lease {
		return c.cfg.Arm
	}
	return s.lease / 3
}

// recordDelay rules out the short leases for which a tick or a renewal was too late (B2).
// Delays just after a start do not count against the machine, which is then building tables
// and reading connections.
func (c *Core) recordDelay(by time.Duration) {
	for i := range c.adaptive.backoffs {
		b, lease := &c.adaptive.backoffs[i], shortLease(c.cfg.Lease, i)
		switch {
		case by <= lease/3:
			return
		case c.now-c.startedAt <= c.cfg.CalmAfter:
			b.until = max(b.until, c.now+c.cfg.CalmAfter)
			continue
		case by > lease:
			b.until = max(b.until, c.now+c.cfg.TrustAfter)
		case c.now-b.until > backoffResetFactor*b.length || b.length == 0:
			b.length = c.cfg.CalmAfter
		// The short lease came back too soon, so the backoff doubles.
		case c.now > b.until:
			b.length = min(2*b.length, c.cfg.TrustAfter)
		}
		b.until = max(b.until, c.now+b.length)
	}
}

// recordAckDelay records the delay of the newest ack of s, if a short lease depends on that
// ack.
func (c *Core) recordAckDelay(s *sentHeartbeat) {
	if len(s.acks) != max(1, c.majoritySize()-1) {
		return
	}
	c.recordDelay(c.now - s.sentAt)
	// A pause means that earlier heartbeats were lost.
	if c.isPaused() {
		c.recordDelay(c.now - c.lease.startedAt - c.lease.length/ticksPerShortLease)
	}
	if s.sentAt > c.adaptive.link.ackedSentAt {
		c.adaptive.link = linkEvidence{ackedSentAt: s.sentAt, lease: s.lease, pingedUntil: s.sentAt}
	}
}

// mayShortenLease reports whether the cluster is fit for a short lease. All its nodes must
// follow rules B and hear each other, and a third party must be able to distinguish a death
// from a split.
func (c *Core) mayShortenLease() bool {
	unfit := func(p *peer) bool {
		// A newcomer must hear the long lease first, so that it can pass it on (V3).
		newcomer := c.now-p.heardSince < c.cfg.Lease
		return p.heard && (newcomer || !p.hasFlag(FlagAdaptive) || p.hasFlag(FlagCut) || p.lastHeardAt-p.echoedSentAt > c.deafTimeout())
	}
	if !c.state.isActive() || c.health.cut.on || slices.ContainsFunc(c.peers, unfit) {
		return false
	}
	heard := c.countVerifiedPeers()
	return heard > 1 || heard == 1 && c.cfg.TrustPing && c.health.pingReach > 0
}

// chooseLeaseLength chooses the lease, at each tick (B2).
func (c *Core) chooseLeaseLength() {
	if !c.cfg.Adaptive {
		return
	}
	s, lease := &c.adaptive, c.cfg.Lease
	if i := slices.IndexFunc(s.backoffs[:], func(b leaseBackoff) bool { return b.until <= c.now }); i >= 0 && c.mayShortenLease() {
		lease = shortLease(lease, i)
	}
	if min(lease, s.lease) < c.cfg.Lease {
		s.lastShortAt = c.now
	}
	if lease < s.lease {
		// Count from now and not from the last tick, because a stall may have delayed the
		// arming.
		s.previousLease, s.previousEndsAt = c.announcedLease(), max(s.previousEndsAt, c.now+LeaseWait(s.lease))
	}
	if lease != s.lease {
		c.addEvent(Event{Kind: LeaseChanged, Was: s.lease.String(), Is: lease.String()})
		s.lease = lease
	}
}

// announcedLease returns the lease that a heartbeat announces now. It ends no earlier than any
// lease under which the kernel may still admit packets (B1).
func (c *Core) announcedLease() time.Duration {
	if c.now >= c.adaptive.previousEndsAt || c.hasBug(bugShortensAtOnce) {
		return c.adaptive.lease
	}
	return max(c.adaptive.lease, c.adaptive.previousLease)
}

// isPaused reports whether a short lease has run out, and the buckets are not closed yet.
func (c *Core) isPaused() bool {
	l := &c.lease
	return c.holdsBuckets() && l.lastConfirmed != 0 && l.length < c.cfg.Lease && l.startedAt+l.length > l.heldSince && c.now > l.startedAt+l.length
}

// wasReplacedInPause reports whether a peer has opened buckets of this node during a pause (B3).
func (c *Core) wasReplacedInPause() bool {
	return c.isPaused() && slices.ContainsFunc(c.peers, func(p *peer) bool {
		both := c.kernel.open.Intersect(p.hb.Open)
		return p.isHeardDirector() && p.lastHeardAt > c.lease.startedAt && c.isVerified(p) && !p.hasFlag(FlagPaused) && !both.Empty()
	})
}

// isReclaiming reports whether this node has no open bucket, and claims some. A long pause
// ends in that state (H4).
func (c *Core) isReclaiming() bool { return c.kernel.open.Empty() && !c.out.last.Want.Empty() }

// bucketsLostInPause returns the buckets that hb's sender took over during a pause, and that
// this node has promised to itself since. This node has lost them, and a refusal would close
// them at the sender too.
func (c *Core) bucketsLostInPause(hb *Heartbeat) (s partition.Set) {
	if !c.wasLeaseShort() || hb.Flags&FlagPaused != 0 || c.state.isActive() && !c.wasReplacedInPause() && !c.isReclaiming() {
		return s
	}
	for b := range hb.Open.All() {
		if c.voter.ledger[b].holder == c.id {
			s.Add(b)
		}
	}
	return s
}
