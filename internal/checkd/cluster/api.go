package cluster

import (
	"context"
	"net/netip"
	"time"

	"saru/health"
	"saru/health/checker"
	"saru/internal/base/task"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/names"
)

// Package core describes these types.
type (
	VerdictEvent  = core.VerdictEvent
	Order         = core.Order
	Status        = core.Status
	CheckStatus   = core.CheckStatus
	AgentFlags    = core.AgentFlags
	SavedChoice   = core.SavedChoice
	ConnCount     = core.ConnCount
	LeavingServer = core.LeavingServer
)

// ReportResult handles a result of the Checker. A result that changes nothing wakes no goroutine.
func (n *Node) ReportResult(r checker.Result) {
	status := [...]health.Status{checker.Passed: health.Up, checker.Failed: health.Down}[r.Outcome]
	now := n.lock()
	defer n.unlock()
	n.core.ReportResult(&core.CheckResult{
		CheckID: r.Probe.ID, Status: status, StartedAt: r.Start, WasRunOnDemand: r.Requested, DidServerAnswer: r.Answered,
		CannotConnect: r.CannotConnect, IsServerFull: r.ServerIsFull, Cause: r.Cause, Output: r.Output, ExitStatus: r.Status, Shortage: r.Shortage,
		IsServerUnverified: r.ServerIsUnverified, IsServerVerified: r.ServerIsVerified, IsProgramRefused: r.ProgramIsRefused,
	}, now)
}

// TableChanged signals one receiver when Table, TakeEvents or Orders would return something new.
func (n *Node) TableChanged() <-chan struct{} { return n.tableChanged }

// Table returns the current table. An unchanged entry keeps its slice of rows, which
// nobody may modify.
func (n *Node) Table() health.Table {
	return withCore(n, func(c *core.Core) health.Table { return c.Table(time.Now()) })
}

// TakeEvents returns the changes of verdicts since the last call.
func (n *Node) TakeEvents() []VerdictEvent { return withCore(n, (*core.Core).TakeEvents) }

// Orders returns the drains and forced verdicts, including cancelled ones. The daemon saves
// them, and passes them in Options.SavedOrders after a restart.
func (n *Node) Orders() []Order { return withCore(n, (*core.Core).Orders) }

// AgentFlags returns the down and drain flags that agents on the real servers have set. The
// daemon saves them, and passes them in Options.SavedAgentFlags after a restart.
func (n *Node) AgentFlags() AgentFlags { return withCore(n, (*core.Core).AgentFlags) }

// Choices returns the primary of each service that has one. The daemon saves them, and passes them
// in Options.SavedChoices after a restart.
func (n *Node) Choices() []SavedChoice { return withCore(n, (*core.Core).Choices) }

// OrdersInForce returns the drains, their exceptions and the forced verdicts that hold now.
func (n *Node) OrdersInForce() []Order { return withCore(n, (*core.Core).OrdersInForce) }

// OrdersFor returns the orders that hold for one real server of one service.
func (n *Node) OrdersFor(m health.Member) core.ServerOrders {
	return withCore(n, func(c *core.Core) core.ServerOrders { return c.OrdersFor(m) })
}

// Status describes this director and its peers.
func (n *Node) Status() Status {
	st := withCore(n, (*core.Core).Status)
	if n.transport != nil {
		connections, datagrams := n.transport.gossip.RateLimitDrops()
		st.DropsByReason["gossip_limit"] = connections + datagrams
	}
	return st
}

// CheckingProblem returns why this director may send clients to servers that do not answer, or
// "".
func (n *Node) CheckingProblem() string {
	return withCore(n, func(c *core.Core) string { return c.CheckingProblem(time.Now()) })
}

// Reachability returns what this director knows of its own way to the real servers.
func (n *Node) Reachability() core.Reachability { return withCore(n, (*core.Core).Reachability) }

// MissedServersByService returns the servers that fail a check on this director alone.
func (n *Node) MissedServersByService() map[health.ServiceID][]netip.AddrPort {
	return withCore(n, (*core.Core).MissedServersByService)
}

// SetServersKeepingClients sets the missed servers to which templates or flows bring clients.
func (n *Node) SetServersKeepingClients(servers map[health.Member]bool) {
	n.lock()
	defer n.unlock()
	n.core.SetServersKeepingClients(servers)
}

// SetLeavingServers sets the leaving servers that have connections on this director.
func (n *Node) SetLeavingServers(servers []LeavingServer) {
	n.lock()
	defer n.unlock()
	n.core.SetLeavingServers(servers)
}

// ServersLeavingOnPeers returns the leaving servers that have connections on another director.
func (n *Node) ServersLeavingOnPeers() []LeavingServer {
	return withCore(n, (*core.Core).ServersLeavingOnPeers)
}

// CheckStatus explains a check's verdict.
func (n *Node) CheckStatus(id health.TargetCheckID) CheckStatus {
	return withCore(n, func(c *core.Core) CheckStatus { return c.CheckStatus(id) })
}

// Drain gives the selected servers weight 0 on all directors.
func (n *Node) Drain(s health.Selector) error {
	return withCore(n, func(c *core.Core) error { return c.Drain(s, time.Now()) })
}

// EnableServers ends the drains and clears the agents' flags of the selected servers on all
// directors.
func (n *Node) EnableServers(s health.Selector) error {
	return withCore(n, func(c *core.Core) error { return c.EnableServers(s, time.Now()) })
}

// BeginMaintenance drains a server on all directors, for a file in maintenance_dir.
func (n *Node) BeginMaintenance(server netip.AddrPort) error {
	return withCore(n, func(c *core.Core) error { return c.BeginMaintenance(server, time.Now()) })
}

// AdoptMaintenance lets EndMaintenance end a drain that version 0.2.0 gave for a file.
func (n *Node) AdoptMaintenance(server netip.AddrPort) error {
	return withCore(n, func(c *core.Core) error { return c.AdoptMaintenance(server, time.Now()) })
}

// EndMaintenance undoes BeginMaintenance. The operator's drains stay.
func (n *Node) EndMaintenance(server netip.AddrPort) {
	now := n.lock()
	defer n.unlock()
	n.core.EndMaintenance(server, now)
}

// ForceVerdict overrules the checks of the selected servers on all directors. The status Unknown ends
// that.
func (n *Node) ForceVerdict(s health.Selector, status health.Status) error {
	return withCore(n, func(c *core.Core) error { return c.ForceVerdict(s, status, time.Now()) })
}

// Note returns the shared count and time that SetNote last stored for a subject, on any
// director.
func (n *Node) Note(subject string) core.SharedNote {
	return withCore(n, func(c *core.Core) core.SharedNote { return c.Note(subject) })
}

// SetNote stores a count and the current time for a subject on all directors. It reports false
// if there are too many notes.
func (n *Node) SetNote(subject string, count uint32) bool {
	return withCore(n, func(c *core.Core) bool { return c.SetNote(subject, count, time.Now()) })
}

// JobRank returns this director's place, from 0, in an order of the directors that they all
// compute alike for the named job, such as sending an alert.
func (n *Node) JobRank(job string) int {
	return withCore(n, func(c *core.Core) int { return c.JobRank(job) })
}

// SetDNSNames sets the DNS names whose endpoints the directors share. changed is called when an
// endpoint comes or goes. It must neither block nor call the Node.
func (n *Node) SetDNSNames(queries []names.Query, changed func()) {
	n.lock()
	defer n.unlock()
	n.core.SetDNSNames(names.ToStrings(queries), changed)
}

// Endpoints returns the shared endpoints of a name, and when each was last confirmed.
func (n *Node) Endpoints(q names.Query) map[names.Endpoint]time.Time {
	n.lock()
	texts := n.core.Endpoints(q.String())
	n.unlock()
	all := make(map[names.Endpoint]time.Time, len(texts))
	for text, confirmed := range texts {
		if e, valid := q.ParseEndpoint(text); valid {
			all[e] = confirmed
		}
	}
	return all
}

// WriteEndpoints confirms and withdraws endpoints of a name on all directors.
func (n *Node) WriteEndpoints(q names.Query, confirm, withdraw []names.Endpoint) {
	now := n.lock()
	defer n.unlock()
	n.core.WriteEndpoints(q.String(), names.ToStrings(confirm), names.ToStrings(withdraw), now)
}

// RestoreEndpoints shares endpoints that were known earlier, unless a director has withdrawn them.
func (n *Node) RestoreEndpoints(q names.Query, endpoints []names.Endpoint) {
	now := n.lock()
	defer n.unlock()
	n.core.RestoreEndpoints(q.String(), names.ToStrings(endpoints), now)
}

const (
	// connCountTimeout is how long a peer may take to report its connection counts before it is
	// listed as silent.
	connCountTimeout      = 5 * time.Second
	connCountPollInterval = 10 * time.Millisecond
)

// CountConnsOnPeers asks all other directors how much the selected servers are in use there.
func (n *Node) CountConnsOnPeers(ctx context.Context, selectors []health.Selector) []api.PeerConnections {
	ctx, cancel := context.WithTimeout(ctx, connCountTimeout)
	defer cancel()
	survey := withCore(n, func(c *core.Core) *core.ConnCountSurvey { return c.OpenSurvey(selectors, time.Now()) })
	for {
		n.lock()
		counts, waiting := n.core.SurveyResult(survey)
		done := !waiting || ctx.Err() != nil
		if done {
			n.core.CloseSurvey(survey)
		}
		n.unlock()
		if done {
			return counts
		}
		task.Pause(ctx, connCountPollInterval)
	}
}

// answerCountRequests answers the peers that ask how many connections a drained server has
// here. It has its own goroutine, because counting waits for the kernel.
func (n *Node) answerCountRequests(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.connCountRequested:
		}
		for _, request := range withCore(n, (*core.Core).TakeCountRequests) {
			count := n.options.CountConns(ctx, request.Selector)
			if ctx.Err() != nil {
				return nil
			}
			now := n.lock()
			n.core.AnswerCount(request, count, now)
			n.unlock()
		}
	}
}
