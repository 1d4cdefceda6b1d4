package membership

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// With Config.Single the master assigns all buckets to one director, the owner (M7).
// The other candidates keep their seats, as standbys. Claims, grants and the hand-over
// are unchanged, so no choice made here can open a bucket twice.

// A Preference says which director should own the share. Only the master's counts.
type Preference struct {
	Order    []string // directors, best first, as Names matches them; all others follow
	Failback bool     // a better director takes the share from a healthy owner
}

// Names reports whether an operator means node by name. Case does not matter, and a node
// called "host.domain@address" needs neither its address nor its domain.
func Names(name, node string) bool {
	host, _, _ := strings.Cut(node, "@")
	short, _, _ := strings.Cut(host, ".")
	return strings.EqualFold(name, node) || strings.EqualFold(name, host) || strings.EqualFold(name, short)
}

// place returns a node's position in the order. Its full name counts before a short one.
func (p *Preference) place(node string) int {
	if i := slices.Index(p.Order, node); i >= 0 {
		return i
	}
	if i := slices.IndexFunc(p.Order, func(name string) bool { return Names(name, node) }); i >= 0 {
		return i
	}
	return len(p.Order)
}

// A Pin overrides the Preference. Every director repeats the highest one that it has
// heard, so a pin outlives the master.
type Pin struct {
	Serial uint32 // counts the cluster's pins; 0: there never was one
	Node   NodeID // 0: the last pin has ended
}

func (p Pin) compare(o Pin) int {
	return cmp.Or(cmp.Compare(p.Serial, o.Serial), cmp.Compare(p.Node, o.Node))
}

// Pin moves the share to a director, and keeps it there while that director is among the
// fittest. It does nothing without Config.Single.
func (c *Core) Pin(now time.Duration, to NodeID) {
	c.begin(now)
	c.setPin(to)
	c.finish()
}

// SetPreference replaces the Preference, and ends a pin.
func (c *Core) SetPreference(now time.Duration, p Preference) {
	c.cfg.Preference = p
	c.Pin(now, 0)
}

func (c *Core) setPin(to NodeID) {
	if pin := &c.operator.pin; c.cfg.Single && pin.Node != to {
		*pin = Pin{pin.Serial + 1, to}
	}
}

// hearPin adopts a peer's pin if it is higher.
func (c *Core) hearPin(p Pin) {
	if c.cfg.Single && p.compare(c.operator.pin) > 0 {
		c.operator.pin = p
	}
}

// expirePin ends the pin of a director that is no candidate. Otherwise the share would
// return to it whenever it recovers, perhaps weeks later.
func (c *Core) expirePin(cs []candidate) {
	if !slices.ContainsFunc(cs, func(s candidate) bool { return s.Node == c.operator.pin.Node }) {
		c.setPin(0)
	}
}

// pinned returns the name of the pinned director, or "".
func (c *Core) pinned() string {
	if c.operator.pin.Node == 0 {
		return ""
	}
	return c.nameOf(c.operator.pin.Node)
}

// assignee returns the owner by the current assignment, or 0.
func (c *Core) assignee() NodeID {
	a := c.plan.current
	if a == nil {
		return 0
	}
	return a.Seats[a.Owner[0]].Node
}

// incumbent returns the director that has the share or is about to get it. A new master
// goes by who serves: the assignment may come from the other side of a split (M2).
func (c *Core) incumbent(cs []candidate, mine bool) NodeID {
	assignee := c.assignee()
	incumbent := assignee
	for i := range cs {
		switch s := &cs[i]; {
		case s.Node == assignee && (mine || s.open):
			return assignee
		case s.open && !s.apart:
			incumbent = s.Node
		}
	}
	return incumbent
}

// elect returns the one of cs that shall own the share (M7). Seniority breaks a tie.
func (c *Core) elect(cs []candidate, mine bool) NodeID {
	incumbent, stuck := c.incumbent(cs, mine), c.stuck(cs)
	demerits := func(s *candidate) [8]int {
		stays := s.Node == incumbent
		return [...]int{
			unless(s.able || stays && !stuck),
			unless(stays && c.Frozen()),
			int(s.rank),
			unless(s.rank == healthy || s.Weight > 1), // a director that serves nobody asks for the least weight
			unless(s.Node == c.operator.pin.Node),
			unless(stays && !c.cfg.Preference.Failback),
			c.cfg.Preference.place(s.name),
			unless(stays),
		}
	}
	return slices.MinFunc(cs, func(a, b candidate) int {
		x, y := demerits(&a), demerits(&b)
		return slices.Compare(x[:], y[:])
	}).Node
}

// unless returns a demerit unless good is set.
func unless(good bool) int {
	if good {
		return 0
	}
	return 1
}

// misplaced reports whether this master's own assignment names the wrong owner. A new pin
// goes out in a heartbeat first, so that all directors know the reason for the move.
func (c *Core) misplaced(cs []candidate) bool {
	return c.cfg.Single && c.out.last.Pin == c.operator.pin && c.elect(cs, true) != c.assignee()
}

// electedWhy returns why the share moves to a director from one that keeps its seat.
func (c *Core) electedWhy(from, to NodeID) string {
	switch name := c.nameOf(to); {
	case to == c.operator.pin.Node:
		return "on request"
	case c.cfg.Preference.place(name) < c.cfg.Preference.place(c.nameOf(from)):
		return name + " is preferred"
	default:
		return name + " is fitter"
	}
}

// firstOwnerClaims reports whether a peer is about to open the share. At a cold start a
// preferred director takes it over at once, and must not wait for a newcomer's vote.
func (c *Core) firstOwnerClaims() bool {
	return c.cfg.Single && slices.ContainsFunc(c.peers, func(p *peer) bool { return p.heard && !p.hb.Want.Empty() })
}

// OwnsUntil returns the time until which this node may tell the LAN that the share is
// here, or 0. No other director can open the share before then, unless a later event
// makes this return 0 first.
//
// Bucket 0 stands for the share, so there is one owner even while buckets move in parts.
func (c *Core) OwnsUntil() time.Duration {
	k := &c.kernel
	closing := k.closeAll || k.unknown || k.toClose.Has(0) || k.applying && !k.asked.Has(0)
	if !c.cfg.Single || !k.readBack.Has(0) || closing || c.lease.confirmed == 0 {
		return 0
	}
	if c.hasBug(ownsWithoutLease) {
		return never
	}
	return c.lease.confirmAt + c.lease.length
}
