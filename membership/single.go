package membership

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// With Config.Single the master assigns all buckets to one director, the owner (rule M7). The
// other candidates keep their seats, as standbys. Claims, grants and the hand-over are
// unchanged, so no choice made here can open a bucket twice.

// A Preference defines which director should own the share. Only the master's Preference
// counts, unless there are Config.Priorities.
type Preference struct {
	// Order lists directors, best first, as MatchesName matches them, or by their addresses (see
	// Config.AddrOf). All other directors come after these.
	Order []string
	// Failback lets a better director take the share from a healthy owner.
	Failback bool
}

// MatchesName reports whether name, as an operator writes it, refers to node. Case does not
// matter. For a node called "host.domain@address" the address may be left out, and the domain
// too.
func MatchesName(name, node string) bool {
	host, _, _ := strings.Cut(node, "@")
	short, _, _ := strings.Cut(host, ".")
	return strings.EqualFold(name, node) || strings.EqualFold(name, host) || strings.EqualFold(name, short)
}

// positionOf returns a node's index in Order, or len(Order). A match of the full name takes
// precedence over a match of a short one.
func (p *Preference) positionOf(node string) int {
	if i := slices.Index(p.Order, node); i >= 0 {
		return i
	}
	if i := slices.IndexFunc(p.Order, func(name string) bool { return MatchesName(name, node) }); i >= 0 {
		return i
	}
	return len(p.Order)
}

// positionOf returns a director's index in Preference.Order, or its length. The director may be
// listed by its name or by its address, with or without a port.
func (c *Core) positionOf(id NodeID, name string) int {
	order := c.cfg.Preference.Order
	position := c.cfg.Preference.positionOf(name)
	if c.cfg.AddrOf == nil {
		return position
	}
	if addr := c.cfg.AddrOf(id); addr != "" {
		for i, entry := range order[:position] {
			if host, _, _ := strings.Cut(entry, ":"); host == addr {
				return i
			}
		}
	}
	return position
}

// WouldFailBackFrom is Preference.FailsBack for this director and the one called owner. It also
// knows the directors by their addresses.
func (c *Core) WouldFailBackFrom(owner string) bool {
	if c.usesPriorities() {
		return c.cfg.Preference.Failback && c.ownPriority().value > c.priorityOf(ID(owner)).value
	}
	return c.cfg.Preference.Failback && c.positionOf(c.id, c.cfg.Node) < c.positionOf(ID(owner), owner)
}

// FailsBack reports whether the director called to takes the share from the one called from, if
// both are equally fit and no pin is in force.
func (p *Preference) FailsBack(from, to string) bool {
	return p.Failback && p.positionOf(to) < p.positionOf(from)
}

// A Pin is the operator's choice of the director that owns the share in mode single. It
// overrides the Preference. Every director repeats the newest Pin that it has heard, so a pin
// outlives the master.
type Pin struct {
	// Serial counts the changes of the cluster's pin. It is 0 if there never was a pin.
	Serial uint32
	// Node is the pinned director, or 0 if the last pin has ended.
	Node NodeID
}

func (p Pin) compare(o Pin) int {
	return cmp.Or(cmp.Compare(p.Serial, o.Serial), cmp.Compare(p.Node, o.Node))
}

// Pin moves the share to a director, and keeps it there while that director is among the
// fittest. It does nothing without Config.Single.
func (c *Core) Pin(now time.Duration, to NodeID) {
	c.beginInput(now)
	c.setPin(to)
	c.finishInput()
}

// WouldFollowPin reports whether the share would go to a director if it were pinned there, as far
// as this node can tell. It would not if another director is fitter. It also reports false if
// more trackers with a weight fail there than on the owner.
func (c *Core) WouldFollowPin(to NodeID) bool {
	if c.primaryStateOf(to).Passes() {
		// A second primary is no candidate until it is pinned.
		return true
	}
	if c.priorityOf(to).failedWeights > c.priorityOf(c.assignedOwner()).failedWeights {
		return false
	}
	cs := c.chooseCandidates()
	return len(cs) > 0 && c.electOwnerWithPin(cs, true, to) == to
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

// adoptPin adopts a peer's pin if it is higher.
func (c *Core) adoptPin(p Pin) {
	if c.cfg.Single && p.compare(c.operator.pin) > 0 {
		c.operator.pin = p
	}
}

// awaitsOperatorChoices reports whether a director that has only just come to be heard announces a
// newer pin or freeze, in mode single. The first heartbeat across a healed split is not fresh enough
// for these to be adopted, and a move by the older ones would take the share from the owner.
func (c *Core) awaitsOperatorChoices() bool {
	return c.cfg.Single && slices.ContainsFunc(c.peers, func(p *peer) bool {
		isNewer := p.heartbeat.Pin.compare(c.operator.pin) > 0 || p.heartbeat.Freeze > c.operator.freezeToggleCount
		return isNewer && c.isInContact(p) && c.now-p.heardSince <= 2*c.longestInterval()
	})
}

// expirePin ends the pin of a director that is no candidate. Otherwise the share would return
// to that director whenever it recovers, perhaps weeks later.
func (c *Core) expirePin(cs []candidate) {
	// A second primary becomes a candidate only after it has heard of the pin.
	if pinned := c.operator.pin.Node; !isCandidate(cs, pinned) && !c.primaryStateOf(pinned).Passes() {
		c.setPin(0)
	}
}

// pinnedName returns the name of the pinned director, or "".
func (c *Core) pinnedName() string {
	if c.operator.pin.Node == 0 {
		return ""
	}
	return c.nameOf(c.operator.pin.Node)
}

// assignedOwner returns the owner by the current assignment, or 0.
func (c *Core) assignedOwner() NodeID {
	a := c.assignment.current
	if a == nil {
		return 0
	}
	return a.Seats[a.Owner[0]].Node
}

// incumbentOwner returns the director that has the share or is about to get it. After a split
// the assignment comes from one side, and the director that keeps the share may come from the
// other (rule M2). Of two owners it is the one that wins their conflict, and the assignee in a tie.
// An assignee without open buckets counts only in a move that this master has begun, between two
// directors with seats.
func (c *Core) incumbentOwner(cs []candidate, issuedHere bool) NodeID {
	assignee := c.assignedOwner()
	var holder *candidate
	for i := range cs {
		s := &cs[i]
		switch {
		case !s.hasOpenBuckets:
			continue
		case s.isUnreachable && s.Node != assignee:
			// The open buckets of such a director may be only assumed.
			continue
		case holder == nil, c.compareOwners(s.Node, holder.Node) > 0:
			holder = s
		case holder.Node != assignee && c.compareOwners(s.Node, holder.Node) == 0:
			holder = s
		}
	}
	switch {
	case holder == nil:
		return assignee
	case issuedHere && isCandidate(cs, assignee) && holder.hasSeat():
		// This master is moving the share.
		return assignee
	}
	return holder.Node
}

// electOwner is electOwnerWithPin for the pin in force.
func (c *Core) electOwner(cs []candidate, issuedHere bool) NodeID {
	return c.electOwnerWithPin(cs, issuedHere, c.operator.pin.Node)
}

// electOwnerWithPin returns the candidate that shall own the share (rule M7). Fitness decides first,
// then the priorities or the preference. Seniority breaks a tie.
func (c *Core) electOwnerWithPin(cs []candidate, issuedHere bool, pinned NodeID) NodeID {
	incumbent := c.incumbentOwner(cs, issuedHere)
	isStranded := c.hasStrandedBuckets(cs)
	byFitness := func(s *candidate) penalties {
		isIncumbent := s.Node == incumbent
		canKeepShare := isIncumbent && !isStranded
		return penalties{
			penaltyUnless(s.canGainBuckets || canKeepShare),
			penaltyUnless(isIncumbent && c.Frozen()),
			int(s.rank),
			penaltyUnless(s.servesClients()),
			int(s.failedTrackers),
			penaltyUnless(s.Node == pinned),
		}
	}
	fittest := slices.MinFunc(cs, func(a, b candidate) int { return byFitness(&a).compare(byFitness(&b)) })
	best := byFitness(&fittest)
	isIncumbentFit := slices.ContainsFunc(cs, func(s candidate) bool { return s.Node == incumbent && byFitness(&s) == best })
	byChoice := func(s *candidate) penalties {
		if c.priorityOf(s.Node).value > 0 {
			return c.rateByPriority(s, incumbent, isIncumbentFit)
		}
		return c.rateByPreference(s, incumbent, isIncumbentFit)
	}
	return slices.MinFunc(cs, func(a, b candidate) int {
		return cmp.Or(byFitness(&a).compare(byFitness(&b)), byChoice(&a).compare(byChoice(&b)))
	}).Node
}

// rateByPreference rates one of the fittest directors by Config.Preference. isIncumbentFit is set if
// the incumbent is among the fittest too.
func (c *Core) rateByPreference(s *candidate, incumbent NodeID, isIncumbentFit bool) penalties {
	isIncumbent := s.Node == incumbent
	// A failback to a director that serves no client gains nothing, and probes could no longer
	// show when the owner is repaired.
	failsBack := c.cfg.Preference.Failback && s.servesClients()
	// The delay holds a director back only from an owner that is as fit.
	mustWait := s.delaysFailback && isIncumbentFit
	return penalties{
		penaltyUnless(isIncumbent && !failsBack),
		penaltyUnless(isIncumbent || !mustWait),
		c.positionOf(s.Node, s.name),
		penaltyUnless(isIncumbent),
	}
}

// penalties rate a candidate, the most important first. Lower is better.
type penalties [6]int

func (p penalties) compare(o penalties) int { return slices.Compare(p[:], o[:]) }

// penaltyUnless returns 0 if good is set, and otherwise 1.
func penaltyUnless(good bool) int {
	if good {
		return 0
	}
	return 1
}

// shouldChangeOwner reports whether, in mode single, the election now prefers another director
// than the owner in this master's assignment. After a new pin it waits until a heartbeat has
// announced the pin, so that all directors know the reason for the move.
func (c *Core) shouldChangeOwner(cs []candidate) bool {
	return c.outbox.lastHeartbeat.Pin == c.operator.pin && c.electOwner(cs, true) != c.assignedOwner()
}

// electionReason returns why the share moves to a director from one that keeps its seat.
func (c *Core) electionReason(from, to NodeID) string {
	name := c.nameOf(to)
	if c.priorityOf(to).value > c.priorityOf(from).value {
		return name + " has the higher priority"
	}
	if c.failedTrackersOf(from) <= c.failedTrackersOf(to) && c.positionOf(to, name) < c.positionOf(from, c.nameOf(from)) {
		return name + " is preferred"
	}
	return name + " is fitter"
}

// OwnsUntil returns the time until which this node may announce the virtual addresses on the
// LAN, or 0. No other director can open the share before then, unless a later input makes
// OwnsUntil return 0 first.
//
// Bucket 0 stands for the share, so there is one owner even while buckets move in parts.
func (c *Core) OwnsUntil() time.Duration {
	lease := c.holder.Lease()
	if !c.cfg.Single || lease.Seq == 0 || !c.holder.IsSurelyOpen(0) {
		return 0
	}
	return lease.StartedAt + lease.Length
}
