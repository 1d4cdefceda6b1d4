package status

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/checkd/api"
	"saru/internal/checkd/table"
	"saru/internal/checkd/writer"
	"saru/internal/interdaemon/unmatched"
)

// maxExaminedServers bounds the failed servers whose checks one summary looks at. Further
// ones count as down, whichever check they fail.
const maxExaminedServers = 256

// Summarize sums up the daemon, and the services that the request selects. It reads the rows of
// the table once, and describes none.
func (rep *Reporter) Summarize(request api.SummaryRequest) *api.Summary {
	snap := rep.Table.Snapshot()
	shared := rep.Node.Status()
	reach := rep.Node.Reachability()
	s := &api.Summary{
		ConfigDigest: shared.ConfigDigest, OwnsAllServices: snap.ForeignServiceCount == 0, KernelError: snap.TableError,
		UnreachableServersProblem: shared.UnreachableServersProblem, MissedServers: api.SampleAddrs(reach.MissedServers),
		ReachesNoServer: reach.ReachesNoServer, IsAskingPeers: reach.IsInquiring, IsCutOff: reach.IsCutOff,
		CheckingProblem: printable.Line(cmp.Or(first(rep.Results.Shortages.ListProblems(time.Now())), reach.UnrunnableCause), '?'),
		SysctlProblem:   printable.Line(snap.SysctlProblem, '?'),
		FileError:       rep.Files.Problem(),
		ReloadError:     printable.Line(first(rep.Config.Load().Status.ReloadErrors), '?'),
	}
	s.UnverifiedServers = api.SampleAddrs(shared.UnverifiedServers.Addrs)
	s.UnverifiedCause = shared.UnverifiedServers.FirstCause
	_, nameProblems := rep.Discovery.Status()
	s.NameProblem = printable.Line(first(append(nameProblems, rep.Hosts.ListProblems()...)), '?')

	var silent []netip.Addr
	for _, at := range shared.SilentPeers {
		silent = append(silent, at.Addr())
	}
	s.SilentPeers = api.SampleAddrs(silent)
	for _, p := range shared.Peers {
		s.HasPeerWithOtherConfig = s.HasPeerWithOtherConfig || p.HasOtherConfig
	}

	servers := serverTally{reporter: rep, stateByAddr: map[netip.Addr]string{}}
	var unshared []*table.Service
	var working, dead []health.ServiceID
	for i := range snap.Services {
		if service := &snap.Services[i]; isServiceOfAddrs(service.ID, request.Addresses) {
			if sample := servers.addServiceIfFailing(s, service); sample == &s.EmptyServices || sample == &s.FailedServices {
				dead = append(dead, service.ID)
			} else {
				working = append(working, service.ID)
			}
			servers.addService(service)
			s.SchedulerProblem = cmp.Or(s.SchedulerProblem, writer.DescribeServersWithoutBuckets(&service.Wanted))
		} else if request.Others != nil && !isServiceOfAddrs(service.ID, request.Others.Shared) {
			unshared = append(unshared, service)
		}
	}
	servers.fillSummary(s)
	s.UnservedAddrs = findUnservedAddrs(request.Addresses, dead, working)
	if len(unshared) > 0 {
		servers.addUnsharedServices(s, unshared, request.Others)
	}
	return s
}

// findUnservedAddrs returns the addresses that have a dead service, and no working one. A firewall
// mark may stand for any address of its family, so it never counts against one.
func findUnservedAddrs(addrs []netip.Prefix, dead, working []health.ServiceID) (unserved []netip.Prefix) {
	for _, p := range addrs {
		isDeadHere := func(id health.ServiceID) bool { return p.Contains(id.Addr.Addr()) }
		worksHere := func(id health.ServiceID) bool { return isServiceOfAddrs(id, []netip.Prefix{p}) }
		if slices.ContainsFunc(dead, isDeadHere) && !slices.ContainsFunc(working, worksHere) {
			unserved = append(unserved, p)
		}
	}
	return unserved
}

// addUnsharedServices adds what is wrong with the services that no share's summary has.
func (t *serverTally) addUnsharedServices(s *api.Summary, services []*table.Service, others *api.OtherAddresses) {
	ids := make([]health.ServiceID, len(services))
	for i, service := range services {
		ids[i] = service.ID
		if selectSampleIfFailing(s, service) != nil {
			s.DownUnsharedServices.Add(service.ID.Label)
		} else if p := t.reporter.findPrimaryProblem(&service.Wanted); p != nil && !p.FailsClients {
			s.AddPrimaryProblem(*p)
		}
	}
	if others.WantsUnknown {
		s.UnknownAddrs = api.SampleAddrs(unmatched.DropOwnAddrs(unmatched.FindUnknownAddrs(others.Known, ids)))
	}
}

func first(texts []string) string {
	if len(texts) == 0 {
		return ""
	}
	return texts[0]
}

// isServiceOfAddrs reports whether a service has one of the addresses. A firewall mark may
// stand for any address of its family.
func isServiceOfAddrs(id health.ServiceID, addrs []netip.Prefix) bool {
	return slices.ContainsFunc(addrs, func(p netip.Prefix) bool {
		return p.Contains(id.Addr.Addr()) || id.Mark != 0 && p.Addr().Is6() == id.IPv6
	})
}

// A serverTally collects the real servers that have failed or are drained.
type serverTally struct {
	reporter                     *Reporter
	down, drained, misconfigured []netip.Addr
	// stateByAddr has each server's worst state in any service. Up counts as worse than standby.
	stateByAddr map[netip.Addr]string
	// firstMisconfigured is the lowest address in misconfigured, and firstCause is its cause.
	firstMisconfigured netip.Addr
	firstCause         string
	// examined counts the failed servers whose checks addIfMisconfigured has looked at.
	examined int
}

// addServiceIfFailing adds a service that has no working server of its own, or that the kernel
// refuses. It returns the sample of s to which it has added the service, or nil.
func (t *serverTally) addServiceIfFailing(s *api.Summary, service *table.Service) *api.Sample {
	if s.KernelError == "" && service.KernelError != "" {
		s.KernelError = table.FormatKernelError(service.ID, service.KernelError)
	}
	if p := t.reporter.findPrimaryProblem(&service.Wanted); p != nil {
		s.AddPrimaryProblem(*p)
		if p.FailsClients {
			return nil
		}
	}
	sample := selectSampleIfFailing(s, service)
	if sample != nil {
		sample.Add(service.ID.Label)
	}
	return sample
}

// selectSampleIfFailing returns the sample of s that describes a service without a working server
// of its own. It returns nil for any other service.
func selectSampleIfFailing(s *api.Summary, service *table.Service) *api.Sample {
	sample, hasUnchecked := &s.EmptyServices, false
	for i := range service.Wanted.Rows {
		switch row := &service.Wanted.Rows[i]; {
		case row.Weight == 0:
			hasUnchecked = hasUnchecked || row.Reason == health.Unchecked
		case row.Reason == health.FallenBack:
			sample = &s.FallbackServices
		case row.Reason != health.Spared && row.Reason != health.FailedOpen:
			return nil
		case sample == &s.SuspectServices:
		case row.RefusesClients:
			sample = &s.FailedServices
		default:
			sample = &s.SuspectServices
		}
	}
	if hasUnchecked && sample == &s.EmptyServices {
		return nil
	}
	return sample
}

func (t *serverTally) addService(service *table.Service) {
	for i := range service.Wanted.Rows {
		row := &service.Wanted.Rows[i]
		addr, state := row.Addr.Addr(), cmp.Or(serverStateByWeightReason[row.Reason], api.ServerUp)
		switch was := t.stateByAddr[addr]; {
		case state == api.ServerFallback:
		case was == "", was == api.ServerStandby, was == api.ServerUp && state != api.ServerStandby:
			t.stateByAddr[addr] = state
		}
		switch {
		case row.Status == health.Down && t.addIfMisconfigured(service, row, state):
		case state == api.ServerDown:
			t.down = append(t.down, addr)
		// A server with weight 0 in the configuration is not meant to take clients.
		case state == api.ServerDrained && row.Configured > 0:
			t.drained = append(t.drained, addr)
		}
	}
}

// addIfMisconfigured adds a failed server if the path check has the cause, and reports whether
// it did.
func (t *serverTally) addIfMisconfigured(service *table.Service, row *health.Row, state string) bool {
	t.examined++
	if t.examined > maxExaminedServers {
		return false
	}
	server := api.Server{State: state}
	configured, _ := service.FindServer(row.Addr)
	t.reporter.addPathCheckRemedy(&server, configured.Probes)
	if !isPathCheckProblem(&server) {
		return false
	}
	addr := row.Addr.Addr()
	t.misconfigured = append(t.misconfigured, addr)
	if len(t.misconfigured) == 1 || addr.Less(t.firstMisconfigured) {
		t.firstMisconfigured, t.firstCause = addr, server.StateCause
	}
	return true
}

func (t *serverTally) fillSummary(s *api.Summary) {
	s.DownServers = api.SampleAddrs(t.down)
	s.DrainedServers = api.SampleAddrs(t.drained)
	s.MisconfiguredServers = api.SampleAddrs(t.misconfigured)
	s.PathCheckCause, s.ServerCount = t.firstCause, len(t.stateByAddr)
	for _, state := range t.stateByAddr {
		switch state {
		case api.ServerUp:
			s.UpServerCount++
		case api.ServerStandby:
			s.StandbyServerCount++
		}
	}
}
