package membership

import (
	"slices"
	"time"

	"saru/internal/claim"
)

// The voters ensure that any two directors that may admit packets have a division in common
// (rules R5, R6). Adding a division only refuses more packets, like the release of a bucket,
// and needs no vote. Giving a division up admits more packets, like the gain of a bucket, and
// needs the same quorum.

// A shapeSet holds the hashes (shapes) of the one or two divisions of packets into buckets
// that a director's kernel surely uses. A single division is listed twice.
type shapeSet [2]shapeID

func singleShapeSet(shape shapeID) shapeSet { return shapeSet{shape, shape} }

func (s shapeSet) has(shape shapeID) bool { return s[0].matches(shape) || s[1].matches(shape) }

func (s shapeSet) intersects(o shapeSet) bool { return s.has(o[0]) || s.has(o[1]) }

func (s shapeSet) contains(o shapeSet) bool { return s.has(o[0]) && s.has(o[1]) }

func (s Step) activeShapes(current, next shapeID) shapeSet {
	if s >= StepBoth {
		return shapeSet{current, next}
	}
	return singleShapeSet(current)
}

func (h *Heartbeat) activeShapes() shapeSet {
	return h.Change.Step.activeShapes(h.currentShape(), h.nextShape())
}

func (c *Core) activeShapes() shapeSet {
	return c.division.step.activeShapes(c.currentShape(), c.division.nextShape)
}

func (c *Core) currentDivisionChange() Change {
	return Change{c.cfg.Base, c.division.nextShape.full, c.division.step}
}

// requestedShape returns the hash of the division that h's sender asks to keep when it drops
// its other one, or zero if it asks nothing.
func (h *Heartbeat) requestedShape() shapeID {
	switch h.Change.Step {
	case StepAsksNext:
		return h.nextShape()
	case StepAsksBack:
		return h.currentShape()
	}
	return shapeID{}
}

// A Consent is a voter's answer when a director that uses two divisions asks to drop one of
// them.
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
	holder    claim.Claimant
	expiresAt time.Duration
	shapes    shapeSet
}

// isDivisionPromiseBinding reports whether the promise p is still in force, and was made to
// another director than hb's sender. A promise to an earlier run of the sender on the same
// host does not bind, because the new run has closed that run's buckets.
func (c *Core) isDivisionPromiseBinding(p *divisionPromise, hb *Heartbeat) bool {
	switch {
	case c.now > p.expiresAt:
		return false
	case p.holder.Node != uint64(hb.From):
		return true
	}
	return p.holder.Incarnation != hb.Inc && p.holder.Host != hb.Host
}

// allowsDivisions reports whether this voter's promises allow hb's sender to use the divisions
// s.
func (c *Core) allowsDivisions(hb *Heartbeat, s shapeSet) bool {
	return !slices.ContainsFunc(c.divisionPromises, func(p divisionPromise) bool {
		return c.isDivisionPromiseBinding(&p, hb) && !p.shapes.intersects(s)
	})
}

// mayHaveMissedDivisionSwitch reports whether hb's sender may have switched its division while
// this node was stalled, or its short lease had run out (rule B3). This node's promises about
// divisions are outdated then, so it abstains. A refusal would close the sender's buckets.
func (c *Core) mayHaveMissedDivisionSwitch(hb *Heartbeat) bool {
	hasLostShortLease := c.wasLeaseRecentlyShort() && (c.hasShortLeaseExpired() || c.isClaimingWithNothingOpen())
	if c.state.isActive() && !hasLostShortLease {
		return false
	}
	return hb.Flags&FlagPaused == 0 && !c.allowsDivisions(hb, hb.activeShapes())
}

// promiseDivisions records, as a voter, which divisions hb's sender uses (rule R5). fits
// reports whether every other holder has a division in common with the sender. answer is the
// reply if the sender asks to drop one of its divisions.
func (c *Core) promiseDivisions(hb *Heartbeat, hasClaims bool) (fits bool, answer Consent) {
	has := hb.activeShapes()
	requested := hb.requestedShape()
	switch {
	case !requested.isSet():
		answer = NoAnswer
	case c.mayHavePreRestartPromises() || !c.allowsDivisions(hb, singleShapeSet(requested)):
		answer = Objects
	default:
		answer = Consents
		has = singleShapeSet(requested)
	}
	if hasClaims && !c.allowsDivisions(hb, has) {
		// The last promise to the sender stands, as the sender's lease may still be running.
		return false, answer
	}
	c.divisionPromises = slices.DeleteFunc(c.divisionPromises, func(p divisionPromise) bool {
		return !c.isDivisionPromiseBinding(&p, hb)
	})
	if len(c.divisionPromises) >= maxPeers {
		c.stats.TooManyNodes++
		return false, Objects
	}
	if hasClaims || answer == Consents {
		c.divisionPromises = append(c.divisionPromises, divisionPromise{hb.claimant(), c.now + LeaseWait(hb.Lease), has})
	}
	return true, answer
}

// hasDivisionSwitchConsent reports whether the voters that answered s allow the division that s
// requested. Under quorum lan the caller checks that all voters have answered.
//
// A voter of release 0.1.0 does not know such requests. It grants buckets for one
// Heartbeat.Shape at a time, so its grant counts as consent to a return to the current
// division. Under quorum lan it need not consent at all: this node's own ledger refuses that
// voter's claims (rule R8).
func (c *Core) hasDivisionSwitchConsent(s *sentHeartbeat) bool {
	if s.ownDivisionConsent != Consents {
		return false
	}
	if !c.usesMajorityQuorum() {
		hasObjection := slices.ContainsFunc(s.Acks(), func(a claim.Ack) bool { return Consent(a.DivisionConsent) == Objects })
		return !hasObjection && !slices.ContainsFunc(c.peers, func(p *peer) bool { return c.lacksLateConsent(p, s) })
	}
	count := 0
	if c.isVoter(c.id) {
		count++
	}
	for i := range s.Acks() {
		a := &s.Acks()[i]
		asksBack := s.requestedShape == s.activeShapes[0]
		consentsByGrant := asksBack && Consent(a.DivisionConsent) == NoAnswer && a.Granted == s.Claims()
		if c.isVoter(NodeID(a.From)) && (Consent(a.DivisionConsent) == Consents || consentsByGrant) {
			count++
		}
	}
	return count >= c.majoritySize()
}

// grantMatchesActiveDivisions reports whether the kernel still has the divisions for which s
// was granted. Only then may s open buckets or renew the lease (rule R6).
func (c *Core) grantMatchesActiveDivisions(s *sentHeartbeat, v *voteResult) bool {
	shapes := c.activeShapes()
	if shapes.contains(s.activeShapes) {
		return true
	}
	return v.divisionSwitchGranted && shapes.has(s.requestedShape)
}

// maySwitchDivision reports whether the current request has been granted for Config.Settle
// (rule R6). Copies of a packet that another director admitted may be under way for that long.
func (c *Core) maySwitchDivision() bool {
	d := &c.division
	if !c.isDivisionSwitchGranted() {
		d.maySwitchAt = 0
		return false
	}
	if d.maySwitchAt == 0 {
		d.maySwitchAt = c.now + c.cfg.Settle
	}
	if c.now < d.maySwitchAt {
		c.requestWake(d.maySwitchAt + time.Microsecond)
		return false
	}
	return true
}

// isDivisionSwitchGranted reports whether the quorum has granted the current request, for the
// heartbeat that last renewed the lease or for a newer one. A grant is void once a later
// heartbeat has requested anything else.
func (c *Core) isDivisionSwitchGranted() bool {
	for s := range c.confirmableHeartbeats {
		if s.Seq() < c.holder.Lease().Seq || s.Seq() < c.division.firstHeartbeatOfStep {
			break
		}
		if s.requestedShape.isSet() && c.canCountVotes(s) && c.countVotes(s).divisionSwitchGranted {
			return true
		}
	}
	return false
}
