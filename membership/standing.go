package membership

import (
	"cmp"
	"slices"
	"time"
)

// When a split heals in mode single, two directors have the share. The one that served the
// clients shall keep it. Heartbeats alone cannot show which one that is: an owner that was cut
// off and an owner whose standby was cut off have heard the same. So each owner announces
// what it knows of the world outside the cluster.

const (
	// clientSilenceTolerance is for how long an owner counts as having clients after the last
	// report of their packets. It covers the time between two reports.
	clientSilenceTolerance = 2 * time.Second
	// clientReportPeriod is the time that one report of clients' packets covers.
	clientReportPeriod = time.Second
	// pingNodeReturnDelay is how long ping nodes or the router must have answered before they count
	// for the standing. They may answer a moment before the first heartbeat crosses a healed split.
	pingNodeReturnDelay = time.Second
	// reachableRecency is the lowest clientRecency of an owner that clients can reach.
	reachableRecency = 1 << 15
)

// A standing is an owner's evidence that it serves clients. Its fields are in the order of
// their importance.
type standing struct {
	// reachesPingNode is 1 if a ping node answers, and otherwise 0.
	reachesPingNode uint8
	// clientRecency is 32767 while clients' packets are admitted, and falls by one for each
	// second without any, down to 1. It is 0 if none came since the share was opened. An owner
	// that clients can reach adds reachableRecency, and so outranks any that is cut off from them.
	clientRecency uint16
	// ownedSeconds is for how long the share has been open.
	ownedSeconds uint32
}

// compare is positive if s is better evidence than o.
func (s standing) compare(o standing) int {
	return cmp.Or(
		cmp.Compare(s.reachesPingNode, o.reachesPingNode),
		cmp.Compare(s.clientRecency, o.clientRecency),
		cmp.Compare(s.ownedSeconds, o.ownedSeconds),
	)
}

// standingState holds this node's standing, and what it follows from.
type standingState struct {
	announced standing
	// lastWithoutShareAt is the last tick at which this node had no bucket open.
	lastWithoutShareAt time.Duration
	lastClientPacketAt time.Duration
	reachesPingNode    debouncer
	// lacksRouter is on while the link check gets no more answers, and lastWithRouterAt is the last tick
	// at which it was off.
	lacksRouter      debouncer
	lastWithRouterAt time.Duration
	// hasClientsWithoutRouter is set once clients have come although lacksRouter is on.
	hasClientsWithoutRouter bool
}

// NoteClientPackets records that the filter has admitted packets since the caller last looked. A caller
// that doubts whether they came from clients may give an earlier time, so that they count for less.
// In mode single the caller should look once a second. After a split, the director that served
// the clients then keeps the share.
func (c *Core) NoteClientPackets(now time.Duration) {
	c.now = max(c.now, now)
	c.standing.lastClientPacketAt = max(c.standing.lastClientPacketAt, now)
}

// updateStanding brings this node's standing up to date, at each tick. The standing does not
// change while another owner is heard, so that both decide their conflict by the same values.
func (c *Core) updateStanding() {
	if !c.cfg.Single {
		return
	}
	s := &c.standing
	s.reachesPingNode.update(c.now, c.health.reachablePingNodes > 0, pingNodeReturnDelay, 0)
	c.updateReachability()
	if !c.holder.HasOpen() {
		s.announced = standing{}
		s.lastWithoutShareAt = c.now
		return
	}
	if slices.ContainsFunc(c.peers, func(p *peer) bool { return c.isLiveDirector(p) && !p.heartbeat.Open.Empty() }) {
		return
	}
	if c.FollowsPrimary() {
		s.announced = c.standingOfPrimary()
		return
	}
	s.announced = standing{ownedSeconds: uint32((c.now - s.lastWithoutShareAt) / time.Second)}
	if s.reachesPingNode.isOn {
		s.announced.reachesPingNode = 1
	}
	if s.lastClientPacketAt > s.lastWithoutShareAt {
		silence := max(0, c.now-s.lastClientPacketAt-clientSilenceTolerance) / time.Second
		s.announced.clientRecency = uint16(max(1, reachableRecency-1-silence))
	}
	if !s.lacksRouter.isOn || s.hasClientsWithoutRouter {
		s.announced.clientRecency += reachableRecency
	}
}

// updateReachability finds out whether clients can reach this node. The router's answer shows that,
// and so do clients that come without it. Packets from before the router's loss show nothing, and
// neither do those that the caller doubts: a standby's probes also reach an owner that is cut off.
func (c *Core) updateReachability() {
	s := &c.standing
	hadRouter := c.link.lastReplyAt != longAgo
	s.lacksRouter.update(c.now, hadRouter && c.hasLostHosts(), 0, pingNodeReturnDelay)
	hasClientsNow := c.now-s.lastClientPacketAt <= clientSilenceTolerance
	switch {
	case !s.lacksRouter.isOn:
		s.lastWithRouterAt = c.now
		s.hasClientsWithoutRouter = false
	case hasClientsNow && s.lastClientPacketAt > s.lastWithRouterAt+clientReportPeriod:
		s.hasClientsWithoutRouter = true
	}
}

// compareStandings is positive if director a has a better standing than b. It is 0 if one of
// them announces none, as in other modes and in versions up to 0.2.0.
func (c *Core) compareStandings(a, b NodeID) int {
	x, aHasOne := c.standingOf(a)
	y, bHasOne := c.standingOf(b)
	if !aHasOne || !bHasOne {
		return 0
	}
	return x.compare(y)
}

func (c *Core) standingOf(id NodeID) (s standing, ok bool) {
	if id == c.id {
		return c.standing.announced, c.cfg.Single
	}
	if p := c.peer(id); p != nil {
		return p.heartbeat.standing, p.heartbeat.moreFlags&moreFlagStanding != 0
	}
	return s, false
}

// hasJustLostShare reports whether this node lost the share in a conflict a moment ago, in mode
// single. The assignment from its side of the split may still name it. So it begins no
// takeover until the master has had the time to replace that assignment.
func (c *Core) hasJustLostShare() bool {
	return c.cfg.Single && c.conflict.lostAt != 0 && c.now-c.conflict.lostAt < 3*c.maxLeaseWait
}

// isSplitHealing reports whether a director has only just come to be heard, in mode single or
// while only that director is degraded or has lost its hosts. Its refusal may overtake the heartbeat
// that shows the conflict, which a third director may send a whole tick later, and the winner must
// not close for it. A refusal still keeps the lease from being renewed.
func (c *Core) isSplitHealing() bool {
	return !c.usesMajorityQuorum() && slices.ContainsFunc(c.peers, func(p *peer) bool {
		if !p.isHeardDirector() || c.now-p.heardSince > 2*c.longestInterval() {
			return false
		}
		return c.cfg.Single || cmp.Or(c.compareHosts(c.id, p.id), c.compareDegradation(c.id, p.id)) > 0
	})
}
