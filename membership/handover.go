package membership

import (
	"time"

	"saru/partition"
)

// Hand-over of a bucket from a living director to another, make before break:
//
//	taker                                  giver
//	prepare: the assignment says mine,     give: Give, the handshakes so far, until
//	  the giver has it open: Barrier         the taker is ready
//	caughtUp: rest += b, read back
//	heartbeat: rest(b)            ──────►  releases: open -= b, read back; rest stays
//	wants, granted, settle        ◄──────  heartbeat without b; Give, those begun since
//	open += b                     ──────►  endLinger: after a while, when the taker
//	                                       serves and has caught up: rest -= b

// handoverState tracks this node's planned moves.
type handoverState struct {
	taking    partition.Set             // in rest before the giver releases them
	lingering partition.Set             // in rest after this node released them
	lingerAt  [MaxBuckets]time.Duration // when it did
	gaveAt    time.Duration             // of the last Give before a release
	token     uint64                    // of the newest Barrier
}

// prepare requests the connections of buckets that are assigned to this node and still
// open at a peer (S1).
func (c *Core) prepare() {
	c.handover.taking = c.handover.taking.Minus(c.kernel.open)
	if c.now-c.plan.adopted > c.cfg.Lease {
		// For one lease a move continues despite a newer assignment (S3). The giver may
		// have released the bucket, and no other node is ready.
		c.handover.taking = c.handover.taking.Intersect(c.plan.mine)
	} else if old := c.handover.taking.Minus(c.plan.mine); !old.Empty() {
		for _, p := range c.peers { // stop if the next owner is ready
			if p.director() && !c.lostUs(p) {
				c.handover.taking = c.handover.taking.Minus(old.Intersect(p.hb.Rest).Intersect(c.plan.current.Owned(p.id, p.inc)))
			}
		}
	}
	stops := !c.state.active() || c.kernel.closeAll || c.kernel.unknown
	if stops {
		c.handover.taking = partition.Set{}
	}
	if stops || c.operator.leaving { // a leaving node begins no move
		for _, p := range c.peers {
			p.in = barrier{}
		}
		return
	}
	for _, p := range c.peers { // a bucket may have a new holder by now
		if !c.handover.taking.Empty() && c.present(p) {
			c.handover.taking = c.handover.taking.Minus(p.hb.Open.Minus(p.gave))
		}
	}
	missing := c.plan.mine.Minus(c.kernel.open).Minus(c.handover.taking)
	for _, p := range c.peers {
		if p.in.token != 0 && (!p.heard || c.now-p.in.at >= c.cfg.BarrierWait) {
			if p.heard {
				c.lateBarrier(p)
			}
			c.caughtUp(p)
			missing = c.plan.mine.Minus(c.kernel.open).Minus(c.handover.taking)
		}
		if !p.heard {
			continue
		}
		if p.in.token == 0 && !missing.Empty() {
			need := missing.Intersect(p.hb.Open)
			if need.Empty() || !c.present(p) || !c.hasQuorum() || !c.majority() && !c.hearsAll() {
				continue
			}
			if c.hasBug(noBarrier) {
				c.handover.taking, missing = c.handover.taking.Union(need), missing.Minus(need)
				continue
			}
			c.wait(p, &p.in, need, false)
		}
		if p.in.token != 0 {
			c.later(p.in.at + c.cfg.BarrierWait)
		}
	}
}

// giveEvery is shorter than the second after which a client repeats a SYN.
const giveEvery = 500 * time.Millisecond

// give has half-open connections announced while the taker of a bucket may be waiting
// for them.
func (c *Core) give() {
	if c.kernel.open.Empty() || c.plan.mine.Contains(c.kernel.open) || c.now-c.plan.adopted >= c.cfg.BarrierWait {
		return
	}
	if c.handover.gaveAt < c.plan.adopted || c.now-c.handover.gaveAt >= giveEvery {
		c.handover.gaveAt = c.now
		c.do(Action{Kind: Give})
	}
}

// wait starts waiting for a barrier with p on behalf of set.
func (c *Core) wait(p *peer, b *barrier, set partition.Set, back bool) {
	c.handover.token++
	*b = barrier{c.handover.token, c.now, set}
	c.do(Action{Kind: Barrier, N: c.handover.token, To: p.id, Back: back})
}

func (c *Core) lateBarrier(p *peer) {
	c.stats.BarrierTimeouts++
	c.note(Event{Kind: BarrierLate, Node: p.hb.Name})
}

// caughtUp ends the barrier with p, and adds its buckets to rest. After a timeout some
// connections are still missing; the backstop drops their packets without a reset.
func (c *Core) caughtUp(p *peer) {
	c.handover.taking = c.handover.taking.Union(p.in.set.Intersect(c.plan.mine).Minus(c.kernel.open))
	p.gave = p.gave.Union(p.in.set.Intersect(p.hb.Open))
	p.in = barrier{}
}

// caughtBack ends the lingering on the buckets that p has taken over.
func (c *Core) caughtBack(p *peer) {
	if p.heard {
		c.handover.lingering = c.handover.lingering.Minus(p.back.set.Intersect(p.hb.Open))
	}
	p.back = barrier{}
}

// ready returns the buckets in rest for which this node has all connections. It omits
// lingering buckets, whose newer connections are unknown here (S2).
func (c *Core) ready() partition.Set {
	if c.hasBug(lingeringIsReady) {
		return c.kernel.rest
	}
	return c.kernel.rest.Intersect(c.kernel.open.Union(c.handover.taking))
}

// releases returns the open buckets that their next owner is ready for (S2). A bucket
// without a taker stays open.
func (c *Core) releases() (s partition.Set) {
	if c.plan.current == nil || c.plan.mine.Contains(c.kernel.open) {
		return s
	}
	surplus := c.kernel.open.Minus(c.plan.mine)
	if c.hasBug(noTaker) {
		return surplus
	}
	for _, p := range c.peers {
		if !p.director() || c.deaf(p) || !p.hb.State.active() {
			continue
		}
		ready := surplus.Intersect(p.hb.Rest)
		if ready.Empty() {
			continue
		}
		// A bucket opened after p became ready has connections that p lacks.
		if heard := c.echo(&p.hb); heard != nil {
			s = s.Union(ready.Intersect(heard.open).Intersect(c.plan.current.Owned(p.id, p.inc)))
		}
	}
	return s
}

// endLinger removes released buckets from rest (S5). That happens after Config.Linger
// if the taker serves and has caught up, and after LingerMax in any case.
func (c *Core) endLinger() {
	open := c.kernel.open
	if c.kernel.applying {
		open = c.kernel.asked // kernel.open has a released bucket until the read-back
	}
	c.handover.lingering = c.handover.lingering.Minus(open)
	if c.handover.lingering.Empty() {
		return
	}
	var due partition.Set
	for b := range c.handover.lingering.All() {
		switch age := c.now - c.handover.lingerAt[b]; {
		case age >= c.cfg.LingerMax:
			c.handover.lingering.Remove(b)
		case age >= c.cfg.Linger:
			due.Add(b)
		}
	}
	for _, p := range c.peers {
		if p.back.token != 0 && (!p.heard || c.now-p.back.at >= c.cfg.BarrierWait) {
			if p.heard {
				c.lateBarrier(p)
			}
			c.caughtBack(p)
		}
		if !p.director() || p.back.token != 0 {
			continue
		}
		if served := due.Intersect(p.hb.Open).Intersect(c.handover.lingering); !served.Empty() {
			c.wait(p, &p.back, served, true)
		}
	}
}

// depart ends a leave by closing everything. It does so once all buckets are handed
// over, no taker exists, or Config.LeaveWithin has passed.
func (c *Core) depart() {
	if !c.operator.leaving || c.kernel.closeAll {
		return
	}
	idle := c.kernel.open.Empty() && c.handover.lingering.Empty() && c.handover.taking.Empty() && !c.kernel.applying
	if idle || !c.hasTaker() || c.now-c.operator.leaveAt > c.cfg.LeaveWithin {
		c.handover.taking, c.handover.lingering = partition.Set{}, partition.Set{}
		c.kernel.closeAll, c.report.closeWhy = true, whyLeaving
	}
}

// hasTaker reports whether some director could take the share.
func (c *Core) hasTaker() bool {
	for _, p := range c.peers {
		if p.director() && !c.lostUs(p) && !p.has(FlagGoing) && p.hb.State.active() {
			return true
		}
	}
	return false
}
