package membership

import (
	"slices"

	"saru/partition"
)

// A cut means that two directors do not hear each other. Both announce it (FlagCut),
// and keep their buckets. A director that hears all leads, if there is one (M1). The
// master assigns more buckets only to directors that can gain them (M5). Under lan
// these need the grants of all listed nodes (H6); under majority they must hear the
// master.

// hearsAll reports whether this node has two-way contact with every director that it
// or a peer hears.
func (c *Core) hearsAll() bool {
	for _, p := range c.peers {
		if !c.present(p) {
			continue
		}
		if c.lostUs(p) {
			return false
		}
		for _, e := range p.hb.Heard {
			q := c.peer(e.Node)
			if e.Node == c.id || c.needless(e) {
				continue
			}
			if q == nil || !q.heard || c.lostUs(q) {
				return false
			}
		}
	}
	return true
}

// master returns the most senior director that hears all, and prefers the candidates
// cs. If no director hears all, there is no master under lan, where nothing could be
// gained. Under majority the most senior of cs leads then.
func (c *Core) master(cs []candidate) *candidate {
	for i := range cs {
		if !cs[i].cut {
			return &cs[i]
		}
	}
	if c.leader.senior.Node != 0 {
		return &c.leader.senior
	}
	if c.majority() && len(cs) > 0 {
		return &cs[0]
	}
	return nil
}

// meets reports whether p is proven, and p and this node hear each other.
func (c *Core) meets(p *peer) bool { return p.heard && c.proven(p) && !c.lostUs(p) }

// stuck reports whether an unserved bucket is assigned to a director that cannot gain
// it.
func (c *Core) stuck(cs []candidate) bool {
	s := c.stranded(cs)
	return !s.Empty()
}

// stranded returns the unserved buckets whose owner cannot gain them. It returns none
// if all of cs can gain buckets.
func (c *Core) stranded(cs []candidate) partition.Set {
	if c.majority() || c.plan.current == nil || !slices.ContainsFunc(cs, func(s candidate) bool { return !s.able }) {
		return partition.Set{}
	}
	idle := partition.FullSet(c.cfg.Buckets).Minus(c.kernel.open)
	for _, p := range c.peers {
		if c.present(p) {
			idle = idle.Minus(p.hb.Open)
		}
	}
	for i := range cs {
		if cs[i].able {
			idle = idle.Minus(c.plan.current.Owned(cs[i].Node, cs[i].Inc))
		}
	}
	return idle
}

// toAble corrects a new division, so that moving buckets go only to directors that can
// gain them, in equal parts. prev has the previous owners.
func (c *Core) toAble(owners, prev []string, cs []candidate) []string {
	load := map[string]int{} // buckets of each director that can gain
	for i := range cs {
		if cs[i].able {
			load[cs[i].Node.String()] = 0
		}
	}
	if c.leader.skewed = false; len(load) == len(cs) || len(load) == 0 {
		return owners
	}
	for _, o := range owners {
		if _, able := load[o]; able {
			load[o]++
		}
	}
	stranded := c.stranded(cs)
	for b, o := range owners {
		had := ""
		if len(prev) == len(owners) {
			had = prev[b]
		}
		_, able := load[o]
		switch {
		case able, o == had && !stranded.Has(b):
			continue
		case !stranded.Has(b) && slices.ContainsFunc(cs, func(s candidate) bool { return s.Node.String() == had }):
			owners[b] = had
		default:
			owners[b] = leastLoaded(load, cs)
			load[owners[b]]++
		}
		c.leader.skewed = true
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

// uneven reports whether it is time to undo toAble's corrections: all directors have
// been able to gain buckets for a while.
func (c *Core) uneven(cs []candidate) bool {
	if !c.leader.skewed || slices.ContainsFunc(cs, func(s candidate) bool { return !s.able }) {
		c.leader.skewedAt = c.now
	}
	return c.leader.skewed && c.now-c.leader.skewedAt > c.cfg.Hysteresis
}
