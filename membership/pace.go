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
// This file chooses the length. pace_lan.go has the quorum for a short lease under lan.

// Defaults for how long a delay rules out a short lease (B2).
const (
	DefaultCalmAfter  = 5 * time.Second // it paused the share at worst; doubles with each quick repeat
	DefaultTrustAfter = time.Hour       // it was longer than that lease
)

// ticksPerShortLease leaves room for one lost heartbeat: the kernel stops two thirds of a
// lease after the last answer.
const ticksPerShortLease = 4

// shortTenths are the short leases, in tenths of the long one. They are few, because
// nftables needs rules for each.
var shortTenths = [...]time.Duration{2, 3, 4, 6}

// ShortLeases returns the lengths that an adaptive lease has besides long, ascending.
func ShortLeases(long time.Duration) []time.Duration {
	all := make([]time.Duration, len(shortTenths))
	for i := range all {
		all[i] = shortLease(long, i)
	}
	return all
}

func shortLease(long time.Duration, i int) time.Duration { return long * shortTenths[i] / 10 }

// paceState has the lease in force, and the delays that decide it.
type paceState struct {
	lease     time.Duration // of the next heartbeat
	barred    [len(shortTenths)]bar
	said      time.Duration // a longer lease that the kernel may still have
	saidUntil time.Duration // when that has surely ended
	shortAt   time.Duration // when the lease was last short
	contact   contact
}

// A bar rules out one short lease for a time.
type bar struct{ until, length time.Duration }

func newPace(cfg *Config, now time.Duration) paceState {
	s := paceState{lease: cfg.Lease, shortAt: longAgo}
	s.barAll(now + cfg.CalmAfter)
	return s
}

func (s *paceState) barAll(until time.Duration) {
	for i := range s.barred {
		s.barred[i].until = until
	}
}

// KeepLongLease rules the short leases out, also for a Successor. It is for a node that any
// load could delay, however punctual it has been.
func (c *Core) KeepLongLease() { c.pace.barAll(never) }

// Interval returns the time between ticks. With Config.Adaptive it may change at a Tick.
func (c *Core) Interval() time.Duration {
	if c.pace.lease == c.cfg.Lease {
		return c.cfg.Interval
	}
	return c.pace.lease / ticksPerShortLease
}

// armedFor returns for how long s can be confirmed.
func (c *Core) armedFor(s *sentHB) time.Duration {
	if s.lease == c.cfg.Lease {
		return c.cfg.Arm
	}
	return s.lease / 3
}

// delayed notes by how much a tick or a renewal was late (B2). A start is no measure of
// the machine: it builds tables and reads connections.
func (c *Core) delayed(by time.Duration) {
	for i := range c.pace.barred {
		b, lease := &c.pace.barred[i], shortLease(c.cfg.Lease, i)
		switch {
		case by <= lease/3:
			return
		case c.now-c.started <= c.cfg.CalmAfter:
			b.until = max(b.until, c.now+c.cfg.CalmAfter)
			continue
		case by > lease:
			b.until = max(b.until, c.now+c.cfg.TrustAfter)
		case c.now-b.until > forgivenAfter*b.length || b.length == 0:
			b.length = c.cfg.CalmAfter
		case c.now > b.until: // the lease came back too soon
			b.length = min(2*b.length, c.cfg.TrustAfter)
		}
		b.until = max(b.until, c.now+b.length)
	}
}

// timeAnswer notes the delay of the newest answer to s, if a short lease depends on it.
func (c *Core) timeAnswer(s *sentHB) {
	if len(s.acks) != max(1, c.quorum()-1) {
		return
	}
	c.delayed(c.now - s.at)
	if c.paused() { // earlier heartbeats were lost
		c.delayed(c.now - c.lease.confirmAt - c.lease.length/ticksPerShortLease)
	}
	if s.at > c.pace.contact.answered {
		c.pace.contact = contact{answered: s.at, lease: s.lease, until: s.at}
	}
}

// mayShorten reports whether the cluster is fit for a short lease. All its nodes know rules B
// and hear each other, and a third party can tell a death from a split.
func (c *Core) mayShorten() bool {
	unfit := func(p *peer) bool {
		newcomer := c.now-p.since < c.cfg.Lease // must hear the long lease, to pass it on (V3)
		return p.heard && (newcomer || !p.has(FlagAdaptive) || p.has(FlagCut) || p.lastRx-p.echoAt > c.deafAfter())
	}
	if !c.state.active() || c.health.cut.on || slices.ContainsFunc(c.peers, unfit) {
		return false
	}
	heard := c.countHeard()
	return heard > 1 || heard == 1 && c.cfg.TrustPing && c.health.reach > 0
}

// adapt chooses the lease, at each tick (B2).
func (c *Core) adapt() {
	if !c.cfg.Adaptive {
		return
	}
	s, lease := &c.pace, c.cfg.Lease
	if i := slices.IndexFunc(s.barred[:], func(b bar) bool { return b.until <= c.now }); i >= 0 && c.mayShorten() {
		lease = shortLease(lease, i)
	}
	if min(lease, s.lease) < c.cfg.Lease {
		s.shortAt = c.now
	}
	if lease < s.lease {
		// From now, not from the last tick: a stall may have delayed the arming.
		s.said, s.saidUntil = c.saidLease(), max(s.saidUntil, c.now+Watch(s.lease))
	}
	if lease != s.lease {
		c.note(Event{Kind: LeaseChanged, Was: s.lease.String(), Is: lease.String()})
		s.lease = lease
	}
}

// saidLease returns the lease that a heartbeat announces now. It ends no earlier than any
// lease under which the kernel may still accept (B1).
func (c *Core) saidLease() time.Duration {
	if c.now >= c.pace.saidUntil || c.hasBug(shortensAtOnce) {
		return c.pace.lease
	}
	return max(c.pace.lease, c.pace.said)
}

// paused reports whether a short lease has run out, and the buckets are not closed yet.
func (c *Core) paused() bool {
	l := &c.lease
	return c.holds() && l.confirmed != 0 && l.length < c.cfg.Lease && l.confirmAt+l.length > l.heldSince && c.now > l.confirmAt+l.length
}

// replaced reports whether a peer has opened buckets of this node during a pause (B3).
func (c *Core) replaced() bool {
	return c.paused() && slices.ContainsFunc(c.peers, func(p *peer) bool {
		both := c.kernel.open.Intersect(p.hb.Open)
		return p.director() && p.lastRx > c.lease.confirmAt && c.proven(p) && !p.has(FlagPaused) && !both.Empty()
	})
}

// reclaims reports whether this node has no open bucket, and claims some. A long pause ends
// that way (H4).
func (c *Core) reclaims() bool { return c.kernel.open.Empty() && !c.out.last.Want.Empty() }

// conceded returns the buckets that hb's sender took over during a pause, and that this node
// has promised to itself since. They are lost here, and a refusal would close them there too.
func (c *Core) conceded(hb *Heartbeat) (s partition.Set) {
	if !c.underShortLease() || hb.Flags&FlagPaused != 0 || c.state.active() && !c.replaced() && !c.reclaims() {
		return s
	}
	for b := range hb.Open.All() {
		if c.voter.ledger[b].holder == c.id {
			s.Add(b)
		}
	}
	return s
}
