package membership

import (
	"slices"
	"time"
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
// This file chooses the length. adaptive_lan.go has the quorum for a short lease under quorum
// lan.

// backoffResetFactor says when a suspension of a short lease starts from its shortest length again:
// after the node has run well for this many times the current length.
const backoffResetFactor = 20

// Defaults for how long a delay rules out a short lease (rule B2).
const (
	// DefaultCalmAfter is for how long a short lease is not used after a small delay, which at
	// worst interrupted the service briefly. The time doubles if such delays recur quickly.
	DefaultCalmAfter = 5 * time.Second
	// DefaultTrustAfter is for how long a short lease is not used after a delay that was
	// longer than that lease.
	DefaultTrustAfter = time.Hour
)

// ticksPerShortLease is the number of heartbeats within one short lease. It leaves room for
// one lost heartbeat: the kernel stops admitting packets two thirds of a lease after the last
// answer.
const ticksPerShortLease = 4

// shortLeaseTenths are the short leases, in tenths of the long one. They are few, because
// nftables needs rules for each.
var shortLeaseTenths = [...]time.Duration{2, 3, 4, 6}

// ShortLeases returns the shorter lengths that Config.Adaptive allows if the configured lease
// is long, in ascending order.
func ShortLeases(long time.Duration) []time.Duration {
	all := make([]time.Duration, len(shortLeaseTenths))
	for i := range all {
		all[i] = shortLease(long, i)
	}
	return all
}

func shortLease(long time.Duration, i int) time.Duration { return long * shortLeaseTenths[i] / 10 }

// adaptiveLeaseState holds the current length of the lease, and for each short lease until
// when it must not be used.
type adaptiveLeaseState struct {
	// currentLease is the length for the next heartbeat.
	currentLease       time.Duration
	shortLeaseBackoffs [len(shortLeaseTenths)]leaseBackoff
	// previousLease is a longer lease that the kernel may still have.
	previousLease time.Duration
	// previousLeaseEndsAt is when previousLease has surely ended.
	previousLeaseEndsAt time.Duration
	// lastShortLeaseAt is when the lease was last short.
	lastShortLeaseAt time.Duration
	linkEvidence     linkEvidence
}

// A leaseBackoff keeps one short lease from being used for some time, after this node was too
// late for it.
type leaseBackoff struct{ suspendedUntil, duration time.Duration }

func newAdaptiveLeaseState(cfg *Config, now time.Duration) adaptiveLeaseState {
	s := adaptiveLeaseState{currentLease: cfg.Lease, lastShortLeaseAt: longAgo}
	s.ruleOutShortLeases(now + cfg.CalmAfter)
	return s
}

func (s *adaptiveLeaseState) ruleOutShortLeases(until time.Duration) {
	for i := range s.shortLeaseBackoffs {
		s.shortLeaseBackoffs[i].suspendedUntil = until
	}
}

// KeepLongLease makes this Core and its Successor always use the full Config.Lease. It is for
// a node that any load could delay, even if it has been on time so far.
func (c *Core) KeepLongLease() { c.adaptiveLease.ruleOutShortLeases(never) }

// Interval returns the time between ticks. With Config.Adaptive it may change at a Tick.
func (c *Core) Interval() time.Duration {
	if c.adaptiveLease.currentLease == c.cfg.Lease {
		return c.cfg.Interval
	}
	return c.adaptiveLease.currentLease / ticksPerShortLease
}

// confirmWindow returns for how long after its sending the next heartbeat can renew the lease.
func (c *Core) confirmWindow() time.Duration {
	if c.adaptiveLease.currentLease == c.cfg.Lease {
		return c.cfg.Arm
	}
	return c.adaptiveLease.currentLease / 3
}

// recordDelay records that a tick or an ack was late by the given time, and suspends the use of
// each short lease for which that is too late (rule B2). Delays just after a start suspend them
// only briefly, because the daemon is then building tables and reading connections.
func (c *Core) recordDelay(by time.Duration) {
	for i := range c.adaptiveLease.shortLeaseBackoffs {
		b := &c.adaptiveLease.shortLeaseBackoffs[i]
		lease := shortLease(c.cfg.Lease, i)
		switch {
		case by <= lease/3:
			return
		case c.now-c.startedAt <= c.cfg.CalmAfter:
			b.suspendedUntil = max(b.suspendedUntil, c.now+c.cfg.CalmAfter)
			continue
		case by > lease:
			b.suspendedUntil = max(b.suspendedUntil, c.now+c.cfg.TrustAfter)
		case c.now-b.suspendedUntil > backoffResetFactor*b.duration || b.duration == 0:
			b.duration = c.cfg.CalmAfter
		// The short lease came back too soon, so the backoff doubles.
		case c.now > b.suspendedUntil:
			b.duration = min(2*b.duration, c.cfg.TrustAfter)
		}
		b.suspendedUntil = max(b.suspendedUntil, c.now+b.duration)
	}
}

// recordAckDelay records the delay of the newest ack of s, if a short lease depends on that
// ack.
func (c *Core) recordAckDelay(s *sentHeartbeat) {
	if len(s.Acks()) != max(1, c.majoritySize()-1) {
		return
	}
	c.recordDelay(c.now - s.SentAt())
	// A pause means that earlier heartbeats were lost.
	if c.hasShortLeaseExpired() {
		c.recordDelay(c.now - c.holder.Lease().StartedAt - c.holder.Lease().Length/ticksPerShortLease)
	}
	if s.SentAt() > c.adaptiveLease.linkEvidence.lastAckedHeartbeatSentAt {
		c.adaptiveLease.linkEvidence = linkEvidence{
			lastAckedHeartbeatSentAt: s.SentAt(),
			lastAckedLease:           s.Lease(),
			pingsAnsweredUntil:       s.SentAt(),
		}
	}
}

// mayShortenLease reports whether the cluster can use a short lease. All its nodes must
// support short leases and hear each other. There must also be a third node or a ping node, to
// distinguish a peer's death from a network split.
func (c *Core) mayShortenLease() bool {
	if !c.state.isActive() || c.health.missesSomeDirectors.isOn || slices.ContainsFunc(c.peers, c.needsLongLease) {
		return false
	}
	switch c.countVerifiedPeers() {
	case 0:
		return false
	case 1:
		return c.cfg.TrustPing && c.health.reachablePingNodes > 0
	}
	return true
}

// needsLongLease reports whether this node must keep its long lease for the sake of p.
func (c *Core) needsLongLease(p *peer) bool {
	switch {
	case !p.isHeard():
		return false
	case c.now-p.heardSince < c.cfg.Lease:
		// A newcomer must hear the long lease first, so that it can pass it on (rule V3).
		return true
	case p.hasFlag(FlagCut), p.lastHeardAt-p.echoedHeartbeatSentAt > c.deafTimeout():
		return true
	}
	return !p.hasFlag(FlagAdaptive)
}

// chooseLeaseLength chooses the lease, at each tick (rule B2).
func (c *Core) chooseLeaseLength() {
	if !c.cfg.Adaptive {
		return
	}
	s := &c.adaptiveLease
	lease := c.cfg.Lease
	shortest := slices.IndexFunc(s.shortLeaseBackoffs[:], func(b leaseBackoff) bool { return b.suspendedUntil <= c.now })
	if shortest >= 0 && c.mayShortenLease() {
		lease = shortLease(lease, shortest)
	}
	if min(lease, s.currentLease) < c.cfg.Lease {
		s.lastShortLeaseAt = c.now
	}
	if lease < s.currentLease {
		// Count from now and not from the last tick, because a stall may have delayed the
		// arming.
		s.previousLease = c.announcedLease()
		s.previousLeaseEndsAt = max(s.previousLeaseEndsAt, c.now+LeaseWait(s.currentLease))
	}
	if lease != s.currentLease {
		c.addEvent(Event{Kind: LeaseChanged, Was: s.currentLease.String(), Is: lease.String()})
		s.currentLease = lease
	}
}

// announcedLease returns the lease that a heartbeat announces now. It ends no earlier than any
// lease under which the kernel may still admit packets (rule B1).
func (c *Core) announcedLease() time.Duration {
	if c.now >= c.adaptiveLease.previousLeaseEndsAt {
		return c.adaptiveLease.currentLease
	}
	return max(c.adaptiveLease.currentLease, c.adaptiveLease.previousLease)
}

// hasShortLeaseExpired reports whether this node is paused (rule B3): its short lease has run out,
// so that the kernel admits nothing, but it has not given up its buckets yet.
func (c *Core) hasShortLeaseExpired() bool {
	l := c.holder.Lease()
	if l.Seq == 0 || l.Length >= c.cfg.Lease || !c.holder.HoldsBuckets() {
		return false
	}
	endsAt := l.StartedAt + l.Length
	return c.holder.HeldSince() < endsAt && endsAt < c.now
}

// wasReplacedAfterShortLease reports whether this node's short lease has run out, and a peer
// has since opened some of its buckets (rule B3).
func (c *Core) wasReplacedAfterShortLease() bool {
	return c.hasShortLeaseExpired() && slices.ContainsFunc(c.peers, func(p *peer) bool {
		if !p.isHeardDirector() || !c.isVerifiedAlive(p) || p.hasFlag(FlagPaused) {
			return false
		}
		both := c.holder.Open().Intersect(p.heartbeat.Open)
		return p.lastHeardAt > c.holder.Lease().StartedAt && !both.Empty()
	})
}

// isClaimingWithNothingOpen reports whether this node has no open bucket, and claims some. That
// is its state after a short lease could not be renewed for a long time (rule H4).
func (c *Core) isClaimingWithNothingOpen() bool {
	return !c.holder.HasOpen() && !c.outbox.lastHeartbeat.Want.Empty()
}

// hasLostBucketsAfterShortLease reports whether hb's sender may have taken over after this node's short
// lease ran out, while this node's own ledger still reserves the buckets for itself.
func (c *Core) hasLostBucketsAfterShortLease(hb *Heartbeat) bool {
	if !c.wasLeaseRecentlyShort() || hb.Flags&FlagPaused != 0 {
		return false
	}
	return !c.state.isActive() || c.wasReplacedAfterShortLease() || c.isClaimingWithNothingOpen()
}
