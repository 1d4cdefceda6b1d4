package membership

import (
	"cmp"

	"saru/partition"
)

func (c *Core) epoch() (Epoch, uint64) {
	if c.assign == nil {
		return Epoch{}, 0
	}
	return c.assign.Epoch, c.assign.Hash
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
	if p == nil || c.assign == nil || c.now-p.answered < c.cfg.Interval/4 {
		return
	}
	p.answered = c.now
	c.tell(p.id)
}

// tell sends the assignment that is followed, in as many parts as it needs.
func (c *Core) tell(to NodeID) {
	for first := 0; first < c.assign.Buckets; first += partOwners {
		part := *c.assign
		part.Header, part.First = c.head(), first
		part.Owner = c.assign.Owner[first:min(first+partOwners, part.Buckets)]
		c.send(to, &part)
	}
}

// gather returns the assignment that a is, or completes as its last part; else
// nil. Of one assignment at a time, the highest, parts are kept.
func (c *Core) gather(a *Assignment) *Assignment {
	if a.whole() || a.Shape != c.cfg.Shape || a.Buckets != c.cfg.Buckets {
		return a
	}
	own, _ := c.epoch()
	g := c.parts
	switch {
	case a.Epoch.Compare(own) <= 0, g != nil && a.Epoch.Compare(g.Epoch) < 0:
		return nil
	case g == nil || g.Epoch != a.Epoch || g.Hash != a.Hash:
		whole := *a
		whole.First, whole.Owner = 0, make([]uint8, a.Buckets)
		g, c.parts, c.gathered = &whole, &whole, partition.Set{}
	}
	copy(g.Owner[a.First:], a.Owner)
	for i := range a.Owner {
		c.gathered.Add(a.First + i)
	}
	if c.gathered.Len() < g.Buckets {
		return nil
	}
	c.parts = nil
	return g
}

// adopt takes over a higher assignment. Giving up comes before gaining: what
// is not ours any more is closed, and said, before what is new is claimed.
func (c *Core) adopt(a *Assignment) {
	if a = c.gather(a); a == nil {
		return
	}
	own, hash := c.epoch()
	switch d := a.Epoch.Compare(own); {
	case a.Shape != c.cfg.Shape || len(a.Owner) != c.cfg.Buckets || a.Hash != a.contentHash():
		c.stats.BadAssignments++
		return
	case d == 0 && a.Hash != hash:
		c.stats.EpochConflicts++
		return
	case d <= 0:
		return
	}
	before := c.assign
	c.assign, c.adopted, c.doubted = a, c.now, partition.Set{}
	c.mine = a.Owned(c.id, c.cfg.Incarnation)
	c.since = c.seat(c.id, c.cfg.Incarnation, c.cfg.Weight).Since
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

// lead does the master's work, if this node is it: it makes a new assignment
// when the eligible members or their weights changed, after it has seen the
// highest that those it hears have (M2).
func (c *Core) lead() {
	if c.state != Ready && c.state != Draining || c.leaving {
		return
	}
	own, _ := c.epoch()
	for _, p := range c.peers {
		if !p.director() || p.hb.Epoch.Compare(own) <= 0 {
			continue
		}
		if !c.lostUs(p) && !c.ghost(p) {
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
	mine := c.assign != nil && c.assign.Epoch.Issuer == c.cfg.Incarnation && c.assign.Epoch == own
	// A master beside a cut goes on until another has made an assignment: a director of a
	// version without FlagCut never will.
	stays := mine && c.majority() && len(cs) > 0 && cs[0].Node == c.id
	if m := c.master(cs); !stays && (m == nil || m.Node != c.id) {
		return
	}
	if next := c.adopted + 2*c.cfg.Interval; c.assign != nil && !mine && c.now < next {
		c.later(next) // two that both take themselves for the master must not answer each other at once
		return
	}
	if c.Frozen() && c.assign != nil && !c.lastResortEnds(cs) {
		if left := c.remaining(); len(left) > 0 {
			if len(left) == len(c.assign.Seats) && !c.stuck(left) {
				return
			}
			cs = left
		} else {
			cs = c.candidates()
		}
	}
	same := mine && c.sameSeats(cs)
	if uneven := c.uneven(cs); same && !uneven && !c.stuck(cs) {
		return
	}
	if !c.hearsAll() && (!c.majority() || !c.cut.on) {
		return // who divides does not know what others have, or they do not yet know who leads
	}
	owners := c.divide(cs, mine)
	next := Epoch{own.Term, own.Counter + 1, c.cfg.Incarnation}
	if !mine {
		next = Epoch{own.Term + 1, 1, c.cfg.Incarnation}
	}
	if c.cfg.mutant&sameEpoch != 0 && mine {
		next = own
	}
	c.issue(next, cs, owners)
}

// follows reports whether a healthy senior that hears all is there, so that this node is
// not the master (M1). That is the usual case, and saves ranking all directors at every
// message. If it returns false, only the ranking can tell.
func (c *Core) follows() bool {
	if c.assign == nil || len(c.assign.Seats) == 0 {
		return false
	}
	first := &c.assign.Seats[0]
	p := c.peer(first.Node)
	if p == nil || p.inc != first.Inc || !c.meets(p) || p.has(FlagCut) || c.rankOf(p.hb.State, p.hb.Flags) != healthy {
		return false
	}
	return cmp.Or(first.Since.Compare(c.since), cmp.Compare(p.hb.Name, c.cfg.Node)) < 0
}

func (c *Core) sameSeats(cs []candidate) bool {
	if len(cs) != len(c.assign.Seats) {
		return false
	}
	for i := range cs {
		if cs[i].Seat != c.assign.Seats[i] {
			return false
		}
	}
	return true
}

// owners returns by whom each bucket is held: who the assignment says, or if
// it is another master's, who has it open, so that little moves after a split.
func (c *Core) owners(mine bool) []string {
	var prev []string
	if c.assign != nil {
		names := make([]string, len(c.assign.Seats))
		for i := range names {
			names[i] = c.assign.Seats[i].Node.String()
		}
		for _, i := range c.assign.Owner {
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
	for b := range c.open.All() {
		prev[b] = name
	}
	return prev
}

// divide returns who shall own each bucket: as few as possible move.
func (c *Core) divide(cs []candidate, mine bool) []string {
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
	a.Gone = c.gone(c.assign, a.Seats)
	a.Hash = a.contentHash()
	c.stats.AssignmentsMade++
	if c.cfg.mutant&sameEpoch != 0 && c.assign != nil && c.assign.Epoch == e {
		c.assign = nil
	}
	c.adopt(a)
	c.tell(0)
}
