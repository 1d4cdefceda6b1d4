package membership

import (
	"slices"

	"saru/partition"
)

// Who leads, and who can gain buckets, while two directors do not hear each other.
// These two say so (FlagCut), and keep what they have. Somebody who hears all leads,
// if there is anybody (M1). The master gives more only to those that can gain it (M5):
// under lan these need the grants of all whom others hear (H6), under majority they
// must hear of it from the master.

// hearsAll reports whether this node and all directors whom others hear hear each
// other.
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

// master returns who leads: the most senior that hears all, of those who have a part
// in the share, cs, if there is one among them. If nobody hears all, nobody can gain
// anything under lan, and nobody leads; under majority it is the most senior of cs.
func (c *Core) master(cs []candidate) *candidate {
	for i := range cs {
		if !cs[i].cut {
			return &cs[i]
		}
	}
	if c.whole.Node != 0 {
		return &c.whole
	}
	if c.majority() && len(cs) > 0 {
		return &cs[0]
	}
	return nil
}

// meets reports whether this node and p, which has proved that it lives, hear each
// other.
func (c *Core) meets(p *peer) bool { return p.heard && c.proven(p) && !c.lostUs(p) }

// stuck reports whether the assignment gives a bucket that nobody has open to
// somebody who cannot gain it.
func (c *Core) stuck(cs []candidate) bool {
	s := c.stranded(cs)
	return !s.Empty()
}

// stranded returns the buckets that nobody has open, if some of cs can gain nothing.
func (c *Core) stranded(cs []candidate) partition.Set {
	if c.majority() || c.assign == nil || !slices.ContainsFunc(cs, func(s candidate) bool { return !s.able }) {
		return partition.Set{}
	}
	idle := partition.FullSet(c.cfg.Buckets).Minus(c.open)
	for _, p := range c.peers {
		if c.present(p) {
			idle = idle.Minus(p.hb.Open)
		}
	}
	for i := range cs {
		if cs[i].able {
			idle = idle.Minus(c.assign.Owned(cs[i].Node, cs[i].Inc))
		}
	}
	return idle
}

// toAble corrects whom a new division gives the buckets that move, prev being their
// owners so far: those that can gain them, in equal parts.
func (c *Core) toAble(owners, prev []string, cs []candidate) []string {
	load := map[string]int{} // who can, and how many buckets each has
	for i := range cs {
		if cs[i].able {
			load[cs[i].Node.String()] = 0
		}
	}
	if c.bent = false; len(load) == len(cs) || len(load) == 0 {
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
		c.bent = true
	}
	return owners
}

// leastLoaded returns who in load has the fewest buckets: of several the most senior.
func leastLoaded(load map[string]int, cs []candidate) (to string) {
	for i := range cs {
		name := cs[i].Node.String()
		if n, able := load[name]; able && (to == "" || n < load[to]) {
			to = name
		}
	}
	return to
}

// uneven reports whether some have more than their part since others could gain
// nothing, and all have been able to for a while.
func (c *Core) uneven(cs []candidate) bool {
	if !c.bent || slices.ContainsFunc(cs, func(s candidate) bool { return !s.able }) {
		c.bentAt = c.now
	}
	return c.bent && c.now-c.bentAt > c.cfg.Hysteresis
}
