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
//	endTakeBarrier: b joins the
//	  established set, which is read back
//	heartbeat with b in Rest         ──────►   bucketsToRelease: close b and read back;
//	                                             b stays in the established set
//	wantedBuckets: claim b           ◄──────   heartbeat without b; announce the half-open
//	  and wait for grant and Config.Settle       connections that began meanwhile
//	open b                           ──────►   endLingering: b leaves the established set
//	                                             once the taker serves and has caught up

// handoverState tracks this node's planned moves.
type handoverState struct {
	// taking are the buckets in the established set that their giver has not released yet.
	taking partition.Set
	// lingering are the buckets that stay in the established set after this node released
	// them.
	lingering partition.Set
	// releasedAt is when this node released each lingering bucket.
	releasedAt [MaxBuckets]time.Duration
	// halfOpenAnnouncedAt is the time of the last AnnounceHalfOpen before a release.
	halfOpenAnnouncedAt time.Duration
	// lastToken is the token of the newest Barrier or Enter.
	lastToken uint64
}

// prepareTakeovers requests the connections of buckets that are assigned to this node and
// still open at a peer (S1).
func (c *Core) prepareTakeovers() {
	c.handover.taking = c.handover.taking.Minus(c.kernel.open)
	if c.now-c.assignment.adoptedAt > c.cfg.Lease {
		// A move continues despite a newer assignment, but only for one lease (S3). The giver
		// may have released the bucket, and no other node is ready for it.
		c.handover.taking = c.handover.taking.Intersect(c.assignment.owned)
	} else if old := c.handover.taking.Minus(c.assignment.owned); !old.Empty() {
		// The move ends at once if the bucket's next owner is ready.
		for _, p := range c.peers {
			if p.isHeardDirector() && !c.isLongDeaf(p) {
				c.handover.taking = c.handover.taking.Minus(old.Intersect(p.hb.Rest).Intersect(c.assignment.current.Owned(p.id, p.inc)))
			}
		}
	}
	stops := !c.state.isActive() || c.kernel.closeAll || c.kernel.readBackFailed
	if stops {
		c.handover.taking = partition.Set{}
	}
	// A node that is leaving begins no move.
	if stops || c.operator.leaving {
		for _, p := range c.peers {
			p.takeBarrier = barrier{}
		}
		return
	}
	// A bucket may have a new holder by now, whose connections this node lacks.
	for _, p := range c.peers {
		if !c.handover.taking.Empty() && c.isLiveDirector(p) {
			c.handover.taking = c.handover.taking.Minus(p.hb.Open.Minus(p.syncedBuckets))
		}
	}
	c.advanceTakeBarriers()
}

// advanceTakeBarriers starts a barrier with each peer that has buckets open which are assigned
// to this node. It ends the barriers that have timed out, or whose peer is no longer heard.
func (c *Core) advanceTakeBarriers() {
	missing := c.assignment.owned.Minus(c.kernel.open).Minus(c.handover.taking)
	for _, p := range c.peers {
		if p.takeBarrier.token != 0 && (!p.heard || c.now-p.takeBarrier.startedAt >= c.cfg.BarrierWait) {
			if p.heard {
				c.reportBarrierTimeout(p)
			}
			c.endTakeBarrier(p)
			missing = c.assignment.owned.Minus(c.kernel.open).Minus(c.handover.taking)
		}
		if !p.heard {
			continue
		}
		if p.takeBarrier.token == 0 && !missing.Empty() {
			need := missing.Intersect(p.hb.Open)
			if need.Empty() || !c.isLiveDirector(p) || !c.hasQuorum() || !c.usesMajority() && !c.hearsAll() {
				continue
			}
			if c.hasBug(bugSkipsBarrier) {
				c.handover.taking, missing = c.handover.taking.Union(need), missing.Minus(need)
				continue
			}
			c.startBarrier(p, &p.takeBarrier, need, false)
		}
		if p.takeBarrier.token != 0 {
			c.requestWake(p.takeBarrier.startedAt + c.cfg.BarrierWait)
		}
	}
}

// halfOpenInterval is shorter than the second after which a client repeats a SYN.
const halfOpenInterval = 500 * time.Millisecond

// announceHalfOpenConns has the half-open connections announced for as long as the taker of a
// bucket may be waiting for them.
func (c *Core) announceHalfOpenConns() {
	if c.kernel.open.Empty() || c.assignment.owned.Contains(c.kernel.open) || c.now-c.assignment.adoptedAt >= c.cfg.BarrierWait {
		return
	}
	if c.handover.halfOpenAnnouncedAt < c.assignment.adoptedAt || c.now-c.handover.halfOpenAnnouncedAt >= halfOpenInterval {
		c.handover.halfOpenAnnouncedAt = c.now
		c.addAction(Action{Kind: AnnounceHalfOpen})
	}
}

// startBarrier requests a Barrier with p for the buckets in set, and records it in b. back is
// as in Action.
func (c *Core) startBarrier(p *peer, b *barrier, set partition.Set, back bool) {
	c.handover.lastToken++
	*b = barrier{c.handover.lastToken, c.now, set}
	c.addAction(Action{Kind: Barrier, N: c.handover.lastToken, To: p.id, Back: back})
}

func (c *Core) reportBarrierTimeout(p *peer) {
	c.stats.BarrierTimeouts++
	c.addEvent(Event{Kind: BarrierLate, Node: p.hb.Name})
}

// endTakeBarrier ends the wait for p's connections, and adds the buckets to the established
// set. After a timeout some connections are still missing. The filter then drops their packets
// without a reset.
func (c *Core) endTakeBarrier(p *peer) {
	c.handover.taking = c.handover.taking.Union(p.takeBarrier.buckets.Intersect(c.assignment.owned).Minus(c.kernel.open))
	p.syncedBuckets = p.syncedBuckets.Union(p.takeBarrier.buckets.Intersect(p.hb.Open))
	p.takeBarrier = barrier{}
}

// endLingerBarrier ends the lingering on the buckets that p has taken over.
func (c *Core) endLingerBarrier(p *peer) {
	if p.heard {
		c.handover.lingering = c.handover.lingering.Minus(p.lingerBarrier.buckets.Intersect(p.hb.Open))
	}
	p.lingerBarrier = barrier{}
}

// readyBuckets returns the buckets in the established set for which this node has all
// connections. It omits lingering buckets, whose newer connections are unknown here (S2).
func (c *Core) readyBuckets() partition.Set {
	if c.hasBug(bugLingeringIsReady) {
		return c.kernel.established
	}
	return c.kernel.established.Intersect(c.kernel.open.Union(c.handover.taking))
}

// bucketsToRelease returns the open buckets that their next owner is ready for (S2). A bucket
// without a taker stays open.
func (c *Core) bucketsToRelease() (s partition.Set) {
	if c.assignment.current == nil || c.assignment.owned.Contains(c.kernel.open) {
		return s
	}
	surplus := c.kernel.open.Minus(c.assignment.owned)
	if c.hasBug(bugReleaseWithoutTaker) {
		return surplus
	}
	for _, p := range c.peers {
		if !p.isHeardDirector() || c.isDeaf(p) || !p.hb.State.isActive() {
			continue
		}
		ready := surplus.Intersect(p.hb.Rest)
		if ready.Empty() {
			continue
		}
		// A bucket opened after p became ready has connections that p lacks.
		if heard := c.echoedHeartbeat(&p.hb); heard != nil {
			s = s.Union(ready.Intersect(heard.open).Intersect(c.assignment.current.Owned(p.id, p.inc)))
		}
	}
	return s
}

// endLingering removes released buckets from the established set (S5). That happens after
// Config.Linger if the taker serves and has caught up, and after Config.LingerMax in any case.
func (c *Core) endLingering() {
	open := c.kernel.open
	if c.kernel.applyPending {
		// kernel.open still has a released bucket until the read-back.
		open = c.kernel.pendingOpen
	}
	c.handover.lingering = c.handover.lingering.Minus(open)
	if c.handover.lingering.Empty() {
		return
	}
	var due partition.Set
	for b := range c.handover.lingering.All() {
		switch age := c.now - c.handover.releasedAt[b]; {
		case age >= c.cfg.LingerMax:
			c.handover.lingering.Remove(b)
		case age >= c.cfg.Linger:
			due.Add(b)
		}
	}
	for _, p := range c.peers {
		if p.lingerBarrier.token != 0 && (!p.heard || c.now-p.lingerBarrier.startedAt >= c.cfg.BarrierWait) {
			if p.heard {
				c.reportBarrierTimeout(p)
			}
			c.endLingerBarrier(p)
		}
		if !p.isHeardDirector() || p.lingerBarrier.token != 0 {
			continue
		}
		if served := due.Intersect(p.hb.Open).Intersect(c.handover.lingering); !served.Empty() {
			c.startBarrier(p, &p.lingerBarrier, served, true)
		}
	}
}

// finishLeaving ends a leave by closing everything. It does so once all buckets are handed
// over, or if no taker exists, or when Config.LeaveWithin has passed.
func (c *Core) finishLeaving() {
	if !c.operator.leaving || c.kernel.closeAll {
		return
	}
	idle := c.kernel.open.Empty() && c.handover.lingering.Empty() && c.handover.taking.Empty() && !c.kernel.applyPending
	if idle || !c.hasTaker() || c.now-c.operator.leaveRequestedAt > c.cfg.LeaveWithin {
		c.handover.taking, c.handover.lingering = partition.Set{}, partition.Set{}
		c.kernel.closeAll, c.report.closeReason = true, reasonLeaving
	}
}

// hasTaker reports whether some director could take the share.
func (c *Core) hasTaker() bool {
	for _, p := range c.peers {
		if p.isHeardDirector() && !c.isLongDeaf(p) && !p.hasFlag(FlagGoing) && p.hb.State.isActive() {
			return true
		}
	}
	return false
}
