package status

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/base/task"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/settings"
	"saru/internal/checkd/settings/active"
	"saru/internal/checkd/table"
)

// Explain describes the selected servers. It audits their services first, to get current
// connection counts.
func (rep *Reporter) Explain(sel active.Selection, withChecks bool) *api.ServerExplanation {
	for i, s := range rep.Table.Snapshot().Services {
		if sel.SelectsPartOf(s.Service) {
			rep.Table.AuditService(i)
		}
	}
	out := new(api.ServerExplanation)
	for _, s := range rep.Table.Snapshot().Services {
		if sel.SelectsPartOf(s.Service) {
			v := rep.describeService(&s, withChecks)
			v.Servers = slices.DeleteFunc(v.Servers, func(r api.Server) bool { return !sel.SelectsServer(r.Address) })
			out.Services = append(out.Services, v)
		}
	}
	return out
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

func (rep *Reporter) describeService(s *table.Service, withChecks bool) api.Service {
	v := api.Service{
		ID: s.ID.Label(), Name: s.Name, Scheduler: s.Scheduler, Up: s.Wanted.Up(), Error: s.KernelError,
		Servers: make([]api.Server, 0, len(s.Wanted.Rows)),
	}
	for _, row := range s.Wanted.Rows {
		r := describeServer(s, row.Real, cmp.Or(serverStateByWeightReason[row.Reason], api.ServerUp), string(row.Reason))
		if configured, ok := s.FindServer(row.Addr); ok {
			r.ConfiguredWeight = configured.Weight * s.Scale()
			r.DNSName = firstDNSName(rep.Config.Load().DNSSourcesByServer[health.Member{Service: s.ID, Server: row.Addr}])
			rep.addChecks(&r, configured.Probes, withChecks)
			rep.addPathCheckRemedy(&r, configured.Probes)
			r.StateCause = cmp.Or(rep.causeOtherThanChecks(s.ID, &r), r.StateCause) + drainCaveat(&r)
		} else {
			r.ConfiguredWeight = s.Fallback.Weight
		}
		v.Servers = append(v.Servers, r)
	}
	for _, r := range s.InKernel.Servers {
		if _, listed := s.Wanted.Row(r.Addr); !listed {
			v.Servers = append(v.Servers, describeServer(s, r.Real, api.ServerLeaving, "not configured"))
		}
	}
	return v
}

// describeServer reports the kernel's weight, which is the wanted one unless the kernel
// refused it.
func describeServer(s *table.Service, r health.Real, state, reason string) api.Server {
	have, exists := s.InKernel.Server(r.Addr)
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

func (rep *Reporter) addChecks(r *api.Server, checks []*health.TargetCheck, withChecks bool) {
	for _, p := range checks {
		v := rep.Node.CheckStatus(p.ID)
		if v.Since.After(r.LastVerdictAt) {
			r.LastVerdictAt = v.Since
		}
		if v.Status == health.Down {
			r.StateCause = cmp.Or(r.StateCause, v.Cause)
		} else if r.State == api.ServerUp && v.LocalFailureCause != "" {
			r.StateCause = cmp.Or(r.StateCause, "check "+p.Check.Name+" fails here alone: "+v.LocalFailureCause)
		}
		if withChecks {
			r.Checks = append(r.Checks, api.Check{
				Name: p.Check.Name, Kind: p.Check.Kind, Target: p.Target, Verdict: v.Status.String(),
				VerdictSince: v.Since, FailureCause: v.Cause, CheckingDirectors: v.Voters, RecentResults: rep.Results.Last(p.ID),
			})
		}
	}
}

// drainCaveat returns a text to append to a drained server's cause if the server has also
// failed, and is deleted for that. r.StateCause must still be the one from the server's checks.
func drainCaveat(r *api.Server) string {
	if r.State != api.ServerDrained || r.InKernel || r.StateCause == "" {
		return ""
	}
	return "; it has also failed: " + r.StateCause
}

// causeOtherThanChecks names the cause of a server's state if that is not its checks, or returns "".
func (rep *Reporter) causeOtherThanChecks(id health.ServiceID, r *api.Server) string {
	switch orders := rep.Node.OrdersFor(health.Member{Service: id, Server: r.Address}); {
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

// CountConnsForPeer counts connections in this director's kernel, for a peer that waits for a
// drain to end.
func (rep *Reporter) CountConnsForPeer(ctx context.Context, s health.Selector) (n cluster.ConnCount) {
	if !task.Await(ctx, rep.Table.Ready()) {
		return n
	}
	// The drain may have arrived just before the request.
	rep.Table.WriteChanges()
	for _, service := range rep.Explain(active.Selection{s}, false).Services {
		for _, server := range service.Servers {
			n.Connections, n.HasWeight = n.Connections+server.Connections, n.HasWeight || server.Weight > 0
		}
	}
	return n
}

// firstDNSName returns the first name that a server was found by, or "".
func firstDNSName(found []settings.DNSSource) string {
	if len(found) == 0 {
		return ""
	}
	return strings.TrimSuffix(cmp.Or(found[0].Target, found[0].Query.Name), ".")
}
