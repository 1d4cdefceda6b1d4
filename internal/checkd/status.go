package checkd

import (
	"fmt"
	"os"
	"slices"
	"time"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/preflight"
	"saru/internal/checkd/settings"
	"saru/internal/checkd/writer"
)

// A tableSnapshot is the tableKeeper's state at one moment. It is read without the keeper's
// lock.
type tableSnapshot struct {
	services     []serviceSnapshot
	kernelErrors []string
	// tableError is the one of kernelErrors that concerns all services, or "".
	tableError string
	// foreignServiceCount counts the services of other programs.
	foreignServiceCount int
	counters            api.Counters
}

// A serviceSnapshot is one virtual service as it is configured, as it is wanted, and as the
// kernel has it.
type serviceSnapshot struct {
	*health.Service
	wantedEntry   health.Entry
	kernelService writer.Service
	kernelError   string
	// keepsPersistentClients is true if known clients keep coming to a server of weight 0.
	keepsPersistentClients bool
}

func (k *tableKeeper) snapshot() tableSnapshot {
	k.mu.Lock()
	defer k.mu.Unlock()
	snap := tableSnapshot{services: make([]serviceSnapshot, len(k.table)), foreignServiceCount: k.writer.ServiceCount(), counters: k.counters}
	for i, want := range k.table {
		have, exists := k.writer.Service(want.ID)
		if exists {
			snap.foreignServiceCount--
		}
		sticky := want.Persistent > 0 && !k.writer.ExpiresTemplates()
		snap.services[i] = serviceSnapshot{&k.config.Services[i], want, have, k.kernelErrorByService[want.ID], sticky}
	}
	for id, text := range k.kernelErrorByService {
		snap.kernelErrors = append(snap.kernelErrors, formatKernelError(id, text))
	}
	slices.Sort(snap.kernelErrors)
	snap.tableError = k.kernelErrorByService[allServices]
	return snap
}

func (d *daemon) status(withServices bool) *api.Status {
	snap := d.tableKeeper.snapshot()
	shared := d.node.Status()
	alerts := d.alerts.Stats()
	st := &api.Status{
		Node: shared.Node, PID: os.Getpid(), StartedAt: d.startedAt, UnreachableServersProblem: shared.UnreachableServersProblem,
		Configuration: d.reloader.activeConfig.Load().status, Counters: snap.counters,
		Totals: api.Totals{ForeignServices: snap.foreignServiceCount, Checks: shared.CheckCount, ChecksRunHere: shared.ChecksRunHere},
	}
	st.Keys = d.node.KeyFingerprints()
	st.Configuration.Digest, st.Orders = shared.ConfigDigest, d.listOperatorOrders()
	d.checkResults.fillCounters(&st.Counters)
	st.Counters.Reloads, st.Counters.RefusedReloads = d.reloader.acceptedReloads.Load(), d.reloader.refusedReloads.Load()
	st.Counters.AlertsSent, st.Counters.FailedAlerts = alerts.Sent, alerts.Failed
	for _, p := range shared.Peers {
		st.Peers = append(st.Peers, api.Peer{Node: p.Name, Address: p.Addr.String(), ConfigDigest: p.ConfigDigest, CannotReachServers: p.CannotReachServers})
	}
	for _, line := range st.Configuration.ReloadErrors {
		st.Problems = append(st.Problems, "reload refused: "+line)
	}
	st.Configuration.FileError = d.files.Problem()
	if line := st.Configuration.FileError; line != "" && line != first(st.Configuration.ReloadErrors) {
		st.Problems = append(st.Problems, "checkd cannot start again: "+line)
	}
	now := time.Now()
	if _, isPresent := d.shortages.stats(shared.Shortage, now); isPresent {
		// The shortage's own problem says the same, and has the remedy.
		shared.UnrunnableChecksProblem = ""
	}
	// The list is cut short, because each service names its own failure too.
	const maxFailures = 20
	st.Problems = slices.Concat(st.Problems, clusterProblems(&shared), snap.failedServerInUseProblem(), snap.kernelErrors[:min(len(snap.kernelErrors), maxFailures)])
	st.Problems = append(st.Problems, snap.serversWithoutBucketsProblem()...)
	d.dns.addToStatus(st)
	d.hostWatcher.addToStatus(st)
	st.Configuration.Remarks = slices.Concat(st.Configuration.Remarks, preflight.SysctlAdvice(&d.reloader.activeConfig.Load().Config), d.shortages.neighbourWarnings())
	st.Problems = append(st.Problems, d.shortages.listProblems(now)...)
	e := serviceDescriber{daemon: d}
	var paths pathCheckProblems
	for _, s := range snap.services {
		v := e.describeService(&s)
		paths.add(&v)
		if p := d.findPrimaryProblem(&s.wantedEntry); p != nil {
			st.Problems = append(st.Problems, p.String())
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
func (snap *tableSnapshot) failedServerInUseProblem() []string {
	for _, s := range snap.services {
		if i := slices.IndexFunc(s.wantedEntry.Rows, func(r health.Row) bool { return r.Reason == health.Spared }); i >= 0 {
			return []string{fmt.Sprintf("%s: %s has failed but stays in use: one director alone takes out at most half of a service in %v, "+
				"and never its last server; set a fallback, or use 'checkd force down'", s.ID.Label(), settings.FormatServer(s.wantedEntry.Rows[i].Addr), health.GuardWindow)}
		}
	}
	return nil
}

// serversWithoutBucketsProblem returns a problem for the first service whose scheduler leaves
// servers out.
func (snap *tableSnapshot) serversWithoutBucketsProblem() []string {
	for i := range snap.services {
		if problem := writer.DescribeServersWithoutBuckets(&snap.services[i].wantedEntry); problem != "" {
			return []string{problem}
		}
	}
	return nil
}

func clusterProblems(st *cluster.Status) (problems []string) {
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	if st.UnreachableServersProblem != "" {
		add("%s", st.UnreachableServersProblem)
	}
	if st.UnrunnableChecksProblem != "" {
		add("%s", st.UnrunnableChecksProblem)
	}
	if st.LocalFailuresProblem != "" {
		add("%s", st.LocalFailuresProblem)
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
