package membership

import (
	"slices"
	"time"
)

// The voters ensure that any two directors that may admit packets have a division in common
// (R5, R6). Adding a division only refuses more packets, like the release of a bucket, and
// needs no vote. Giving a division up admits more packets, like the gain of a bucket, and
// needs the same quorum.

// A shapeSet holds the one or two divisions that a kernel surely uses. A single division is
// listed twice.
type shapeSet [2]uint64

func onlyShape(shape uint64) shapeSet { return shapeSet{shape, shape} }

func (s shapeSet) has(shape uint64) bool { return s[0] == shape || s[1] == shape }

func (s shapeSet) intersects(o shapeSet) bool { return s.has(o[0]) || s.has(o[1]) }

func (s shapeSet) contains(o shapeSet) bool { return s.has(o[0]) && s.has(o[1]) }

func (ch Change) shapes(current uint64) shapeSet {
	if ch.Step >= StepBoth {
		return shapeSet{current, ch.Next}
	}
	return onlyShape(current)
}

func (h *Heartbeat) shapes() shapeSet { return h.Change.shapes(h.Shape) }

func (c *Core) shapes() shapeSet { return c.currentChange().shapes(c.cfg.Shape) }

func (c *Core) currentChange() Change { return Change{c.cfg.Base, c.division.next, c.division.step} }

// requestedShape returns the division that h's sender asks to keep alone, or 0.
func (h *Heartbeat) requestedShape() uint64 {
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
	// NoAnswer means that nothing was requested, or that the voter does not know such
	// requests.
	NoAnswer Consent = iota
	Consents
	Objects
)

// A divisionPromise is a voter's promise to a holder: the voter grants nothing to a director
// that has none of the holder's divisions.
type divisionPromise struct {
	promise
	shapes shapeSet
}

// isBinding reports whether the promise p is still in force, and was made to another director
// than hb's sender. As in freeUnclaimed, a new run on the same host has closed the table of
// the old run.
func (c *Core) isBinding(p *divisionPromise, hb *Heartbeat) bool {
	return c.now <= p.until && (p.holder != hb.From || p.inc != hb.Inc && p.host != hb.Host)
}

// allowsDivisions reports whether this voter's promises allow hb's sender to use the divisions
// s.
func (c *Core) allowsDivisions(hb *Heartbeat, s shapeSet) bool {
	return !slices.ContainsFunc(c.voter.divisionPromises, func(p divisionPromise) bool { return c.isBinding(&p, hb) && !p.shapes.intersects(s) })
}

// mayHaveMissedSwitch reports whether hb's sender may have switched its division while this
// node's short lease had run out (B3). This node's promises about divisions are outdated then,
// so it abstains. A refusal would close the sender's share.
func (c *Core) mayHaveMissedSwitch(hb *Heartbeat) bool {
	away := c.wasLeaseShort() && (c.isPaused() || c.isReclaiming() || !c.state.isActive())
	return away && hb.Flags&FlagPaused == 0 && !c.allowsDivisions(hb, hb.shapes())
}

// promiseDivisions records the divisions of one incarnation's newest heartbeat (R5). It
// reports whether all promises to other directors allow them, and answers the heartbeat's
// request.
func (c *Core) promiseDivisions(hb *Heartbeat, hasClaims bool) (fits bool, answer Consent) {
	has, requested := hb.shapes(), hb.requestedShape()
	switch {
	case requested == 0:
	case c.mayOwePromises() || !c.allowsDivisions(hb, onlyShape(requested)):
		answer = Objects
	case c.hasBug(bugForgetsConsent):
		answer = Consents
	default:
		answer, has = Consents, onlyShape(requested)
	}
	if hasClaims && !c.allowsDivisions(hb, has) && !c.hasBug(bugIgnoresDivisions) {
		// The last promise to the sender stands, as the sender's lease may still be running.
		return false, answer
	}
	c.voter.divisionPromises = slices.DeleteFunc(c.voter.divisionPromises, func(p divisionPromise) bool { return !c.isBinding(&p, hb) })
	if len(c.voter.divisionPromises) >= maxPeers {
		c.stats.TooManyNodes++
		return false, Objects
	}
	if hasClaims || answer == Consents {
		p := promise{hb.From, hb.Inc, hb.Host, c.now + c.promiseLength(hb.Lease)}
		c.voter.divisionPromises = append(c.voter.divisionPromises, divisionPromise{p, has})
	}
	return true, answer
}

// hasConsent reports whether the voters that answered s allow the division that s requested.
// Under lan the caller checks that all voters have answered.
//
// A voter that does not know such requests grants buckets for one Heartbeat.Shape at a time,
// so its grant allows the way back. Under lan it need not consent at all: this node's own
// ledger refuses that voter's claims (R8).
func (c *Core) hasConsent(s *sentHeartbeat) bool {
	if s.ownConsent != Consents {
		return false
	}
	if !c.usesMajority() {
		return !slices.ContainsFunc(s.acks, func(a vote) bool { return a.consent == Objects })
	}
	count := 0
	if c.isVoter(c.id) {
		count++
	}
	for i := range s.acks {
		a := &s.acks[i]
		back := a.consent == NoAnswer && s.requestedShape == s.shapes[0] && a.granted == s.open.Union(s.want)
		if c.isVoter(a.from) && (a.consent == Consents || back) {
			count++
		}
	}
	return count >= c.majoritySize()
}

// isGrantCurrent reports whether the kernel still has the divisions for which s was granted.
// Only then may s open buckets or renew the lease (R6).
func (c *Core) isGrantCurrent(s *sentHeartbeat, v *voteResult) bool {
	has := c.shapes()
	return has.contains(s.shapes) || v.switchGranted && has.has(s.requestedShape)
}

// maySwitch reports whether the current request has been granted for Config.Settle (R6).
// Copies of a packet that another director admitted may be under way for that long.
func (c *Core) maySwitch() bool {
	d := &c.division
	if !c.isSwitchGranted() {
		d.switchAt = 0
		return false
	}
	if d.switchAt == 0 {
		d.switchAt = c.now + c.cfg.Settle
	}
	if c.now < d.switchAt && !c.hasBug(bugSwitchesUnsettled) {
		c.requestWake(d.switchAt + time.Microsecond)
		return false
	}
	return true
}

// isSwitchGranted reports whether the quorum has granted the current request, for the
// heartbeat that last renewed the lease or for a newer one. A grant is void once a later
// heartbeat has requested anything else.
func (c *Core) isSwitchGranted() bool {
	for s := range c.confirmableHeartbeats {
		if s.n < c.lease.lastConfirmed || s.n < c.division.firstHeartbeat && !c.hasBug(bugKeepsOldConsent) {
			break
		}
		if s.requestedShape != 0 && c.canCountVotes(s) && c.countVotes(s).switchGranted {
			return true
		}
	}
	return false
}
