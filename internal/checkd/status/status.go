// Package status describes a running checkd from the state of its other parts:
//
//	status.go   "checkd status"; primary.go and pathcheck.go find two kinds of problem
//	explain.go  "checkd explain", and the services in the status
//	summary.go  what saru learns of the services and the daemon
//	metrics.go  the metrics, from the status
package status

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"time"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/checkd/alert"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/discovery"
	"saru/internal/checkd/results"
	"saru/internal/checkd/settings"
	"saru/internal/checkd/settings/active"
	"saru/internal/checkd/table"
	"saru/internal/checkd/writer"
	"saru/internal/daemon/filewatch"
)

// A Reporter reads the daemon's parts. It keeps no state.
type Reporter struct {
	StartedAt time.Time
	Config    *active.Holder
	Node      *cluster.Node
	Table     *table.Keeper
	Results   *results.Log
	Alerts    *alert.Sender
	Discovery *discovery.Updater
	Hosts     *discovery.HostWatcher
	Files     *filewatch.Watcher
}

// Status describes the daemon, for "checkd status".
func (rep *Reporter) Status(withServices bool) *api.Status {
	snap := rep.Table.Snapshot()
	shared := rep.Node.Status()
	alerts := rep.Alerts.Stats()
	st := &api.Status{
		Node: shared.Node, PID: os.Getpid(), StartedAt: rep.StartedAt, UnreachableServersProblem: shared.UnreachableServersProblem,
		Configuration: rep.Config.Load().Status, Counters: snap.Counters,
		Totals: api.Totals{ForeignServices: snap.ForeignServiceCount, Checks: shared.CheckCount, ChecksRunHere: shared.ChecksRunHere},
	}
	st.Keys = rep.Node.KeyFingerprints()
	st.Configuration.Digest, st.Orders = shared.ConfigDigest, rep.listOperatorOrders()
	rep.Results.FillCounters(&st.Counters)
	st.Counters.Reloads, st.Counters.RefusedReloads = rep.Config.AcceptedReloads.Load(), rep.Config.RefusedReloads.Load()
	st.Counters.AlertsSent, st.Counters.FailedAlerts = alerts.Sent, alerts.Failed
	for _, p := range shared.Peers {
		st.Peers = append(st.Peers, api.Peer{Node: p.Name, Address: p.Addr.String(), ConfigDigest: p.ConfigDigest, CannotReachServers: p.CannotReachServers})
	}
	for _, line := range st.Configuration.ReloadErrors {
		st.Problems = append(st.Problems, "reload refused: "+line)
	}
	st.Configuration.FileError = rep.Files.Problem()
	if line := st.Configuration.FileError; line != "" && line != first(st.Configuration.ReloadErrors) {
		st.Problems = append(st.Problems, "checkd cannot start again: "+line)
	}
	now := time.Now()
	if _, isPresent := rep.Results.Shortages.Stats(shared.Shortage, now); isPresent {
		// The shortage's own problem says the same, and has the remedy.
		shared.UnrunnableChecksProblem = ""
	}
	// The list is cut short, because each service names its own failure too.
	const maxFailures = 20
	st.Problems = slices.Concat(st.Problems, clusterProblems(&shared), failedServerInUseProblem(&snap), snap.KernelErrors[:min(len(snap.KernelErrors), maxFailures)])
	st.UnverifiedServers = api.SampleAddrs(shared.UnverifiedServers.Addrs)
	st.Problems = append(st.Problems, serversWithoutBucketsProblem(&snap)...)
	var nameProblems []string
	st.DNSNames, nameProblems = rep.Discovery.Status()
	st.Configuration.Remarks = slices.Concat(st.Configuration.Remarks, rep.Results.Shortages.NeighbourWarnings())
	st.Problems = slices.Concat(st.Problems, nameProblems, rep.Hosts.ListProblems(), rep.Results.Shortages.ListProblems(now))
	var paths pathCheckProblems
	for _, s := range snap.Services {
		v := rep.describeService(&s, false)
		paths.add(&v)
		if p := rep.findPrimaryProblem(&s.Wanted); p != nil {
			st.Problems = append(st.Problems, p.String())
		}
		if withheld := s.InKernel.WithheldServers; len(withheld) > 0 {
			st.Problems = append(st.Problems, fmt.Sprintf("%s: %v gets no clients until all directors have this service and port; see 'saru status' if this lasts", s.ID.Label(), withheld[0]))
		}
		st.Totals.Add(&v)
		if withServices {
			st.Services = append(st.Services, v)
		}
	}
	st.Problems = append(st.Problems, paths.lines()...)
	return st
}

// failedServerInUseProblem returns a problem if a failed server still gets traffic because
// only this director has seen it fail.
func failedServerInUseProblem(snap *table.Snapshot) []string {
	for _, s := range snap.Services {
		if i := slices.IndexFunc(s.Wanted.Rows, func(r health.Row) bool { return r.Reason == health.Spared }); i >= 0 {
			return []string{fmt.Sprintf("%s: %s has failed but stays in use: one director alone takes out at most half of a service in %v, "+
				"and never its last server; set a fallback, or use 'checkd force down'", s.ID.Label(), settings.FormatServer(s.Wanted.Rows[i].Addr), health.GuardWindow)}
		}
	}
	return nil
}

// serversWithoutBucketsProblem returns a problem for the first service whose scheduler leaves
// servers out.
func serversWithoutBucketsProblem(snap *table.Snapshot) []string {
	for i := range snap.Services {
		if problem := writer.DescribeServersWithoutBuckets(&snap.Services[i].Wanted); problem != "" {
			return []string{problem}
		}
	}
	return nil
}

func clusterProblems(st *cluster.Status) (problems []string) {
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	for _, problem := range []string{st.UnreachableServersProblem, st.UnrunnableChecksProblem, st.LocalFailuresProblem, st.UnverifiedServers.Describe()} {
		if problem != "" {
			add("%s", problem)
		}
	}
	if st.HeldBackFailures > 0 {
		add("%s in use: this director may be cut off from the network",
			printable.Count(st.HeldBackFailures, "check fails, but its server stays", "checks fail, but their servers stay"))
	}
	for _, addr := range st.SilentPeers {
		add("the checkd at %v does not answer", addr)
	}
	for _, p := range st.Peers {
		if p.HasOtherConfig {
			add("%s has another configuration, so its table may differ; copy the file and reload", p.Name)
		}
		if p.CannotReachServers {
			add("%s cannot reach real servers that other directors reach", p.Name)
		}
	}
	return problems
}

// listOperatorOrders lists the drains and forced verdicts in force, the oldest first.
func (rep *Reporter) listOperatorOrders() (all []api.OperatorOrder) {
	services := rep.Config.Load().Services
	for _, o := range rep.Node.OrdersInForce() {
		v := api.OperatorOrder{Command: o.Topic + " " + o.Value, Since: o.Since}
		switch o.Value {
		case "yes":
			v.Command = "drain"
		case "no":
			v.Command = "enable"
		}
		if o.Selector.Server.IsValid() {
			v.Server = settings.FormatServer(o.Selector.Server)
		}
		if o.Selector.Service != active.AllServices {
			v.Service = o.Selector.Service.Label()
		}
		v.MatchesNoServer = true
		for i := 0; i < len(services) && v.MatchesNoServer; i++ {
			v.MatchesNoServer = !active.Selection{o.Selector}.SelectsPartOf(&services[i])
		}
		if !v.MatchesNoServer || o.Value != "no" {
			all = append(all, v)
		}
	}
	slices.SortFunc(all, func(a, b api.OperatorOrder) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Server, b.Server), cmp.Compare(a.Service, b.Service))
	})
	return all
}
