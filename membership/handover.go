package membership

import (
	"time"

	"saru/partition"
)

// This file moves a bucket b from a living giver to a taker (rules S). The taker serves b's
// established flows before the giver stops admitting new ones:
//
//	taker                                      giver
//	prepareTakeovers: b is assigned here       announceHalfOpenConns, repeatedly,
//	  and open at the giver, so Barrier          until the taker is ready
//	endTakeoverBarrier: b joins the
//	  established set, which is read back
//	heartbeat with b in Rest         ──────►   bucketsToRelease: close b and read back;
//	                                             b stays in the established set
//	wantedBuckets: claim b           ◄──────   heartbeat without b; announce the half-open
//	  and wait for grant and Config.Settle       connections that began meanwhile
//	open b                           ──────►   endLingering: b leaves the established set
//	                                             once the taker serves and has caught up

// handoverState tracks this node's planned moves.
type handoverState struct {
	// incomingBuckets are the buckets that this node is taking over. It already admits their
	// established flows, but their giver has not released them yet.
	incomingBuckets partition.Set
	// lingeringBuckets are the buckets that this node has handed over, but whose established
	// flows it still admits.
	lingeringBuckets partition.Set
	// interruptedBuckets are the buckets that this node had to close, and in which it may still
	// have local connections. They linger as soon as this node can have a lease again.
	interruptedBuckets partition.Set
	// releasedAtByBucket is when this node released each lingering bucket.
	releasedAtByBucket [MaxBuckets]time.Duration
	// halfOpenAnnouncedAt is the time of the last AnnounceHalfOpen before a release.
	halfOpenAnnouncedAt time.Duration
	// lastActionToken is the token of the newest action Barrier or Enter. The caller's answer
	// repeats the token.
	lastActionToken uint64
}

// prepareTakeovers requests the connections of buckets that are assigned to this node and still
// open at a peer (rule S1).
func (c *Core) prepareTakeovers() {
	h := &c.handover
	h.incomingBuckets = h.incomingBuckets.Minus(c.holder.Open())
	c.endReassignedTakeovers()
	switch {
	case !c.mayHoldBuckets():
		h.incomingBuckets = partition.Set{}
		c.cancelTakeoverBarriers()
	case c.refusesBuckets():
		// A node that is leaving or withdrawn begins no move.
		c.cancelTakeoverBarriers()
	default:
		// A bucket may have a new holder by now, whose connections this node lacks.
		for _, p := range c.peers {
			if !h.incomingBuckets.Empty() && c.isLiveDirector(p) {
				h.incomingBuckets = h.incomingBuckets.Minus(p.heartbeat.Open.Minus(p.syncedBuckets))
			}
		}
		c.advanceTakeoverBarriers()
	}
}

// endReassignedTakeovers gives up the incoming buckets that a newer assignment gives to another
// director. It waits until that director is ready, for one lease at most (rule S3): the giver may
// have released the bucket, and no other node is ready for it.
func (c *Core) endReassignedTakeovers() {
	h := &c.handover
	if c.now-c.assignment.adoptedAt > c.cfg.Lease {
		h.incomingBuckets = h.incomingBuckets.Intersect(c.assignment.ownedBuckets)
		return
	}
	reassigned := h.incomingBuckets.Minus(c.assignment.ownedBuckets)
	if reassigned.Empty() {
		return
	}
	for _, p := range c.peers {
		if p.isHeardDirector() && !c.isDeafForWholeLease(p) {
			ready := p.heartbeat.Rest.Intersect(c.assignment.current.Owned(p.id, p.incarnation))
			h.incomingBuckets = h.incomingBuckets.Minus(reassigned.Intersect(ready))
		}
	}
}

func (c *Core) cancelTakeoverBarriers() {
	for _, p := range c.peers {
		p.takeoverBarrier = syncBarrier{}
	}
}

// advanceTakeoverBarriers starts to fetch the connections of each peer that has buckets open
// which are assigned to this node. It stops waiting for a peer after Config.BarrierWait, or
// when the peer is no longer heard.
func (c *Core) advanceTakeoverBarriers() {
	missing := c.assignment.ownedBuckets.Minus(c.holder.Open()).Minus(c.handover.incomingBuckets)
	for _, p := range c.peers {
		if c.giveUpOnBarrier(p, &p.takeoverBarrier) {
			c.endTakeoverBarrier(p)
			missing = c.assignment.ownedBuckets.Minus(c.holder.Open()).Minus(c.handover.incomingBuckets)
		}
		if !p.isHeard() {
			continue
		}
		if p.takeoverBarrier.token == 0 && !missing.Empty() {
			need := missing.Intersect(p.heartbeat.Open)
			if need.Empty() || !c.mayBeginTakeoverFrom(p) {
				continue
			}
			if c.cfg.HasLocalConns {
				// There are no connections to fetch.
				p.takeoverBarrier.buckets = need
				missing = missing.Minus(need)
				c.endTakeoverBarrier(p)
				continue
			}
			c.startBarrier(p, &p.takeoverBarrier, need, false)
		}
		if p.takeoverBarrier.token != 0 {
			c.requestWake(p.takeoverBarrier.startedAt + c.cfg.BarrierWait)
		}
	}
}

// mayBeginTakeoverFrom reports whether p serves, and this node could get the votes for p's buckets.
func (c *Core) mayBeginTakeoverFrom(p *peer) bool {
	switch {
	case c.hasJustLostShare(), !c.isLiveDirector(p):
		return false
	case c.usesMajorityQuorum():
		return c.hasQuorum()
	}
	return c.hearsAllDirectors()
}

// halfOpenAnnounceInterval is how often a giver announces its half-open connections during a
// move. It is shorter than the second after which a client repeats a SYN.
const halfOpenAnnounceInterval = 500 * time.Millisecond

// announceHalfOpenConns asks the caller to send this node's half-open connections to the
// peers, again and again while the taker of a bucket may be waiting for them.
func (c *Core) announceHalfOpenConns() {
	if c.now-c.assignment.adoptedAt >= c.cfg.BarrierWait || c.assignment.ownedBuckets.Contains(c.holder.Open()) {
		return
	}
	lastAt := c.handover.halfOpenAnnouncedAt
	if lastAt < c.assignment.adoptedAt || c.now-lastAt >= halfOpenAnnounceInterval {
		c.handover.halfOpenAnnouncedAt = c.now
		c.addAction(Action{Kind: AnnounceHalfOpen})
	}
}

// startBarrier asks the caller to synchronise connections with p, for the buckets in set, and
// records the wait in b. back gives the direction, like Action.Back.
func (c *Core) startBarrier(p *peer, b *syncBarrier, set partition.Set, back bool) {
	c.handover.lastActionToken++
	*b = syncBarrier{c.handover.lastActionToken, c.now, set}
	c.addAction(Action{Kind: Barrier, N: c.handover.lastActionToken, To: p.id, Back: back})
}

// giveUpOnBarrier reports whether the wait b for p must end without an answer. It makes an event of
// a timeout.
func (c *Core) giveUpOnBarrier(p *peer, b *syncBarrier) bool {
	switch {
	case b.token == 0:
		return false
	case !p.isHeard():
		return true
	case c.now-b.startedAt >= c.cfg.BarrierWait:
		c.reportBarrierTimeout(p)
		return true
	}
	return false
}

func (c *Core) reportBarrierTimeout(p *peer) {
	c.stats.BarrierTimeouts++
	c.addEvent(Event{Kind: BarrierLate, Node: p.heartbeat.Name})
}

// endTakeoverBarrier ends the wait for p's connections, and adds the buckets to the established
// set. After a timeout some connections are still missing. The filter then drops their packets
// without a reset.
func (c *Core) endTakeoverBarrier(p *peer) {
	stillMissing := p.takeoverBarrier.buckets.Intersect(c.assignment.ownedBuckets).Minus(c.holder.Open())
	c.handover.incomingBuckets = c.handover.incomingBuckets.Union(stillMissing)
	p.syncedBuckets = p.syncedBuckets.Union(p.takeoverBarrier.buckets.Intersect(p.heartbeat.Open))
	p.takeoverBarrier = syncBarrier{}
}

// endLingerBarrier ends the wait until p has this node's connections. This node then stops
// admitting the established flows of the buckets that p has taken over.
func (c *Core) endLingerBarrier(p *peer) {
	if p.isHeard() {
		c.handover.lingeringBuckets = c.handover.lingeringBuckets.Minus(p.lingerBarrier.buckets.Intersect(p.heartbeat.Open))
	}
	p.lingerBarrier = syncBarrier{}
}

// fullySyncedBuckets returns the buckets whose established flows this node admits, and for
// which it has all connections. It omits buckets that it has handed over, whose newer
// connections are unknown here (rule S2), unless the connections are local.
func (c *Core) fullySyncedBuckets() partition.Set {
	announced := c.holder.Open().Union(c.handover.incomingBuckets)
	if c.cfg.HasLocalConns {
		// The peers must know where this node lingers, so that they leave its connections alone
		// (rule S7). For a bucket that is assigned here, they would take that for readiness.
		announced = announced.Union(c.handover.lingeringBuckets.Minus(c.assignment.ownedBuckets))
	}
	return c.holder.ReadBack().Established.Intersect(announced)
}

// bucketsToRelease returns the open buckets that their next owner is ready for (rule S2). A
// bucket without a taker stays open.
func (c *Core) bucketsToRelease() (s partition.Set) {
	if c.assignment.current == nil || c.assignment.ownedBuckets.Contains(c.holder.Open()) {
		return s
	}
	surplus := c.holder.Open().Minus(c.assignment.ownedBuckets)
	for _, p := range c.peers {
		if !p.isHeardDirector() || !p.heartbeat.State.isActive() {
			continue
		}
		if c.isDeaf(p) && !c.canGainLate(p) {
			// p would not get this node's grant.
			continue
		}
		if epoch, _ := c.currentEpoch(); c.cfg.HasLocalConns && p.heartbeat.Epoch != epoch {
			// p may only be lingering on buckets that it does not know to be its own again.
			continue
		}
		// A bucket that p has open too is in conflict after a split, and p lacks its connections.
		ready := surplus.Intersect(p.heartbeat.Rest).Minus(p.heartbeat.Open)
		if ready.Empty() {
			continue
		}
		// A bucket opened after p became ready has connections that p lacks.
		if heard := c.echoedHeartbeat(&p.heartbeat); heard != nil {
			s = s.Union(ready.Intersect(heard.Open()).Intersect(c.assignment.current.Owned(p.id, p.incarnation)))
		}
	}
	return s
}

// lingersAfterRelease reports whether this node goes on admitting the established flows of a
// bucket that it hands over (rule S5). A single owner's local connections gain nothing by that,
// because their packets go to the new owner alone.
func (c *Core) lingersAfterRelease() bool {
	return !c.cfg.Single || !c.cfg.HasLocalConns
}

// endLingering stops admitting the established flows of buckets that were handed over (rule
// S5). That happens after Config.Linger if the taker serves and has this node's connections,
// and after Config.LingerMax in any case.
func (c *Core) endLingering() {
	open := c.holder.Open()
	if c.holder.IsApplying() {
		// Holder.Open still has a released bucket until the read-back.
		open = c.holder.Pending().Open
	}
	c.handover.lingeringBuckets = c.handover.lingeringBuckets.Minus(open)
	if c.handover.lingeringBuckets.Empty() {
		return
	}
	if c.cfg.HasLocalConns {
		c.endLingeringBeforeLeave()
		return
	}
	var due partition.Set
	for b := range c.handover.lingeringBuckets.All() {
		switch age := c.now - c.handover.releasedAtByBucket[b]; {
		case age >= c.cfg.LingerMax:
			c.handover.lingeringBuckets.Remove(b)
		case age >= c.cfg.Linger:
			due.Add(b)
		}
	}
	for _, p := range c.peers {
		if c.giveUpOnBarrier(p, &p.lingerBarrier) {
			c.endLingerBarrier(p)
		}
		if !p.isHeardDirector() || p.lingerBarrier.token != 0 {
			continue
		}
		if served := due.Intersect(p.heartbeat.Open).Intersect(c.handover.lingeringBuckets); !served.Empty() {
			c.startBarrier(p, &p.lingerBarrier, served, true)
		}
	}
}

// finishLeaving ends a leave by closing everything. It does so once all buckets are handed
// over, or if no taker exists, or when Config.LeaveWithin has passed.
func (c *Core) finishLeaving() {
	if !c.operator.leaveRequested || c.holder.IsClosingAll() {
		return
	}
	isMoving := !c.handover.lingeringBuckets.Empty() || !c.handover.incomingBuckets.Empty()
	isDone := !c.holder.HasOpen() && !isMoving && !c.holder.IsApplying()
	if isDone || !c.canAnyPeerTakeOver() || c.now-c.operator.leaveRequestedAt > c.cfg.LeaveWithin {
		c.handover.incomingBuckets = partition.Set{}
		c.handover.lingeringBuckets = partition.Set{}
		c.holder.CloseAll()
		c.reporting.closeReason = reasonLeaving
	}
}

// canAnyPeerTakeOver reports whether some director could take the share.
func (c *Core) canAnyPeerTakeOver() bool {
	for _, p := range c.peers {
		acceptsBuckets := p.heartbeat.State.isActive() && !p.hasFlag(FlagGoing)
		if p.isHeardDirector() && acceptsBuckets && !c.isDeafForWholeLease(p) {
			return true
		}
	}
	return false
}
