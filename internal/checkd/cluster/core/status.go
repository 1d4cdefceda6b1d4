package core

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/printable"
)

const maxEvents = 1 << 16

// An Event is a change of a probe's status.
type Event struct {
	Probe  *health.TargetCheck
	Status health.Status
	Cause  string
	At     time.Time
	First  bool // this director had no verdict before
}

func (c *Core) addEvent(e Event) {
	if len(c.events) == maxEvents {
		c.Drop("events_full")
		return
	}
	c.events, c.news.Table = append(c.events, e), true
}

// Events returns the events since the last call.
func (c *Core) Events() (events []Event) {
	events, c.events = c.events, nil
	return events
}

// Counters count from the daemon's start.
type Counters struct {
	Sent      uint64            `json:"sent"` // datagrams, like Received
	Received  uint64            `json:"received"`
	Decisions uint64            `json:"decisions"` // verdicts that this director wrote
	Votes     uint64            `json:"votes"`     // polls that asked peers
	Repairs   uint64            `json:"repairs"`   // records sent because checksums differed
	Dropped   map[string]uint64 `json:"dropped"`   // by reason
}

// Drop counts something that was discarded.
func (c *Core) Drop(reason string) { c.counters.Dropped[reason]++ }

// Status describes this director and its peers.
type Status struct {
	Node    string           `json:"node"`
	Config  string           `json:"config"`          // the digest
	Blind   string           `json:"blind,omitempty"` // see Core.Blind; saru reads it
	Probes  int              `json:"probes"`
	Checked int              `json:"checked"`          // by this director
	Held    int              `json:"held"`             // see ProbeStatus.Held
	Unable  string           `json:"unable,omitempty"` // why checks cannot run here
	Missed  string           `json:"missed,omitempty"` // which checks fail here alone
	Peers   []PeerStatus     `json:"peers"`
	Missing []netip.AddrPort `json:"missing,omitempty"` // directors that do not answer
	Counters
}

// PeerStatus describes another director.
type PeerStatus struct {
	Name        string         `json:"name"`
	Addr        netip.AddrPort `json:"address"`
	Config      string         `json:"config"`
	OtherConfig bool           `json:"other_config"` // it checks by itself, and its table may differ
	Blind       bool           `json:"blind"`
}

// Status returns a snapshot.
func (c *Core) Status() Status {
	digest := func(p *peer) string { return fmt.Sprintf("%016x", p.Config) }
	st := Status{Node: c.Name, Config: digest(c.self), Blind: c.blind, Probes: len(c.probes), Peers: []PeerStatus{}, Counters: c.counters}
	st.Dropped, st.Unable, st.Missed = maps.Clone(st.Dropped), c.inability(), c.misses()
	st.Checked, st.Missing = len(c.probes), c.missing()
	st.Held, _ = c.countProbes((*probe).held)
	for _, p := range c.peers {
		st.Peers = append(st.Peers, PeerStatus{p.Name, p.addr, digest(p), !c.inGroup(p), p.Blind})
	}
	return st
}

// missing returns the contacts that do not answer.
func (c *Core) missing() (all []netip.AddrPort) {
	for _, addr := range c.contacts {
		if c.peer(addr) == nil {
			all = append(all, addr)
		}
	}
	return all
}

// ProbeStatus explains a verdict.
type ProbeStatus struct {
	Status health.Status
	Since  time.Time
	Cause  string
	Voters []string // These directors' results count.
	Missed string   // This is the cause, if the probe fails on this director alone.
	Lone   bool     // no second director has confirmed the failure
	Held   bool     // the probe fails, but this director may be cut off from the network
}

// Probe returns the status of a probe.
func (c *Core) Probe(id health.TargetCheckID) ProbeStatus {
	p := c.byID[id]
	if p == nil {
		return ProbeStatus{}
	}
	st := ProbeStatus{Status: p.status(), Lone: c.isLone(p), Held: p.held()}
	for _, voter := range c.voters {
		st.Voters = append(st.Voters, voter.Name)
	}
	if slices.Sort(st.Voters); p.local {
		st.Voters = []string{c.Name}
	}
	if p.missed {
		st.Missed = p.cause
	}
	if r := p.verdict; r.value != "" {
		st.Since, st.Cause = r.since, printable.Line(r.value[1:], '?')
	}
	return st
}
