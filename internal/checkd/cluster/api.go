package cluster

import (
	"net/netip"
	"time"

	"saru/health"
	"saru/health/checker"
	"saru/internal/checkd/cluster/core"
)

// Package core describes these types.
type (
	Event       = core.Event
	Order       = core.Order
	Status      = core.Status
	PeerStatus  = core.PeerStatus
	ProbeStatus = core.ProbeStatus
	Words       = core.Words
	Count       = core.Count
	PeerCount   = core.PeerCount
)

// Report handles a result of the Checker. One that changes nothing wakes nobody.
func (n *Node) Report(r checker.Result) {
	status := [...]health.Status{checker.Passed: health.Up, checker.Failed: health.Down}[r.Outcome]
	now := n.lock()
	defer n.unlock()
	n.core.Report(&core.Result{
		Probe: r.Probe.ID, Status: status, Start: r.Start, Requested: r.Requested, Answered: r.Answered,
		Cause: r.Cause, Output: r.Output, ExitStatus: r.Status,
	}, now)
}

// Changed signals one receiver when Table, Events or Orders have news.
func (n *Node) Changed() <-chan struct{} { return n.changed }

// Table returns the current table. An unchanged entry keeps its slice of rows, which
// nobody may modify.
func (n *Node) Table() health.Table {
	return get(n, func(c *core.Core) health.Table { return c.Table(time.Now()) })
}

// Events returns the changes of verdicts since the last call.
func (n *Node) Events() []Event { return get(n, (*core.Core).Events) }

// Orders returns the drains and forced verdicts, for Options.Orders of the next run.
func (n *Node) Orders() []Order { return get(n, (*core.Core).Orders) }

// Words returns what agents said to keep their servers out, for Options.Words of the next run.
func (n *Node) Words() Words { return get(n, (*core.Core).Words) }

// OrdersInForce returns the drains, their exceptions and the forced verdicts that hold now.
func (n *Node) OrdersInForce() []Order { return get(n, (*core.Core).OrdersInForce) }

// OrdersFor returns the orders that hold for one real server of one service.
func (n *Node) OrdersFor(m health.Member) core.MemberOrders {
	return get(n, func(c *core.Core) core.MemberOrders { return c.OrdersFor(m) })
}

// Status describes this director and its peers.
func (n *Node) Status() Status {
	st := get(n, (*core.Core).Status)
	if n.link != nil {
		connections, datagrams := n.link.gossip.Limited()
		st.Dropped["gossip_limit"] = connections + datagrams
	}
	return st
}

// Trouble says why this director may send clients to servers that do not answer, or returns "".
func (n *Node) Trouble() string {
	return get(n, func(c *core.Core) string { return c.Trouble(time.Now()) })
}

// Probe explains a verdict.
func (n *Node) Probe(id health.TargetCheckID) ProbeStatus {
	return get(n, func(c *core.Core) ProbeStatus { return c.Probe(id) })
}

// Drain gives the selected servers weight 0 on all directors.
func (n *Node) Drain(s health.Selector) error {
	return get(n, func(c *core.Core) error { return c.Drain(s, time.Now()) })
}

// Enable ends the drains and the agents' words on the selected servers on all directors.
func (n *Node) Enable(s health.Selector) error {
	return get(n, func(c *core.Core) error { return c.Enable(s, time.Now()) })
}

// BeginMaintenance drains a server on all directors, for a file in maintenance_dir.
func (n *Node) BeginMaintenance(server netip.AddrPort) error {
	return get(n, func(c *core.Core) error { return c.BeginMaintenance(server, time.Now()) })
}

// AdoptMaintenance lets EndMaintenance end a drain that version 0.2.0 gave for a file.
func (n *Node) AdoptMaintenance(server netip.AddrPort) error {
	return get(n, func(c *core.Core) error { return c.AdoptMaintenance(server, time.Now()) })
}

// EndMaintenance undoes BeginMaintenance. The operator's drains stay.
func (n *Node) EndMaintenance(server netip.AddrPort) {
	now := n.lock()
	defer n.unlock()
	n.core.EndMaintenance(server, now)
}

// Force overrules the probes of the selected servers on all directors. Unknown ends that.
func (n *Node) Force(s health.Selector, status health.Status) error {
	return get(n, func(c *core.Core) error { return c.Force(s, status, time.Now()) })
}

// Note returns the cluster's note on a subject.
func (n *Node) Note(subject string) core.Note {
	return get(n, func(c *core.Core) core.Note { return c.Note(subject) })
}

// SetNote writes a note on all directors. It reports false if there are too many.
func (n *Node) SetNote(subject string, count uint32) bool {
	return get(n, func(c *core.Core) bool { return c.SetNote(subject, count, time.Now()) })
}

// Rank returns the number of directors whose turn for a job comes before this one's.
func (n *Node) Rank(job string) int {
	return get(n, func(c *core.Core) int { return c.Rank(job) })
}
