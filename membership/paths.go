package membership

import (
	"slices"
	"time"
)

// Copies of a message on several paths help only when one path fails, and they are most of an idle
// cluster's work. So a steady cluster sends each heartbeat and each ack on one path (rule H12).
//
// That path is the frames wherever they arrive. The rules that watch frames (H9), and the callers
// that do, thus see as many as before. Any other peer gets a datagram of its own.
//
// A node that misses an ack sends a further heartbeat on all paths before its next tick. So a path
// that fails delays one heartbeat by a part of an interval, which no rule notices. Safety does not
// depend on any of this, since any message may be lost.

const (
	// minSteadyDelay is for how long nothing must change, and all acks must be prompt, before a node
	// is steady. The delay doubles up to maxSteadyDelay while each attempt with one path fails at once.
	minSteadyDelay = time.Second
	maxSteadyDelay = 64 * time.Second
	// provenPathHeartbeats is the number of heartbeats on one path that makes an attempt a success. A
	// dead path fails at the first. Any later doubt is more likely due to a busy machine.
	provenPathHeartbeats = 3
	// allPathsInterval is how often a steady node sends a heartbeat on all paths. That keeps the other
	// paths open in firewalls and NAT, and reaches strangers that hear only the multicast group.
	allPathsInterval = time.Second
)

// pathState decides on how many paths this node sends.
type pathState struct {
	// lastDoubtAt is when something last changed, or was late.
	lastDoubtAt time.Duration
	// steadyDelay is how long after that this node is steady again.
	steadyDelay time.Duration
	// lastAllPathsAt is when a heartbeat last took all paths.
	lastAllPathsAt time.Duration
	// onePathHeartbeats counts the heartbeats that took one path since lastDoubtAt.
	onePathHeartbeats int
	// isAckCheckPending is set from a tick until its heartbeat is known to be acked promptly, or not.
	isAckCheckPending bool
}

// IsReachedByFrames reports whether the one path to a node is the frames: see Action.IsOnePath.
func (c *Core) IsReachedByFrames(id NodeID) bool {
	p := c.peer(id)
	return p != nil && p.isHeard() && p.hasFlag(FlagFrames) && c.hasRecentFrameOf(p)
}

// hasRecentFrameOf reports whether p's frames arrive. That of its newest heartbeat may still be on
// its way behind the datagram, so the one before counts too.
func (c *Core) hasRecentFrameOf(p *peer) bool {
	return c.cfg.Frames && p.lastHeardAt-p.lastFrameAt < c.cfg.Interval*3/2
}

// isSteady reports whether this node's newest heartbeat said that it is steady.
func (c *Core) isSteady() bool { return c.outbox.lastHeartbeat.Flags&flagSteady != 0 }

// areAllPeersSteady reports whether the newest heartbeats of all heard peers said so too. One node's
// doubt thus restores all paths everywhere. Versions up to 0.3.0 are never steady.
func (c *Core) areAllPeersSteady() bool {
	return !slices.ContainsFunc(c.peers, func(p *peer) bool { return p.isHeard() && !p.hasFlag(flagSteady) })
}

// choosePaths sets flagSteady in hb if that applies, and reports whether one path suffices for hb
// (rule H12). hb is about to be sent.
func (c *Core) choosePaths(hb *Heartbeat) (isOnePath bool) {
	s := &c.paths
	if c.hasReasonForDoubt(hb) {
		c.recordDoubt()
	}
	// A witness holds no lease, and may be far away.
	s.isAckCheckPending = s.lastDoubtAt != c.now && !c.cfg.Witness
	if c.now-s.lastDoubtAt >= s.steadyDelay {
		hb.Flags |= flagSteady
		isOnePath = c.areAllPeersSteady() && c.now-s.lastAllPathsAt < allPathsInterval
	}
	if isOnePath {
		s.onePathHeartbeats++
	} else {
		s.lastAllPathsAt = c.now
	}
	return isOnePath
}

// hasReasonForDoubt reports whether anything has changed or was late since the heartbeat before hb.
func (c *Core) hasReasonForDoubt(hb *Heartbeat) bool {
	switch {
	case c.outbox.heartbeatsSinceTick > 0, !hb.repeats(&c.outbox.lastHeartbeat):
		return true
	case !hb.State.isActive(), !hb.Want.Empty():
		return true
	case c.HasPoorLink(), c.NeedsLANEvidence():
		return true
	case c.clock.ticksOnTimeSince == c.now:
		// This tick is late.
		return true
	}
	return !c.areAllPeersPunctual()
}

// repeats reports whether h has no news since the heartbeat last, on which a peer would act.
func (h *Heartbeat) repeats(last *Heartbeat) bool {
	hasSameFitness := h.Weight == last.Weight && h.Reach == last.Reach && h.Flags|flagSteady == last.Flags|flagSteady
	return hasSameFitness && h.Lease == last.Lease && !h.announcesChangeFrom(last)
}

// areAllPeersPunctual reports whether this node has peers, and each of them has acked its newest
// heartbeat and sends its own on time. A peer that is silent without having left may return on any path.
func (c *Core) areAllPeersPunctual() bool {
	newest := c.newestSentHeartbeat()
	hasPeer := false
	for _, p := range c.peers {
		if p.hasFlag(FlagLeave) {
			continue
		}
		areFramesLost := p.hasFlag(FlagFrames) && c.cfg.Frames && !c.hasRecentFrameOf(p)
		isPunctual := c.hasFreshEcho(p) && !c.isHeartbeatOverdue(p) && newest.isAckedBy(p.id)
		if !isPunctual || areFramesLost {
			return false
		}
		hasPeer = true
	}
	return hasPeer
}

// recordDoubt makes this node use all paths from its next heartbeat on.
func (c *Core) recordDoubt() {
	s := &c.paths
	switch {
	case s.onePathHeartbeats >= provenPathHeartbeats:
		s.steadyDelay = minSteadyDelay
	case s.onePathHeartbeats > 0:
		s.steadyDelay = min(2*s.steadyDelay, maxSteadyDelay)
	}
	s.lastDoubtAt = c.now
	s.onePathHeartbeats = 0
}

// ackDeadline returns by when the directors must ack the heartbeat of a tick. Half an interval is
// the most by which a heartbeat can be late without its receivers seeming deaf.
func (c *Core) ackDeadline() time.Duration {
	return c.newestSentHeartbeat().SentAt() + c.Interval()*2/5
}

func (c *Core) wakeWhenAcksAreDue() {
	if c.paths.isAckCheckPending {
		c.requestWake(c.ackDeadline())
	}
}

// checkPromptAcks records a doubt if a director has not acked the heartbeat of the last tick by its
// deadline. It reports whether that heartbeat or its ack may have been lost for want of a second
// path, so that another must be sent now.
func (c *Core) checkPromptAcks() (mustRepeat bool) {
	if !c.paths.isAckCheckPending {
		return false
	}
	if !c.isAckFromOtherMissing(nil) {
		c.paths.isAckCheckPending = false
		return false
	}
	if c.now < c.ackDeadline() || !c.clock.socketsDrained {
		return false
	}
	c.paths.isAckCheckPending = false
	c.recordDoubt()
	if newest := c.newestSentHeartbeat(); c.isSteady() && len(newest.Acks()) == 0 {
		// The repeat stands for this tick's heartbeat: one lost path says nothing against the link.
		c.link.tickSeqs[0] = newest.Seq() + 1
	}
	return c.isSteady()
}

// isOnePathEnoughForAck reports whether the ack of hb needs one path only. hb's sender then sends
// another heartbeat if the ack is lost.
func (c *Core) isOnePathEnoughForAck(hb *Heartbeat) bool {
	return hb.Flags&flagSteady != 0 && c.isSteady() && c.areAllPeersSteady()
}
