package membership

import (
	"slices"
	"time"
)

// This file delays a failback in mode single. Each director times its own delay and announces
// that it still waits, so a new master needs no history.

// coldStartTolerance is how much longer than its wait for other nodes a director may take to
// become fit, and still count as part of a cold start.
const coldStartTolerance = 2 * time.Second

// minDelayWhileTrackersFail is the least delay of a failback to a director whose trackers fail.
// The directors notice the beginning and the end of a common failure at different moments, and a
// short failure should not send the share to and fro. A backup of VRRP waits about as long.
const minDelayWhileTrackersFail = 4 * time.Second

// failbackSkew is how much longer a standby waits if another one is preferred to it. Their delays begin
// at slightly different moments, and the share must not make a detour. VRRP has its skew time for that.
const failbackSkew = time.Second

// failbackState holds what decides whether this director may take the share by preference.
type failbackState struct {
	// fitSince is when this director last became fit. It means nothing unless isFit is set.
	fitSince time.Duration
	isFit    bool
	// coldStartEndsAt is 0 unless this node has heard other directors before any had an
	// assignment. A director that is fit by then does not wait: the directors started together,
	// and only chance made another one the first owner. VRRP elects the preferred one then, too.
	coldStartEndsAt time.Duration
	// awaitsPriorities is filechange.Report.AwaitsPriorities.
	awaitsPriorities bool
}

// SetFailbackDelay replaces Config.FailbackDelay. The time for which this director has been fit
// counts towards the new delay.
func (c *Core) SetFailbackDelay(now, delay time.Duration) {
	c.beginInput(now)
	c.cfg.FailbackDelay = delay
	c.finishInput()
}

// updateFailback must be called whenever this node's state or fitness may have changed.
func (c *Core) updateFailback() {
	c.comparePriorities()
	f := &c.failback
	isFit := c.isFitForFailback()
	if isFit && !f.isFit {
		f.fitSince = c.now
	}
	f.isFit = isFit
	if c.cfg.Single && c.isColdStart() {
		f.coldStartEndsAt = c.now + c.maxLeaseWait + coldStartTolerance
	}
}

// isColdStart reports whether this node hears other directors, and nobody has an assignment yet.
func (c *Core) isColdStart() bool {
	if c.assignment.current != nil || c.isAlone() {
		return false
	}
	return !slices.ContainsFunc(c.peers, func(p *peer) bool { return p.heartbeat.Epoch != Epoch{} })
}

// isFitForFailback reports whether this director's delay runs. With failing trackers it runs
// while no other director does better, as keepalived's runs while the master's priority is lower.
func (c *Core) isFitForFailback() bool {
	if c.usesPriorities() {
		return c.outranksOwner()
	}
	failed := c.countFailedTrackers()
	if failed == 0 {
		return c.State() == Ready
	}
	if c.state != Ready || c.health.trackers.isWithdrawn {
		return false
	}
	return !slices.ContainsFunc(c.peers, func(p *peer) bool {
		other := c.peerCandidate(p, c.rankOf(p.heartbeat.State, p.heartbeat.Flags))
		canServe := c.isInContact(p) && other.rank <= rankDegraded && other.servesClients()
		return canServe && other.failedTrackers < failed
	})
}

// failbackDelay returns how long this director must have been fit for a failback.
func (c *Core) failbackDelay() time.Duration {
	delay := c.cfg.FailbackDelay
	switch {
	case c.usesPriorities():
		delay += preemptionDelay
	case c.countFailedTrackers() > 0:
		delay = max(delay, minDelayWhileTrackersFail)
	}
	if c.hasPreferredStandby() {
		delay += failbackSkew
	}
	return delay
}

// hasPreferredStandby reports whether this director stands by, beside another standby that is preferred to it.
func (c *Core) hasPreferredStandby() bool {
	owner := c.assignedOwner()
	if !c.cfg.Single || owner == 0 || owner == c.id {
		return false
	}
	return slices.ContainsFunc(c.peers, func(p *peer) bool {
		return p.id != owner && p.isHeardDirector() && c.wouldFailBackTo(p)
	})
}

// delaysFailback reports whether this director must not take the share from an equally fit owner.
func (c *Core) delaysFailback() bool {
	f := &c.failback
	delay := c.failbackDelay()
	switch {
	case !c.cfg.Single, delay <= 0:
		return false
	case !f.isFit:
		return true
	case f.fitSince < f.coldStartEndsAt:
		return false
	}
	return c.now-f.fitSince < delay
}

// delayedFailback returns the director that would get the share now but for its delay, or "".
// left is the rest of the delay if that director is this node.
func (c *Core) delayedFailback() (name string, left time.Duration) {
	if !c.cfg.Single {
		return "", 0
	}
	cs := c.chooseCandidates()
	if len(cs) == 0 {
		return "", 0
	}
	owner := c.electOwner(cs, true)
	for i := range cs {
		// A director that is not fit has not begun to wait, unless it is for its trackers. Then it
		// wins only if no other director does better.
		if cs[i].rank == rankHealthy || cs[i].failedTrackers > 0 {
			cs[i].delaysFailback = false
		}
	}
	switch next := c.electOwner(cs, true); next {
	case owner:
		return "", 0
	case c.id:
		return c.cfg.Node, max(0, c.failback.fitSince+c.failbackDelay()-c.now)
	default:
		return c.nameOf(next), 0
	}
}

// awaitsPreferredDirector reports whether the cluster's first assignment should wait for a joining
// director, which would take the share at once. Otherwise this one would run its scripts for
// MASTER only because it has started a moment earlier. The wait lasts no longer than the other
// director listens, since that one may never become ready.
func (c *Core) awaitsPreferredDirector() bool {
	if !c.cfg.Single || c.now-c.join.becameReadyAt > c.maxLeaseWait {
		return false
	}
	return slices.ContainsFunc(c.peers, func(p *peer) bool {
		hb := &p.heartbeat
		isFit := c.rankOf(Ready, hb.Flags) == rankHealthy && hb.failedTrackers() <= c.countFailedTrackers()
		isJoining := c.isInContact(p) && hb.State == Joining
		return isJoining && isFit && c.wouldFailBackTo(p)
	})
}

// wouldFailBackTo reports whether p would take the share from this director if both were equally fit.
func (c *Core) wouldFailBackTo(p *peer) bool {
	if c.usesPriorities() {
		return p.heartbeat.priority.preempts && p.heartbeat.priority.value > c.ownPriority().value
	}
	return c.cfg.Preference.Failback && c.positionOf(p.id, p.heartbeat.Name) < c.positionOf(c.id, c.cfg.Node)
}
