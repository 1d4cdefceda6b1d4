package membership

import (
	"slices"

	"saru/partition"
)

// Under majority a director keeps its seat while a majority of the voters hears it, also
// where the master does not (M6).

// addApart adds the directors that have a seat and a quorum, but no contact with this
// node. Otherwise the two would take turns to divide the share without each other.
func (c *Core) addApart(cs []candidate) []candidate {
	if !c.majority() || c.plan.current == nil {
		return cs
	}
	for _, s := range c.plan.current.Seats {
		p := c.peer(s.Node)
		if s.Node == c.id || p != nil && (c.meets(p) || p.left && p.inc == s.Inc) {
			continue
		}
		r, open := healthy, true // as far as is known
		if p != nil && p.heard {
			r, open = c.rankOf(p.hb.State, p.hb.Flags), !p.hb.Open.Empty()
		}
		if r != unfit && c.othersHear(&s) && !c.vacant(&s) {
			cs = append(cs, candidate{Seat: s, name: c.nameOf(s.Node), rank: r, open: open, cut: true, apart: true})
		}
	}
	return cs
}

// othersHear reports whether a majority of the voters lists s as heard. A voter does
// not count if s fell silent to it and to this node at the same time.
func (c *Core) othersHear(s *Seat) bool {
	n := 0
	if c.votes(s.Node) {
		n++
	}
	p := c.peer(s.Node)
	silent := p != nil && !p.heard
	for _, q := range c.peers {
		if q.heard && c.votes(q.id) && slices.ContainsFunc(q.hb.Heard, func(e Echo) bool {
			return e.Node == s.Node && e.Inc == s.Inc && !(silent && c.heardToo(e))
		}) {
			n++
		}
	}
	return n >= c.quorum()
}

// doubtApart chooses buckets to claim as a test. They belong to directors without
// contact with this node, and only the voters know whether they are served. The node
// that would lead without these directors claims them, once the owners have had time
// to open them.
func (c *Core) doubtApart() {
	c.leader.doubted = partition.Set{}
	if !c.majority() || c.plan.current == nil || c.now-c.plan.adopted <= c.maxLw || c.hasBug(trustsApart) {
		return
	}
	var owned partition.Set
	cs := slices.DeleteFunc(c.candidates(), func(s candidate) bool {
		if p := c.peer(s.Node); s.apart && (p == nil || c.now-p.echoAt > c.maxLw) {
			owned = owned.Union(c.plan.current.Owned(s.Node, s.Inc))
		}
		return s.apart
	})
	if m := c.master(cs); m != nil && m.Node == c.id {
		c.leader.doubted = owned
	}
}

// vacant reports whether a majority has granted this node some bucket that is assigned
// to s. That shows that s does not serve.
func (c *Core) vacant(s *Seat) bool {
	if c.leader.doubted.Empty() {
		return false
	}
	owned := c.plan.current.Owned(s.Node, s.Inc).Intersect(c.leader.doubted)
	for h := range c.recent {
		if h.want.Minus(owned) == h.want {
			continue // it asked for none of these
		}
		if got := c.granted(h).gain; got.Minus(owned) != got {
			return true
		}
	}
	return false
}
