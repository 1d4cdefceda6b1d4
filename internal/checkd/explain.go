package checkd

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/base/task"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
)

// explainServers describes the selected servers. It audits their services first, to get current
// connection counts.
func (d *daemon) explainServers(sel serverSelection, withChecks bool) *api.ServerExplanation {
	for i, s := range d.tableKeeper.snapshot().services {
		if sel.selectsPartOf(s.Service) {
			d.tableKeeper.auditService(i)
		}
	}
	out, e := new(api.ServerExplanation), serviceDescriber{d, withChecks}
	for _, s := range d.tableKeeper.snapshot().services {
		if sel.selectsPartOf(s.Service) {
			v := e.describeService(&s)
			v.Servers = slices.DeleteFunc(v.Servers, func(r api.Server) bool { return !sel.selectsServer(r.Address) })
			out.Services = append(out.Services, v)
		}
	}
	return out
}

// A serviceDescriber describes services for one answer of the control socket.
type serviceDescriber struct {
	*daemon
	withChecks bool
}

// serverStateByWeightReason has the state of a server by the reason for its weight. Other
// reasons mean api.ServerUp.
var serverStateByWeightReason = map[health.Reason]string{
	health.Failed: api.ServerDown, health.FailedOpen: api.ServerDown, health.Spared: api.ServerDown, health.Withdrawn: api.ServerDown,
	health.Unchecked: api.ServerUnchecked, health.Adopted: api.ServerUnchecked,
	health.FallenBack: api.ServerFallback, health.Standby: api.ServerFallback,
	health.NotPrimary: api.ServerStandby, health.SecondPrimary: api.ServerStandby,
	health.Drained: api.ServerDrained,
}

func (d *serviceDescriber) describeService(s *serviceSnapshot) api.Service {
	v := api.Service{
		ID: s.ID.Label(), Name: s.Name, Scheduler: s.Scheduler, Up: s.wantedEntry.Up(), Error: s.kernelError,
		Servers: make([]api.Server, 0, len(s.wantedEntry.Rows)),
	}
	for _, row := range s.wantedEntry.Rows {
		r := s.describeServer(row.Real, cmp.Or(serverStateByWeightReason[row.Reason], api.ServerUp), string(row.Reason))
		if i, ok := slices.BinarySearchFunc(s.Servers, row.Addr, func(r health.Server, a netip.AddrPort) int { return r.Addr.Compare(a) }); ok {
			r.ConfiguredWeight = s.Servers[i].Weight * s.Scale()
			r.DNSName = firstDNSName(d.reloader.activeConfig.Load().DNSSourcesByServer[health.Member{Service: s.ID, Server: row.Addr}])
			d.addChecks(&r, s.Servers[i].Probes)
			d.addPathCheckRemedy(&r, s.Servers[i].Probes)
			r.StateCause = cmp.Or(d.causeOtherThanChecks(s.ID, &r), r.StateCause) + s.drainCaveat(&r)
		} else {
			r.ConfiguredWeight = s.Fallback.Weight
		}
		v.Servers = append(v.Servers, r)
	}
	for _, r := range s.kernelService.Servers {
		if _, listed := s.wantedEntry.Row(r.Addr); !listed {
			v.Servers = append(v.Servers, s.describeServer(r.Real, api.ServerLeaving, "not configured"))
		}
	}
	return v
}

// describeServer reports the kernel's weight, which is the wanted one unless the kernel
// refused it.
func (s *serviceSnapshot) describeServer(r health.Real, state, reason string) api.Server {
	have, exists := s.kernelService.Server(r.Addr)
	if exists {
		// The kernel's method may differ, because a loopback server under NAT gets direct
		// routing.
		r.Forward = have.Forward
	}
	return api.Server{
		Address: r.Addr, ForwardingMethod: r.Forward.String(), State: state, WeightReason: reason,
		Weight: have.Weight, InKernel: exists, Connections: have.Connections(s.ID),
	}
}

func (d *serviceDescriber) addChecks(r *api.Server, checks []*health.TargetCheck) {
	for _, p := range checks {
		v := d.node.CheckStatus(p.ID)
		if v.Since.After(r.LastVerdictAt) {
			r.LastVerdictAt = v.Since
		}
		if v.Status == health.Down {
			r.StateCause = cmp.Or(r.StateCause, v.Cause)
		} else if r.State == api.ServerUp && v.LocalFailureCause != "" {
			r.StateCause = cmp.Or(r.StateCause, "check "+p.Check.Name+" fails here alone: "+v.LocalFailureCause)
		}
		if d.withChecks {
			r.Checks = append(r.Checks, api.Check{
				Name: p.Check.Name, Kind: p.Check.Kind, Target: p.Target, Verdict: v.Status.String(),
				VerdictSince: v.Since, FailureCause: v.Cause, CheckingDirectors: v.Voters, RecentResults: d.checkResults.lastResults(p.ID),
			})
		}
	}
}

// drainCaveat returns a text to append to a drained server's cause if the server has also
// failed, or still gets persistent clients. r.StateCause must still be the one from the server's
// checks.
func (s *serviceSnapshot) drainCaveat(r *api.Server) string {
	switch {
	case r.State != api.ServerDrained:
		return ""
	case !r.InKernel && r.StateCause != "":
		return "; it has also failed: " + r.StateCause
	case r.InKernel && s.keepsPersistentClients:
		return "; its persistent clients can still connect"
	}
	return ""
}

// causeOtherThanChecks names the cause of a server's state if that is not its checks, or returns "".
func (d *serviceDescriber) causeOtherThanChecks(id health.ServiceID, r *api.Server) string {
	switch orders := d.node.OrdersFor(health.Member{Service: id, Server: r.Address}); {
	case orders.IsDrainedByFile:
		return "by a file in maintenance_dir"
	case orders.IsDrained:
		return "by the operator"
	case r.ConfiguredWeight == 0:
		return "by weight 0 in the configuration"
	case r.State == api.ServerDrained:
		return "by its agent"
	case orders.ForcedStatus != health.Unknown:
		return "forced by the operator"
	}
	return ""
}

// countConnsForPeer counts connections in this director's kernel, for a peer that waits for a
// drain to end.
func (d *daemon) countConnsForPeer(ctx context.Context, s health.Selector) (n cluster.ConnCount) {
	if !task.Await(ctx, d.tableKeeper.Ready()) {
		return n
	}
	// The drain may have arrived just before the request.
	d.tableKeeper.writeChanges()
	for _, service := range d.explainServers(serverSelection{s}, false).Services {
		for _, server := range service.Servers {
			n.Connections, n.HasWeight = n.Connections+server.Connections, n.HasWeight || server.Weight > 0
		}
	}
	return n
}

func (d *daemon) countConnsOnPeers(ctx context.Context, s serverSelection) (all []api.PeerConnections) {
	for _, n := range d.node.CountConnsOnPeers(ctx, s) {
		all = append(all, api.PeerConnections{Node: n.Node, Connections: n.Connections, HasWeight: n.HasWeight, NoReportReason: n.NoReportReason})
	}
	return all
}
