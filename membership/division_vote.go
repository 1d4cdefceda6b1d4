package membership

import (
	"slices"
	"time"
)

// The voters see to it that any two directors that may accept have a division in common
// (R5, R6). Adding a division only refuses packets, like the release of a bucket, and needs
// no vote. Giving one up admits packets, like a gain, and needs the same quorum.

// shapes are the one or two divisions that a kernel surely judges by. A single one is
// listed twice.
type shapes [2]uint64

func only(shape uint64) shapes { return shapes{shape, shape} }

func (s shapes) has(shape uint64) bool { return s[0] == shape || s[1] == shape }

func (s shapes) meets(o shapes) bool { return s.has(o[0]) || s.has(o[1]) }

func (s shapes) contains(o shapes) bool { return s.has(o[0]) && s.has(o[1]) }

func (ch Change) shapes(current uint64) shapes {
	if ch.Step >= StepBoth {
		return shapes{current, ch.Next}
	}
	return only(current)
}

func (h *Heartbeat) shapes() shapes { return h.Change.shapes(h.Shape) }

func (c *Core) shapes() shapes { return c.change().shapes(c.cfg.Shape) }

func (c *Core) change() Change { return Change{c.cfg.Base, c.division.next, c.division.step} }

// asks returns the division that h's sender asks to keep alone, or 0.
func (h *Heartbeat) asks() uint64 {
	switch h.Change.Step {
	case StepAsksNext:
		return h.Change.Next
	case StepAsksBack:
		return h.Shape
	}
	return 0
}

// A Consent is a voter's answer to the request to keep one division.
type Consent uint8

// The answers.
const (
	NoAnswer Consent = iota // nothing was asked, or the voter knows no such requests
	Consents
	Objects
)

// A pledge is a voter's promise to grant nothing to a director that has none of a holder's
// divisions.
type pledge struct {
	promise
	shapes shapes
}

// binds reports whether p is live, and to another director than hb's sender. As in free, a
// new run on the same host has closed the old one's table.
func (c *Core) binds(p *pledge, hb *Heartbeat) bool {
	return c.now <= p.until && (p.holder != hb.From || p.inc != hb.Inc && p.host != hb.Host)
}

// fits reports whether this voter's pledges allow hb's sender the divisions s.
func (c *Core) fits(hb *Heartbeat, s shapes) bool {
	return !slices.ContainsFunc(c.voter.pledges, func(p pledge) bool { return c.binds(&p, hb) && !p.shapes.meets(s) })
}

// missedSwitch reports whether hb's sender may have switched while this node's short lease had
// run out (B3). This node's pledges are outdated then, and it abstains: a refusal would close
// the sender's share.
func (c *Core) missedSwitch(hb *Heartbeat) bool {
	away := c.underShortLease() && (c.paused() || c.reclaims() || !c.state.active())
	return away && hb.Flags&FlagPaused == 0 && !c.fits(hb, hb.shapes())
}

// pledge records the divisions of one incarnation's newest heartbeat (R5). It reports whether
// they fit all other pledges, and answers the heartbeat's request.
func (c *Core) pledge(hb *Heartbeat, claims bool) (fits bool, answer Consent) {
	has, asks := hb.shapes(), hb.asks()
	switch {
	case asks == 0:
	case c.silent() || !c.fits(hb, only(asks)):
		answer = Objects
	case c.hasBug(forgetsConsent):
		answer = Consents
	default:
		answer, has = Consents, only(asks)
	}
	if claims && !c.fits(hb, has) && !c.hasBug(ignoresDivisions) {
		return false, answer // its last pledge stands, as its lease may
	}
	c.voter.pledges = slices.DeleteFunc(c.voter.pledges, func(p pledge) bool { return !c.binds(&p, hb) })
	if len(c.voter.pledges) >= maxPeers {
		c.stats.TooManyNodes++
		return false, Objects
	}
	if claims || answer == Consents {
		c.voter.pledges = append(c.voter.pledges, pledge{promise{hb.From, hb.Inc, hb.Host, c.now + c.watch(hb.Lease)}, has})
	}
	return true, answer
}

// consented reports whether the voters that answered s allow its request. Under lan the
// caller checks that all have answered.
//
// A voter that knows no requests grants buckets for one Heartbeat.Shape at a time, so its
// grant allows the way back. Under lan it need not consent at all: this node's own pledge
// refuses its claims (R8).
func (c *Core) consented(s *sentHB) bool {
	if s.consent != Consents {
		return false
	}
	if !c.majority() {
		return !slices.ContainsFunc(s.acks, func(a vote) bool { return a.consent == Objects })
	}
	count := 0
	if c.votes(c.id) {
		count++
	}
	for i := range s.acks {
		a := &s.acks[i]
		back := a.consent == NoAnswer && s.asks == s.shapes[0] && a.granted == s.open.Union(s.want)
		if c.votes(a.from) && (a.consent == Consents || back) {
			count++
		}
	}
	return count >= c.quorum()
}

// covers reports whether the kernel still has the divisions for which s was granted. Only
// then may s open buckets or renew the lease (R6).
func (c *Core) covers(s *sentHB, v *verdict) bool {
	has := c.shapes()
	return has.contains(s.shapes) || v.switches && has.has(s.asks)
}

// maySwitch reports whether the current request has been granted for Config.Settle (R6).
// Copies of a packet that another director accepted may be under way for that long.
func (c *Core) maySwitch() bool {
	d := &c.division
	if !c.switchGranted() {
		d.switchAt = 0
		return false
	}
	if d.switchAt == 0 {
		d.switchAt = c.now + c.cfg.Settle
	}
	if c.now < d.switchAt && !c.hasBug(switchesUnsettled) {
		c.later(d.switchAt + time.Microsecond)
		return false
	}
	return true
}

// switchGranted reports whether the quorum has granted the current request, for the lease's
// heartbeat or a newer one. A grant is void once a later heartbeat asked for anything else.
func (c *Core) switchGranted() bool {
	for s := range c.recent {
		if s.n < c.lease.confirmed || s.n < c.division.askedFrom && !c.hasBug(keepsOldConsent) {
			break
		}
		if s.asks != 0 && c.decidable(s) && c.granted(s).switches {
			return true
		}
	}
	return false
}
