package membership

import (
	"time"

	"saru/partition"
)

// A verdict is the result of the answers to one sent heartbeat.
type verdict struct {
	heard   bool          // the quorum has answered
	keep    partition.Set // open buckets that may stay open
	gain    partition.Set // wanted buckets that may be opened
	refused partition.Set // buckets that the quorum refused

	switches bool // the division that was asked for may be kept alone
}

// granted judges the answers to one sent heartbeat.
func (c *Core) granted(s *sentHB) verdict {
	var v verdict
	if c.majority() {
		v = c.grantedByMajority(s)
	} else {
		v = c.grantedByAll(s)
	}
	if c.blocked() {
		v.gain = partition.Set{}
	}
	if c.hasBug(refusedIsAbsent) {
		v.refused = partition.Set{}
	}
	return v
}

// grantedByMajority judges by H5: the grants of a majority of the voters, of
// which this node may be one.
func (c *Core) grantedByMajority(s *sentHB) verdict {
	var yes, no tally
	count, need := 0, c.quorum()
	if s.own && c.votes(c.id) {
		count++
		yes.add(s.open.Union(s.want), need)
	}
	for i := range s.acks {
		a := &s.acks[i]
		if !c.votes(a.from) {
			continue
		}
		count++
		granted := a.granted
		if c.hasBug(refusedIsAbsent) {
			granted = granted.Union(a.refused)
		}
		yes.add(granted, need)
		if s.refused {
			no.add(a.refused, need)
		}
	}
	by := yes.atLeast(need)
	return verdict{
		heard: count >= need, keep: s.open.Intersect(by), gain: s.want.Intersect(by),
		refused: no.atLeast(len(c.cfg.Voters) - need + 1), switches: c.consented(s),
	}
}

// A tally counts, for each bucket, the sets that have it.
type tally struct {
	n    int
	sets [MaxNodes/2 + 1]partition.Set // sets[i] has the buckets counted more than i times
}

// add counts one more set. Counts saturate at most.
func (t *tally) add(s partition.Set, most int) {
	t.n++
	for i := min(t.n, most) - 1; i > 0; i-- {
		t.sets[i] = t.sets[i].Union(t.sets[i-1].Intersect(s))
	}
	t.sets[0] = t.sets[0].Union(s)
}

func (t *tally) atLeast(n int) partition.Set { return t.sets[n-1] }

// grantedByAll judges by H6. Keeping needs the answer of every peer that is heard and
// not suspected. Gaining needs the grant of every peer, and of every node that they
// list.
func (c *Core) grantedByAll(s *sentHB) verdict {
	v := verdict{heard: true, keep: s.open, gain: s.want}
	gaining := !s.want.Empty() || s.asks != 0
	for i := range s.acks {
		a := &s.acks[i]
		if !gaining && !s.refused {
			break // the usual case; operations on sets are expensive
		}
		if p := c.peer(a.from); p != nil && (p.left || p.has(FlagWitness) || c.hasBug(ineligibleIsFree) && p.heard && p.hb.State != Ready) {
			continue
		}
		v.refused = v.refused.Union(a.refused)
		yes := a.granted
		if c.hasBug(refusedIsAbsent) {
			yes = yes.Union(a.refused)
		}
		v.gain = v.gain.Intersect(yes)
	}
	for _, p := range c.peers {
		parting := c.parting(p)
		if !p.director() && !parting || p.hb.State != Ready && c.hasBug(ineligibleIsFree) {
			continue
		}
		if !v.heard && !gaining {
			break
		}
		replayed := c.replayed(p)
		if !parting && !s.answered(p.id) {
			if !c.deafTo(p, s) && !c.suspected(p) && c.proven(p) {
				v.heard = false
			}
			if gaining && !c.staysDeaf(p) && !replayed {
				gaining = false
			}
		}
		for _, e := range p.hb.Heard {
			if !gaining {
				break
			}
			if e.Node != c.id && !replayed && !s.answered(e.Node) && !c.needless(e) && !(parting && c.heardToo(e)) {
				gaining = false
			}
		}
	}
	if !gaining {
		v.gain = partition.Set{}
	}
	v.switches = gaining && c.consented(s)
	v.refused = v.refused.Minus(c.conflict.won)
	if c.underShortLease() {
		v.heard = c.renewsShort(s)
	}
	if !v.heard {
		v.keep = partition.Set{}
	}
	v.keep = v.keep.Minus(v.refused)
	return v
}

// staysDeaf reports whether p hears nobody, and still said so when it could have heard this
// node for L_w (H6). A director that served alone lists nobody either, and may have stalled
// with a live lease before it could answer a newcomer.
func (c *Core) staysDeaf(p *peer) bool {
	return c.hearsNobody(p) && (p.lastRx-max(c.join.spokeAt, p.since) > c.silence(p) || c.hasBug(aloneIsDeaf))
}

// parting reports whether p is a director that left or stepped aside within L_w. The
// nodes on its list may still have a lease (H6).
func (c *Core) parting(p *peer) bool {
	return p.left && !c.hasBug(forgetsTheParted) && !p.has(FlagWitness) && c.silentFor(p) <= c.silence(p)
}

// heardToo reports whether this node has heard the heartbeat that e names, or a newer
// one. It can then rely on its own count of that node's silence.
func (c *Core) heardToo(e Echo) bool {
	p := c.peer(e.Node)
	return p != nil && p.known && p.inc == e.Inc && p.hb.N >= e.N
}

// deafTo reports whether deafness excuses p's missing answer to s. Some other node
// must hear us. After a lease of deafness p may be taking over, so that node must have
// answered s itself (H6).
func (c *Core) deafTo(p *peer, s *sentHB) bool {
	if !c.deaf(p) || !c.othersHearUs(p) {
		return false
	}
	return !c.lostUs(p) || c.hasBug(oldVouchers) || c.pinged(p) || len(s.acks) > 0
}

// needless reports whether quorum lan can do without the vote of a node that a peer
// lists. That node has left, is a witness, or hears nobody.
func (c *Core) needless(e Echo) bool {
	p := c.peer(e.Node)
	return p != nil && p.known && p.inc == e.Inc && (p.left || p.has(FlagWitness) || c.hearsNobody(p) && !c.hasBug(waitsForTheDeaf))
}

func (s *sentHB) answered(id NodeID) bool {
	for i := range s.acks {
		if s.acks[i].from == id {
			return true
		}
	}
	return false
}

// conflictState tracks the buckets that were open twice after a split.
type conflictState struct {
	since    time.Duration // 0: there is no conflict
	won      partition.Set // kept by this node; their refusals are ignored
	wonUntil time.Duration
}

// settleConflicts decides the buckets that both this node and a peer have open, as
// after a healed split. The loser closes them. Voters that promised them to the loser
// refuse them for a while; the winner ignores that.
func (c *Core) settleConflicts() {
	if c.now > c.conflict.wonUntil {
		c.conflict.won = partition.Set{}
	}
	if c.majority() || c.kernel.open.Empty() || c.kernel.closeAll || c.paused() {
		return
	}
	var won, lost partition.Set
	for _, p := range c.peers {
		if !p.director() || !c.mutual(p) || p.has(FlagPaused) {
			continue
		}
		both := c.kernel.open.Intersect(p.hb.Open)
		if c.estranged(p) && !p.hb.Open.Empty() {
			both = c.kernel.open // any of them may have the same flows as p's (R9)
		}
		if both.Empty() {
			continue
		}
		w := c.winning(p, both)
		won, lost = won.Union(w), lost.Union(both.Minus(w))
		if c.conflict.since == 0 {
			c.note(Event{Kind: Conflicted, Node: p.hb.Name, Buckets: both})
		}
	}
	c.countConflict(won.Union(lost))
	won = won.Minus(lost)
	if !won.Empty() && c.now-c.lease.confirmAt <= c.cfg.Lease/2 {
		c.conflict.won = c.conflict.won.Union(won)
		c.conflict.wonUntil = c.now + 2*c.cfg.Interval
	}
	c.conflict.won = c.conflict.won.Minus(lost)
	c.giveUp(lost, whySplit)
}

func (c *Core) countConflict(both partition.Set) {
	switch {
	case both.Empty() && c.conflict.since != 0:
		c.stats.ConflictMicros += uint64((c.now - c.conflict.since).Microseconds())
		c.conflict.since = 0
	case !both.Empty() && c.conflict.since == 0:
		c.stats.Conflicts += uint64(both.Len())
		c.conflict.since = c.now
	}
}

// winning returns the buckets of both that this node keeps. Both sides decide by the
// same facts: their newest heartbeats.
func (c *Core) winning(p *peer, both partition.Set) partition.Set {
	if p.hb.State == Fenced || c.hasBug(bothKeep) {
		return both
	}
	var win, lose partition.Set
	if own, hash := c.epoch(); own == p.hb.Epoch && hash == p.hb.Hash && c.plan.current != nil && !c.estranged(p) {
		win, lose = both.Intersect(c.plan.mine), both.Intersect(c.plan.current.Owned(p.id, p.inc))
	}
	if c.outranks(p) {
		return both.Minus(lose)
	}
	return win
}

func (c *Core) outranks(p *peer) bool {
	seats := 0
	if c.plan.current != nil {
		seats = len(c.plan.current.Seats)
	}
	if s := int(p.hb.Seats); seats != s {
		return seats > s
	}
	if d := c.plan.since.Compare(p.hb.Since); d != 0 {
		return d < 0
	}
	return c.cfg.Node < p.hb.Name
}
