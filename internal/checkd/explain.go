package checkd

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/task"
)

// explain describes the selected servers. It audits their services first, to get current
// connection counts.
func (d *daemon) explain(sel selection, withChecks bool) *api.Explanation {
	for i, s := range d.keeper.snapshot().services {
		if sel.selectsPartOf(s.Service) {
			d.keeper.auditService(i)
		}
	}
	out, e := new(api.Explanation), serviceDescriber{d, withChecks}
	for _, s := range d.keeper.snapshot().services {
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

// stateByReason has the state of a server by the reason for its weight. Other reasons mean
// api.Up.
var stateByReason = map[health.Reason]string{
	health.Failed: api.Down, health.FailedOpen: api.Down, health.Spared: api.Down, health.Withdrawn: api.Down,
	health.Unchecked: api.Unchecked, health.Adopted: api.Unchecked,
	health.FallenBack: api.Fallback, health.Standby: api.Fallback,
	health.Drained: api.Drained,
}

func (e *serviceDescriber) describeService(s *serviceSnapshot) api.Service {
	v := api.Service{
		ID: s.ID.Label(), Name: s.Name, Scheduler: s.Scheduler, Up: s.want.Up(), Error: s.failure,
		Servers: make([]api.Server, 0, len(s.want.Rows)),
	}
	for _, row := range s.want.Rows {
		r := s.describeServer(row.Real, cmp.Or(stateByReason[row.Reason], api.Up), string(row.Reason))
		if i, ok := slices.BinarySearchFunc(s.Servers, row.Addr, func(r health.Server, a netip.AddrPort) int { return r.Addr.Compare(a) }); ok {
			r.Configured = s.Servers[i].Weight * s.Scale()
			r.Name = firstDNSName(e.reloader.current.Load().Sources[health.Member{Service: s.ID, Server: row.Addr}])
			e.addChecks(&r, s.Servers[i].Probes)
			e.addRemedy(&r, s.Servers[i].Probes)
			r.Cause = cmp.Or(e.overrideCause(s.ID, &r), r.Cause) + s.drainCaveat(&r)
		} else {
			r.Configured = s.Fallback.Weight
		}
		v.Servers = append(v.Servers, r)
	}
	for _, r := range s.have.Servers {
		if _, listed := s.want.Row(r.Addr); !listed {
			v.Servers = append(v.Servers, s.describeServer(r.Real, api.Leaving, "not configured"))
		}
	}
	return v
}

// describeServer reports the kernel's weight, which is the wanted one unless the kernel
// refused it.
func (s *serviceSnapshot) describeServer(r health.Real, state, reason string) api.Server {
	have, exists := s.have.Server(r.Addr)
	if exists {
		// The kernel's method may differ, because a loopback server under NAT gets direct
		// routing.
		r.Forward = have.Forward
	}
	return api.Server{
		Address: r.Addr, Forward: r.Forward.String(), State: state, Reason: reason,
		Weight: have.Weight, InKernel: exists, Connections: have.Connections(s.ID),
	}
}

func (e *serviceDescriber) addChecks(r *api.Server, checks []*health.TargetCheck) {
	for _, p := range checks {
		v := e.node.CheckStatus(p.ID)
		if v.Since.After(r.Since) {
			r.Since = v.Since
		}
		if v.Status == health.Down {
			r.Cause = cmp.Or(r.Cause, v.Cause)
		} else if r.State == api.Up && v.Missed != "" {
			r.Cause = cmp.Or(r.Cause, "check "+p.Check.Name+" fails here alone: "+v.Missed)
		}
		if e.withChecks {
			r.Checks = append(r.Checks, api.Check{
				Name: p.Check.Name, Kind: p.Check.Kind, Target: p.Target, Verdict: v.Status.String(),
				Since: v.Since, Cause: v.Cause, Owners: v.Voters, Results: e.results.lastResults(p.ID),
			})
		}
	}
}

// drainCaveat returns a text to append to a drained server's cause if the server has also
// failed, or still gets persistent clients. r.Cause must still be the one from the server's
// checks.
func (s *serviceSnapshot) drainCaveat(r *api.Server) string {
	switch {
	case r.State != api.Drained:
		return ""
	case !r.InKernel && r.Cause != "":
		return "; it has also failed: " + r.Cause
	case r.InKernel && s.keepsPersistentClients:
		return "; its persistent clients can still connect"
	}
	return ""
}

// overrideCause names the cause of a server's state if that is not its checks, or returns "".
func (e *serviceDescriber) overrideCause(id health.ServiceID, r *api.Server) string {
	switch orders := e.node.OrdersFor(health.Member{Service: id, Server: r.Address}); {
	case orders.ByFile:
		return "by a file in maintenance_dir"
	case orders.Drained:
		return "by the operator"
	case r.Configured == 0:
		return "by weight 0 in the configuration"
	case r.State == api.Drained:
		return "by its agent"
	case orders.Forced != health.Unknown:
		return "forced by the operator"
	}
	return ""
}

// countConnsForPeer counts connections in this director's kernel, for a peer that waits for a
// drain to end.
func (d *daemon) countConnsForPeer(ctx context.Context, s health.Selector) (n cluster.ConnCount) {
	if !task.Await(ctx, d.keeper.Ready()) {
		return n
	}
	// The drain may have arrived just before the request.
	d.keeper.writeChanges()
	for _, service := range d.explain(selection{s}, false).Services {
		for _, server := range service.Servers {
			n.Connections, n.Serving = n.Connections+server.Connections, n.Serving || server.Weight > 0
		}
	}
	return n
}

func (d *daemon) countConnsOnPeers(ctx context.Context, s selection) (all []api.PeerConnections) {
	for _, n := range d.node.CountOnPeers(ctx, s) {
		all = append(all, api.PeerConnections{Node: n.Node, Connections: n.Connections, Serving: n.Serving, Unknown: n.Unknown})
	}
	return all
}
