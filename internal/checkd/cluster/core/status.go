package core

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/printable"
)

const maxEvents = 1 << 16

// An Event is a change of a check's verdict.
type Event struct {
	TargetCheck *health.TargetCheck
	Status      health.Status
	Cause       string
	At          time.Time
	// First is true if this director had no verdict before.
	First bool
}

func (c *Core) addEvent(e Event) {
	if len(c.events) == maxEvents {
		c.CountDrop("events_full")
		return
	}
	c.events, c.changes.Table = append(c.events, e), true
}

// TakeEvents returns the events since the last call.
func (c *Core) TakeEvents() (events []Event) {
	events, c.events = c.events, nil
	return events
}

// Counters count from the daemon's start.
type Counters struct {
	// Sent and Received count datagrams.
	Sent     uint64 `json:"sent"`
	Received uint64 `json:"received"`
	// Decisions counts the verdicts that this director wrote.
	Decisions uint64 `json:"decisions"`
	// Votes counts the polls that asked peers.
	Votes uint64 `json:"votes"`
	// Repairs counts the records that were sent because checksums differed.
	Repairs uint64 `json:"repairs"`
	// Dropped counts discarded datagrams, records and events by reason.
	Dropped map[string]uint64 `json:"dropped"`
}

// CountDrop counts a discarded datagram, record or event under the given reason.
func (c *Core) CountDrop(reason string) { c.counters.Dropped[reason]++ }

// Status describes this director and its peers.
type Status struct {
	Node string `json:"node"`
	// Config is the configuration's digest.
	Config string `json:"config"`
	// UnreachableServersProblem is set if this director cannot reach most real servers of a
	// service although other directors can. saru reads this field.
	Blind string `json:"blind,omitempty"`
	// Checks counts the checks of the configuration, and ChecksHere those that this director
	// runs.
	Checks     int `json:"probes"`
	ChecksHere int `json:"checked"`
	// HeldBackFailures counts the checks that fail here but whose servers stay up, because
	// this director may be cut off from the network.
	Held int `json:"held"`
	// Unable explains why checks cannot run on this director.
	Unable string `json:"unable,omitempty"`
	// Missed describes the checks that fail on this director alone.
	Missed string       `json:"missed,omitempty"`
	Peers  []PeerStatus `json:"peers"`
	// Missing lists the directors that do not answer.
	Missing []netip.AddrPort `json:"missing,omitempty"`
	Counters
}

// PeerStatus describes another director.
type PeerStatus struct {
	Name   string         `json:"name"`
	Addr   netip.AddrPort `json:"address"`
	Config string         `json:"config"`
	// OtherConfig is true if the peer has another configuration. It then decides by itself,
	// and its table may differ.
	OtherConfig bool `json:"other_config"`
	Blind       bool `json:"blind"`
}

// Status returns a snapshot of this director's checks, problems, peers and counters.
func (c *Core) Status() Status {
	digest := func(p *peer) string { return fmt.Sprintf("%016x", p.Config) }
	st := Status{Node: c.Name, Config: digest(c.self), Blind: c.blindReason, Checks: len(c.checks), Peers: []PeerStatus{}, Counters: c.counters}
	st.Dropped, st.Unable, st.Missed = maps.Clone(st.Dropped), c.describeUnrunnableChecks(), c.describeMissedChecks()
	st.ChecksHere, st.Missing = len(c.checks), c.silentContacts()
	st.Held, _ = c.countChecks((*checkState).isHeld)
	for _, p := range c.peers {
		st.Peers = append(st.Peers, PeerStatus{p.Name, p.addr, digest(p), !c.isInGroup(p), p.Blind})
	}
	return st
}

// silentContacts returns the contacts that do not answer.
func (c *Core) silentContacts() (all []netip.AddrPort) {
	for _, addr := range c.contacts {
		if c.findPeer(addr) == nil {
			all = append(all, addr)
		}
	}
	return all
}

// CheckStatus explains a check's verdict.
type CheckStatus struct {
	Status health.Status
	Since  time.Time
	Cause  string
	// Voters names the directors whose results count.
	Voters []string
	// Missed is the cause of the failure if the check fails on this director alone.
	Missed string
	// IsUnconfirmed is true if no second director has confirmed the failure.
	Lone bool
	// Held is true if the check fails but the verdict stays, because this director may be cut
	// off from the network.
	Held bool
}

// CheckStatus returns the status of a check.
func (c *Core) CheckStatus(id health.TargetCheckID) CheckStatus {
	p := c.checksByID[id]
	if p == nil {
		return CheckStatus{}
	}
	st := CheckStatus{Status: p.verdictStatus(), Lone: c.hasLoneVerdict(p), Held: p.isHeld()}
	for _, voter := range c.voters {
		st.Voters = append(st.Voters, voter.Name)
	}
	if slices.Sort(st.Voters); p.isLocal {
		st.Voters = []string{c.Name}
	}
	if p.missed {
		st.Missed = p.lastCause
	}
	if r := p.verdict; r.value != "" {
		st.Since, st.Cause = r.since, printable.Line(r.value[1:], '?')
	}
	return st
}

// CheckingProblem returns why this director may send clients to servers that do not answer, or
// "". No verdict changes in that state, so the operator must learn of it in another way.
func (c *Core) CheckingProblem(now time.Time) string {
	for _, p := range c.checks {
		if p.isHeldTooLong(now) {
			return "failing servers stay in use: no peer, server or cluster.gateway answers, so this director may be cut off"
		}
	}
	return cmp.Or(c.describeUnrunnableChecks(), c.describeMissedChecks())
}

// countChecks returns the number of checks that satisfy a condition, and the first of them.
func (c *Core) countChecks(holds func(*checkState) bool) (count int, first *checkState) {
	for _, p := range c.checks {
		if holds(p) {
			count, first = count+1, cmp.Or(first, p)
		}
	}
	return count, first
}

// describeUnrunnableChecks describes the checks that this director is unable to run, or
// returns "".
func (c *Core) describeUnrunnableChecks() string {
	if count, first := c.countChecks((*checkState).isUnrunnable); count > 0 {
		return fmt.Sprintf("%d checks cannot run on this director, so dead servers may stay in use; check %s: %s", count, first.Check.Name, first.inconclusiveCause)
	}
	return ""
}

// describeMissedChecks describes the checks that fail on this director alone, or returns "".
func (c *Core) describeMissedChecks() string {
	if count, first := c.countChecks((*checkState).isMissed); count > 0 {
		return fmt.Sprintf("%d checks fail on this director and pass on others, so look at its path to these servers; check %s of %v: %s",
			count, first.Check.Name, first.Target.Addr(), first.lastCause)
	}
	return ""
}

// requestWarning asks the daemon to log the CheckingProblem, at most once a minute.
func (c *Core) requestWarning(now time.Time) {
	if now.Sub(c.lastWarningAt) >= time.Minute {
		c.lastWarningAt, c.changes.CheckingProblem = now, true
	}
}
