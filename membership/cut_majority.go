package membership

import (
	"slices"

	"saru/partition"
)

// Under majority a director keeps its seat while a majority of the voters hears it, also
// where the master does not (M6).

// addUnreachable adds the directors that have a seat and a quorum, but no contact with this
// node. Otherwise each of the two would in turn divide the share without the other.
func (c *Core) addUnreachable(cs []candidate) []candidate {
	if !c.usesMajority() || c.assignment.current == nil {
		return cs
	}
	for _, s := range c.assignment.current.Seats {
		p := c.peer(s.Node)
		if s.Node == c.id || p != nil && (c.isInContact(p) || p.left && p.inc == s.Inc) {
			continue
		}
		// Assume the best of a director that is not heard.
		r, open := rankHealthy, true
		if p != nil && p.heard {
			r, open = c.rankOf(p.hb.State, p.hb.Flags), !p.hb.Open.Empty()
		}
		if r != rankUnfit && c.isHeardByMajority(&s) && !c.isSeatVacant(&s) {
			cs = append(cs, candidate{Seat: s, name: c.nameOf(s.Node), rank: r, hasOpen: open, isCut: true, isUnreachable: true})
		}
	}
	return cs
}

// isHeardByMajority reports whether a majority of the voters lists the director s as heard. A
// voter does not count if s fell silent to that voter and to this node at the same time.
func (c *Core) isHeardByMajority(s *Seat) bool {
	n := 0
	if c.isVoter(s.Node) {
		n++
	}
	p := c.peer(s.Node)
	silent := p != nil && !p.heard
	for _, q := range c.peers {
		if q.heard && c.isVoter(q.id) && slices.ContainsFunc(q.hb.Heard, func(e Echo) bool {
			return e.Node == s.Node && e.Inc == s.Inc && !(silent && c.hasHeard(e))
		}) {
			n++
		}
	}
	return n >= c.majoritySize()
}

// chooseTestClaims chooses buckets to claim as a test. They belong to directors that have no
// contact with this node, and only the voters know whether they are served. The node that
// would be the master without these directors claims the buckets, once their owners have had
// time to open them.
func (c *Core) chooseTestClaims() {
	c.master.testClaims = partition.Set{}
	if !c.usesMajority() || c.assignment.current == nil || c.now-c.assignment.adoptedAt <= c.maxLeaseWait || c.hasBug(bugSkipsTestClaims) {
		return
	}
	var owned partition.Set
	cs := slices.DeleteFunc(c.candidates(), func(s candidate) bool {
		if p := c.peer(s.Node); s.isUnreachable && (p == nil || c.now-p.echoedSentAt > c.maxLeaseWait) {
			owned = owned.Union(c.assignment.current.Owned(s.Node, s.Inc))
		}
		return s.isUnreachable
	})
	if m := c.chooseMaster(cs); m != nil && m.Node == c.id {
		c.master.testClaims = owned
	}
}

// isSeatVacant reports whether a majority has granted this node some bucket that is assigned
// to s. Such a grant shows that s does not serve.
func (c *Core) isSeatVacant(s *Seat) bool {
	if c.master.testClaims.Empty() {
		return false
	}
	owned := c.assignment.current.Owned(s.Node, s.Inc).Intersect(c.master.testClaims)
	for h := range c.confirmableHeartbeats {
		if h.want.Minus(owned) == h.want {
			// This heartbeat claimed none of the seat's buckets.
			continue
		}
		if got := c.countVotes(h).gain; got.Minus(owned) != got {
			return true
		}
	}
	return false
}
