package membership

import (
	"slices"

	"saru/partition"
)

// Under quorum majority a director keeps its seat while a majority of the voters hears it, also
// where the master does not (rule M6).

// appendUnreachableDirectors appends to cs the directors of the current assignment that have a
// quorum, but no contact with this node (rule M6). Otherwise this node and such a director would
// take turns at issuing assignments without the other.
func (c *Core) appendUnreachableDirectors(cs []candidate) []candidate {
	if !c.usesMajorityQuorum() || c.assignment.current == nil {
		return cs
	}
	for _, s := range c.assignment.current.Seats {
		p := c.peer(s.Node)
		hasLeft := p != nil && p.hasLeft() && p.incarnation == s.Inc
		isInContact := p != nil && c.isInContact(p)
		if s.Node == c.id || hasLeft || isInContact {
			continue
		}
		// Assume the best of a director that is not heard.
		r := rankHealthy
		open := true
		if p != nil && p.isHeard() {
			r = c.rankOf(p.heartbeat.State, p.heartbeat.Flags)
			open = !p.heartbeat.Open.Empty()
		}
		if r != rankUnfit && c.isHeardByMajority(&s) && !c.isSeatVacant(&s) {
			cs = append(cs, candidate{
				Seat: s, name: c.nameOf(s.Node), rank: r,
				hasOpenBuckets: open, missesSomeDirectors: true, isUnreachable: true,
			})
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
	isSilentHere := p != nil && !p.isHeard()
	showsDirectorHeard := func(e Echo) bool {
		if e.Node != s.Node || e.Inc != s.Inc {
			return false
		}
		return !isSilentHere || !c.hasHeardEchoedHeartbeat(e)
	}
	for _, q := range c.peers {
		if q.isHeard() && c.isVoter(q.id) && slices.ContainsFunc(q.heartbeat.Heard, showsDirectorHeard) {
			n++
		}
	}
	return n >= c.majoritySize()
}

// chooseVacancyProbes chooses buckets to claim only to find out whether anybody serves them.
// They belong to directors that have no contact with this node, so only the voters know: a
// grant shows that the bucket is vacant. The node that would be the master without these
// directors makes the claims, once the owners have had time to open the buckets.
func (c *Core) chooseVacancyProbes() {
	c.master.vacancyProbeBuckets = partition.Set{}
	if !c.usesMajorityQuorum() || c.assignment.current == nil || c.now-c.assignment.adoptedAt <= c.maxLeaseWait {
		return
	}
	var owned partition.Set
	cs := slices.DeleteFunc(c.chooseCandidates(), func(s candidate) bool {
		if p := c.peer(s.Node); s.isUnreachable && (p == nil || c.now-p.echoedHeartbeatSentAt > c.maxLeaseWait) {
			owned = owned.Union(c.assignment.current.Owned(s.Node, s.Inc))
		}
		return s.isUnreachable
	})
	if m := c.chooseMaster(cs); m != nil && m.Node == c.id {
		c.master.vacancyProbeBuckets = owned
	}
}

// isSeatVacant reports whether a majority has granted this node some bucket that is assigned
// to s. Such a grant shows that s does not serve.
func (c *Core) isSeatVacant(s *Seat) bool {
	if c.master.vacancyProbeBuckets.Empty() {
		return false
	}
	owned := c.assignment.current.Owned(s.Node, s.Inc).Intersect(c.master.vacancyProbeBuckets)
	for h := range c.confirmableHeartbeats {
		if h.Wanted().Minus(owned) == h.Wanted() {
			// This heartbeat claimed none of the seat's buckets.
			continue
		}
		if got := c.countVotes(h).Gain; got.Minus(owned) != got {
			return true
		}
	}
	return false
}
