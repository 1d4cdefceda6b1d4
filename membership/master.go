package membership

import (
	"cmp"
	"slices"
	"time"

	"saru/partition"
)

// planState has the assignment that this node follows.
type planState struct {
	current  *Assignment   // nil before the first
	adopted  time.Duration // when it became current
	mine     partition.Set // its buckets for this node
	since    Epoch         // this node's seniority
	parts    *Assignment   // a higher one, still incomplete
	gathered partition.Set // the buckets that parts has so far
}

// leaderState is for choosing the master, and for the master's work.
type leaderState struct {
	cands    []candidate   // buffer of fit
	senior   candidate     // the most senior director that hears all, if any
	doubted  partition.Set // claimed only to see whether their owners serve (M6)
	skewed   bool          // our assignment is uneven because of a cut (M5)
	skewedAt time.Duration // when that was last necessary
}

func (c *Core) epoch() (Epoch, uint64) {
	if c.plan.current == nil {
		return Epoch{}, 0
	}
	return c.plan.current.Epoch, c.plan.current.Hash
}

// wantEpoch asks p for the assignment of an epoch above ours (M3).
func (c *Core) wantEpoch(p *peer, e Epoch) {
	own, _ := c.epoch()
	if e.Compare(own) <= 0 || c.now-p.fetched < c.cfg.Interval/2 {
		return
	}
	p.fetched = c.now
	c.send(p.id, &Fetch{c.head(), e})
}

func (c *Core) fetchFrom(f *Fetch) {
	p := c.peer(f.From)
	if p == nil || c.plan.current == nil || c.now-p.answered < c.cfg.Interval/4 {
		return
	}
	p.answered = c.now
	c.sendAssignment(p.id)
}

// sendAssignment sends the current assignment, in as many parts as it needs.
func (c *Core) sendAssignment(to NodeID) {
	for first := 0; first < c.plan.current.Buckets; first += partOwners {
		part := *c.plan.current
		part.Header, part.First = c.head(), first
		part.Owner = c.plan.current.Owner[first:min(first+partOwners, part.Buckets)]
		c.send(to, &part)
	}
}

// applies reports whether a is for this share. Its buckets stay when the division changes.
func (c *Core) applies(a *Assignment) bool {
	p := c.peer(a.From)
	return a.Shape == c.cfg.Shape || p != nil && p.inc == a.Inc && !p.foreign() && c.sameBase(&p.hb)
}

// gather collects the parts of the highest assignment. It returns the whole assignment
// once a completes it, and nil before.
func (c *Core) gather(a *Assignment) *Assignment {
	if a.whole() || !c.applies(a) || a.Buckets != c.cfg.Buckets {
		return a
	}
	own, _ := c.epoch()
	g := c.plan.parts
	switch {
	case a.Epoch.Compare(own) <= 0, g != nil && a.Epoch.Compare(g.Epoch) < 0:
		return nil
	case g == nil || g.Epoch != a.Epoch || g.Hash != a.Hash:
		whole := *a
		whole.First, whole.Owner = 0, make([]uint8, a.Buckets)
		g, c.plan.parts, c.plan.gathered = &whole, &whole, partition.Set{}
	}
	copy(g.Owner[a.First:], a.Owner)
	for i := range a.Owner {
		c.plan.gathered.Add(a.First + i)
	}
	if c.plan.gathered.Len() < g.Buckets {
		return nil
	}
	c.plan.parts = nil
	return g
}

// adopt makes a higher assignment the current one (M3).
func (c *Core) adopt(a *Assignment) {
	if a = c.gather(a); a == nil {
		return
	}
	own, hash := c.epoch()
	switch d := a.Epoch.Compare(own); {
	case !c.applies(a) || len(a.Owner) != c.cfg.Buckets || a.Hash != a.contentHash():
		c.stats.BadAssignments++
		return
	case d == 0 && a.Hash != hash:
		c.stats.EpochConflicts++
		return
	case d <= 0:
		return
	}
	before := c.plan.current
	c.plan.current, c.plan.adopted, c.leader.doubted = a, c.now, partition.Set{}
	c.plan.mine = a.Owned(c.id, c.cfg.Incarnation)
	c.plan.since = c.seat(c.id, c.cfg.Incarnation, c.cfg.Weight).Since
	c.observeMoves(before)
	c.give()
}

// Owned returns the buckets that a gives to one incarnation of a node.
func (a *Assignment) Owned(id NodeID, inc uint64) partition.Set {
	var s partition.Set
	for b, i := range a.Owner {
		if seat := &a.Seats[i]; seat.Node == id && seat.Inc == inc {
			s.Add(b)
		}
	}
	return s
}

// Master returns the name of the master as this node sees it, or "".
func (c *Core) Master() string {
	if m := c.master(c.candidates()); m != nil {
		return m.name
	}
	return ""
}

// lead does the master's work, if this node is the master. It issues an assignment
// when the eligible members or their weights have changed. It first waits for its
// peers' highest assignment (M2).
func (c *Core) lead() {
	if !c.state.active() || c.operator.leaving {
		return
	}
	own, _ := c.epoch()
	for _, p := range c.peers {
		if !p.director() || p.hb.Epoch.Compare(own) <= 0 {
			continue
		}
		if !c.lostUs(p) && !c.replayed(p) {
			return
		}
		own = p.hb.Epoch // it cannot be asked; go above it
	}
	if c.follows() {
		return
	}
	if !c.hasQuorum() {
		return // it could not have a bucket opened
	}
	cs := c.candidates()
	mine := c.plan.current != nil && c.plan.current.Epoch.Issuer == c.cfg.Incarnation && c.plan.current.Epoch == own
	// A master beside a cut goes on until another has made an assignment: a director of a
	// version without FlagCut never will.
	stays := mine && c.majority() && len(cs) > 0 && cs[0].Node == c.id
	if m := c.master(cs); !stays && (m == nil || m.Node != c.id) {
		return
	}
	if next := c.plan.adopted + 2*c.cfg.Interval; c.plan.current != nil && !mine && c.now < next {
		c.later(next) // two rival masters must not answer each other at once
		return
	}
	if c.Frozen() && c.plan.current != nil && !c.lastResortEnds(cs) {
		if left := c.remaining(); len(left) > 0 {
			if len(left) == len(c.plan.current.Seats) && !c.stuck(left) {
				return
			}
			cs = left
		} else {
			cs = c.candidates()
		}
	}
	c.expirePin(cs)
	// A director without FlagChange adopts only assignments of its own shape (R8).
	same := mine && c.plan.current.Shape == c.cfg.Shape && c.sameSeats(cs) && !c.misplaced(cs)
	if uneven := c.uneven(cs); same && !uneven && !c.stuck(cs) {
		return
	}
	if !c.hearsAll() && (!c.majority() || !c.health.cut.on) {
		return // this node lacks the others' holdings, or they do not know the master yet
	}
	owners := c.divide(cs, mine)
	next := Epoch{own.Term, own.Counter + 1, c.cfg.Incarnation}
	if !mine {
		next = Epoch{own.Term + 1, 1, c.cfg.Incarnation}
	}
	if c.hasBug(sameEpoch) && mine {
		next = own
	}
	c.issue(next, cs, owners)
}

// follows reports whether a healthy, more senior director hears all, so that this node
// is not the master (M1). That is the usual case, and saves ranking all directors at
// every message. If it returns false, the ranking decides.
func (c *Core) follows() bool {
	if c.plan.current == nil || len(c.plan.current.Seats) == 0 {
		return false
	}
	first := &c.plan.current.Seats[0]
	p := c.peer(first.Node)
	if p == nil || p.inc != first.Inc || !c.meets(p) || p.has(FlagCut) || c.rankOf(p.hb.State, p.hb.Flags) != healthy {
		return false
	}
	return cmp.Or(first.Since.Compare(c.plan.since), cmp.Compare(p.hb.Name, c.cfg.Node)) < 0
}

func (c *Core) sameSeats(cs []candidate) bool {
	if len(cs) != len(c.plan.current.Seats) {
		return false
	}
	for i := range cs {
		if cs[i].Seat != c.plan.current.Seats[i] {
			return false
		}
	}
	return true
}

// owners returns each bucket's owner by the assignment. If another master issued it,
// the actual holders take precedence, so that few buckets move after a split.
func (c *Core) owners(mine bool) []string {
	var prev []string
	if c.plan.current != nil {
		names := make([]string, len(c.plan.current.Seats))
		for i := range names {
			names[i] = c.plan.current.Seats[i].Node.String()
		}
		for _, i := range c.plan.current.Owner {
			prev = append(prev, names[i])
		}
	}
	if mine || len(prev) == 0 {
		return prev
	}
	for _, p := range c.peers {
		if c.present(p) {
			name := p.id.String()
			for b := range p.hb.Open.All() {
				prev[min(b, len(prev)-1)] = name
			}
		}
	}
	name := c.id.String()
	for b := range c.kernel.open.All() {
		prev[b] = name
	}
	return prev
}

// divide returns each bucket's next owner. It moves as few buckets as possible.
func (c *Core) divide(cs []candidate, mine bool) []string {
	if c.cfg.Single {
		return slices.Repeat([]string{c.elect(cs, mine).String()}, c.cfg.Buckets)
	}
	var members []partition.Member
	for _, s := range cs {
		if !s.spare {
			members = append(members, partition.Member{Name: s.Node.String(), Weight: int(s.Weight)})
		}
	}
	prev := c.owners(mine)
	return c.toAble(partition.Assign(prev, members, c.cfg.Buckets), prev, cs)
}

func (c *Core) issue(e Epoch, cs []candidate, owners []string) {
	a := &Assignment{Header: c.head(), Epoch: e, Shape: c.cfg.Shape, Buckets: c.cfg.Buckets, Owner: make([]uint8, c.cfg.Buckets)}
	index := map[string]uint8{}
	for i, s := range cs {
		if s.Since == unlisted {
			s.Since = Epoch{Term: e.Term, Counter: e.Counter}
		}
		a.Seats = append(a.Seats, s.Seat)
		index[s.Node.String()] = uint8(i)
	}
	for b, owner := range owners {
		a.Owner[b] = index[owner]
	}
	a.Gone = c.gone(c.plan.current, a.Seats)
	a.Hash = a.contentHash()
	c.stats.AssignmentsMade++
	if c.hasBug(sameEpoch) && c.plan.current != nil && c.plan.current.Epoch == e {
		c.plan.current = nil
	}
	c.adopt(a)
	c.sendAssignment(0)
}
