package membership

import (
	"slices"

	"saru/partition"
)

// In a cut two directors do not hear each other. Both announce that (FlagCut), and keep their
// buckets. A director that hears all others is the master, if there is one (M1). The master
// assigns more buckets only to directors that can gain them (M5). Under lan such a director
// needs the grants of all listed nodes (H6). Under majority it must hear the master.

// hearsAll reports whether this node has two-way contact with every director that it
// or a peer hears.
func (c *Core) hearsAll() bool {
	for _, p := range c.peers {
		if !c.isLiveDirector(p) {
			continue
		}
		if c.isLongDeaf(p) {
			return false
		}
		for _, e := range p.hb.Heard {
			q := c.peer(e.Node)
			if e.Node == c.id || c.isVoteUnneeded(e) {
				continue
			}
			if q == nil || !q.heard || c.isLongDeaf(q) {
				return false
			}
		}
	}
	return true
}

// chooseMaster returns the most senior director that hears all others, and prefers one of the
// candidates cs. If no director hears all, there is no master under lan, where nothing could
// be gained. Under majority the most senior candidate is the master then.
func (c *Core) chooseMaster(cs []candidate) *candidate {
	for i := range cs {
		if !cs[i].isCut {
			return &cs[i]
		}
	}
	if c.master.seniorUncut.Node != 0 {
		return &c.master.seniorUncut
	}
	if c.usesMajority() && len(cs) > 0 {
		return &cs[0]
	}
	return nil
}

// isInContact reports whether p is verified, and p and this node hear each other.
func (c *Core) isInContact(p *peer) bool { return p.heard && c.isVerified(p) && !c.isLongDeaf(p) }

// hasStrandedBuckets reports whether an unserved bucket is assigned to a director that cannot gain
// it.
func (c *Core) hasStrandedBuckets(cs []candidate) bool {
	s := c.strandedBuckets(cs)
	return !s.Empty()
}

// strandedBuckets returns the unserved buckets whose owner cannot gain them. It returns none
// if all of cs can gain buckets.
func (c *Core) strandedBuckets(cs []candidate) partition.Set {
	if c.usesMajority() || c.assignment.current == nil || !slices.ContainsFunc(cs, func(s candidate) bool { return !s.canGain }) {
		return partition.Set{}
	}
	idle := partition.FullSet(c.cfg.Buckets).Minus(c.kernel.open)
	for _, p := range c.peers {
		if c.isLiveDirector(p) {
			idle = idle.Minus(p.hb.Open)
		}
	}
	for i := range cs {
		if cs[i].canGain {
			idle = idle.Minus(c.assignment.current.Owned(cs[i].Node, cs[i].Inc))
		}
	}
	return idle
}

// reassignToGainers corrects the new owners, so that buckets move only to directors that can
// gain them, in equal parts. prev has the previous owners.
func (c *Core) reassignToGainers(owners, prev []string, cs []candidate) []string {
	// load counts the buckets of each director that can gain.
	load := map[string]int{}
	for i := range cs {
		if cs[i].canGain {
			load[cs[i].Node.String()] = 0
		}
	}
	if c.master.skewed = false; len(load) == len(cs) || len(load) == 0 {
		return owners
	}
	for _, o := range owners {
		if _, able := load[o]; able {
			load[o]++
		}
	}
	stranded := c.strandedBuckets(cs)
	for b, o := range owners {
		prevOwner := ""
		if len(prev) == len(owners) {
			prevOwner = prev[b]
		}
		_, able := load[o]
		switch {
		case able, o == prevOwner && !stranded.Has(b):
			continue
		case !stranded.Has(b) && slices.ContainsFunc(cs, func(s candidate) bool { return s.Node.String() == prevOwner }):
			owners[b] = prevOwner
		default:
			owners[b] = leastLoaded(load, cs)
			load[owners[b]]++
		}
		c.master.skewed = true
	}
	return owners
}

// leastLoaded returns the director in load with the fewest buckets. Seniority breaks a
// tie.
func leastLoaded(load map[string]int, cs []candidate) (to string) {
	for i := range cs {
		name := cs[i].Node.String()
		if n, able := load[name]; able && (to == "" || n < load[to]) {
			to = name
		}
	}
	return to
}

// isRebalanceDue reports whether it is time to undo the corrections of reassignToGainers. That
// is so once all directors have been able to gain buckets for a while.
func (c *Core) isRebalanceDue(cs []candidate) bool {
	if !c.master.skewed || slices.ContainsFunc(cs, func(s candidate) bool { return !s.canGain }) {
		c.master.skewNeededAt = c.now
	}
	return c.master.skewed && c.now-c.master.skewNeededAt > c.cfg.Hysteresis
}
