package core

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/base/printable"
)

const maxEvents = 1 << 16

// A VerdictEvent is a change of a check's verdict.
type VerdictEvent struct {
	TargetCheck *health.TargetCheck
	Status      health.Status
	Cause       string
	At          time.Time
	// IsFirstVerdict is true if this director had no verdict before.
	IsFirstVerdict bool
	// MayFailNormally is true if the check only tells a primary from its standbys.
	MayFailNormally bool
}

func (c *Core) addEvent(e VerdictEvent) {
	if len(c.events) == maxEvents {
		c.CountDrop("events_full")
		return
	}
	c.events, c.changesSinceTick.TableChanged = append(c.events, e), true
}

// TakeEvents returns the events since the last call.
func (c *Core) TakeEvents() (events []VerdictEvent) {
	events, c.events = c.events, nil
	return events
}

// Counters count from the daemon's start.
type Counters struct {
	// DatagramsSent and DatagramsReceived count datagrams.
	DatagramsSent     uint64 `json:"sent"`
	DatagramsReceived uint64 `json:"received"`
	// VerdictsDecided counts the verdicts that this director wrote.
	VerdictsDecided uint64 `json:"decisions"`
	// PollsOpened counts the polls that asked peers.
	PollsOpened uint64 `json:"votes"`
	// RecordsResent counts the records that were sent because checksums differed.
	RecordsResent uint64 `json:"repairs"`
	// DropsByReason counts discarded datagrams, records and events by reason.
	DropsByReason map[string]uint64 `json:"dropped"`
}

// CountDrop counts a discarded datagram, record or event under the given reason.
func (c *Core) CountDrop(reason string) { c.counters.DropsByReason[reason]++ }

// Status describes this director and its peers.
type Status struct {
	Node string `json:"node"`
	// ConfigDigest is the configuration's digest.
	ConfigDigest string `json:"config"`
	// UnreachableServersProblem is set if this director should hand its clients over, because only
	// other directors reach their servers. saru reads this field.
	UnreachableServersProblem string `json:"blind,omitempty"`
	// CheckCount counts the checks of the configuration, and ChecksRunHere those that this director
	// runs.
	CheckCount    int `json:"probes"`
	ChecksRunHere int `json:"checked"`
	// HeldBackFailures counts the checks that fail here but whose servers stay up, because
	// this director may be cut off from the network.
	HeldBackFailures int `json:"held"`
	// UnrunnableChecksProblem explains why checks cannot run on this director.
	UnrunnableChecksProblem string `json:"unable,omitempty"`
	// Shortage is the kind of shortage that UnrunnableChecksProblem names, or "".
	Shortage          string            `json:"-"`
	UnverifiedServers UnverifiedServers `json:"-"`
	// LocalFailuresProblem describes the checks that fail on this director alone.
	LocalFailuresProblem string       `json:"missed,omitempty"`
	Peers                []PeerStatus `json:"peers"`
	// SilentPeers lists the directors that do not answer.
	SilentPeers []netip.AddrPort `json:"missing,omitempty"`
	Counters
}

// PeerStatus describes another director.
type PeerStatus struct {
	Name         string         `json:"name"`
	Addr         netip.AddrPort `json:"address"`
	ConfigDigest string         `json:"config"`
	// HasOtherConfig is true if the peer has another configuration. It then decides by itself,
	// and its table may differ.
	HasOtherConfig     bool `json:"other_config"`
	CannotReachServers bool `json:"blind"`
}

// Status returns a snapshot of this director's checks, problems, peers and counters.
func (c *Core) Status() Status {
	digest := func(p *peer) string { return fmt.Sprintf("%016x", p.Config) }
	st := Status{Node: c.Name, ConfigDigest: digest(c.self), UnreachableServersProblem: c.unreachableServersProblem, CheckCount: len(c.checks), Peers: []PeerStatus{}, Counters: c.counters}
	st.DropsByReason = maps.Clone(st.DropsByReason)
	st.UnrunnableChecksProblem = c.describeUnrunnableChecks()
	if count, first := c.countChecks((*checkState).isUnrunnableByLocalFault); count > 0 {
		st.Shortage = first.shortage
	}
	st.UnverifiedServers = c.findUnverifiedServers()
	st.LocalFailuresProblem = c.describeChecksFailingOnlyHere()
	st.ChecksRunHere, st.SilentPeers = len(c.checks), c.SilentPeerAddrs()
	st.HeldBackFailures, _ = c.countChecks((*checkState).isFailureHeldBack)
	for _, p := range c.peers {
		st.Peers = append(st.Peers, PeerStatus{p.Name, p.addr, digest(p), !c.isInGroup(p), p.isBlind()})
	}
	return st
}

// SilentPeerAddrs returns the addresses of the known directors that do not answer.
func (c *Core) SilentPeerAddrs() (all []netip.AddrPort) {
	for _, addr := range c.candidatePeerAddrs {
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
	// LocalFailureCause is the cause of the failure if the check fails on this director alone.
	LocalFailureCause string
}

// CheckStatus returns the status of a check.
func (c *Core) CheckStatus(id health.TargetCheckID) CheckStatus {
	p := c.checksByID[id]
	if p == nil {
		return CheckStatus{}
	}
	st := CheckStatus{Status: p.verdictStatus()}
	for _, voter := range c.voters {
		st.Voters = append(st.Voters, voter.Name)
	}
	slices.Sort(st.Voters)
	if p.isLoopback {
		st.Voters = []string{c.Name}
	}
	if p.failsOnlyHere {
		st.LocalFailureCause = p.lastCause
	}
	if r := p.verdict; r.value != "" {
		st.Since, st.Cause = r.writtenAt, printable.Line(r.value[1:], '?')
	}
	return st
}

// CheckingProblem returns why this director may send clients to servers that do not answer, or
// "". No verdict changes in that state, so the operator must learn of it in another way.
func (c *Core) CheckingProblem(now time.Time) string {
	for _, p := range c.checks {
		if p.isFailureHeldTooLong(now) {
			return "failing servers stay in use: no peer, server or cluster.gateway answers, so this director may be cut off"
		}
	}
	return cmp.Or(c.describeUnrunnableChecks(), c.describeChecksFailingOnlyHere(), c.findUnverifiedServers().Describe())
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
	if count, first := c.countChecks((*checkState).isUnrunnableByLocalFault); count > 0 {
		return fmt.Sprintf("%s run on this director, so dead servers may stay in use; check %s: %s",
			printable.Count(count, "check cannot", "checks cannot"), first.Check.Name, first.inconclusiveCause)
	}
	return ""
}

// describeChecksFailingOnlyHere describes the checks that fail on this director alone, or returns "".
func (c *Core) describeChecksFailingOnlyHere() string {
	if count, first := c.countChecks((*checkState).isFailingOnlyHere); count > 0 {
		return fmt.Sprintf("%s on others, so look at its path to these servers; check %s of %v: %s",
			printable.Count(count, "check fails on this director and passes", "checks fail on this director and pass"), first.Check.Name, first.Target.Addr(),
			first.lastCause)
	}
	return ""
}

// requestProblemWarning asks the daemon to log the CheckingProblem, at most once a minute.
func (c *Core) requestProblemWarning(now time.Time) {
	if now.Sub(c.lastWarningAt) >= time.Minute {
		c.lastWarningAt, c.changesSinceTick.ShouldLogProblem = now, true
	}
}
