package checkd

import (
	"cmp"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/checkd/api"
)

// explain audits the selected services first, for current connection counts.
func (d *daemon) explain(sel selection, withChecks bool) *api.Explanation {
	for i, s := range d.keeper.snapshot().services {
		if sel.touches(s.Service) {
			d.keeper.audit(i)
		}
	}
	out, e := new(api.Explanation), explainer{d, withChecks}
	for _, s := range d.keeper.snapshot().services {
		if sel.touches(s.Service) {
			v := e.service(&s)
			v.Servers = slices.DeleteFunc(v.Servers, func(r api.Server) bool { return !sel.has(r.Address) })
			out.Services = append(out.Services, v)
		}
	}
	return out
}

// An explainer describes services for one answer.
type explainer struct {
	*daemon
	withChecks bool
}

// states has the state of a server by the reason for its weight. Other reasons mean view.Up.
var states = map[health.Reason]string{
	health.Failed: api.Down, health.FailedOpen: api.Down, health.Spared: api.Down, health.Withdrawn: api.Down,
	health.Unchecked: api.Unchecked, health.Adopted: api.Unchecked,
	health.FallenBack: api.Fallback, health.Standby: api.Fallback,
	health.Drained: api.Drained,
}

func (e *explainer) service(s *service) api.Service {
	v := api.Service{
		ID: s.ID.Label(), Name: s.Name, Scheduler: s.Scheduler, Up: s.want.Up(), Error: s.failure,
		Servers: make([]api.Server, 0, len(s.want.Rows)),
	}
	for _, row := range s.want.Rows {
		r := s.server(row.Real, cmp.Or(states[row.Reason], api.Up), string(row.Reason))
		if i, ok := slices.BinarySearchFunc(s.Servers, row.Addr, func(r health.Server, a netip.AddrPort) int { return r.Addr.Compare(a) }); ok {
			r.Configured = s.Servers[i].Weight * s.Scale()
			r.Name = nameOf(e.reloader.current.Load().Found[health.Member{Service: s.ID, Server: row.Addr}])
			e.addChecks(&r, s.Servers[i].Probes)
			e.addRemedy(&r, s.Servers[i].Probes)
			r.Cause = cmp.Or(e.overruled(s.ID, &r), r.Cause) + s.drainNote(&r)
		} else {
			r.Configured = s.Fallback.Weight
		}
		v.Servers = append(v.Servers, r)
	}
	for _, r := range s.have.Servers {
		if _, listed := s.want.Row(r.Addr); !listed {
			v.Servers = append(v.Servers, s.server(r.Real, api.Leaving, "not configured"))
		}
	}
	return v
}

// server reports the kernel's weight, which is the wanted one unless the kernel refused it.
func (s *service) server(r health.Real, state, reason string) api.Server {
	have, exists := s.have.Server(r.Addr)
	if exists {
		r.Forward = have.Forward // A loopback server under NAT gets direct routing.
	}
	return api.Server{
		Address: r.Addr, Forward: r.Forward.String(), State: state, Reason: reason,
		Weight: have.Weight, InKernel: exists, Connections: have.Connections(s.ID),
	}
}

func (e *explainer) addChecks(r *api.Server, probes []*health.TargetCheck) {
	for _, p := range probes {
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
				Since: v.Since, Cause: v.Cause, Owners: v.Voters, Results: e.results.of(p.ID),
			})
		}
	}
}

// drainNote says so if a drained server does not simply finish its connections. The cause
// in r must still be that of its checks.
func (s *service) drainNote(r *api.Server) string {
	switch {
	case r.State != api.Drained:
		return ""
	case !r.InKernel && r.Cause != "":
		return "; it has also failed: " + r.Cause
	case r.InKernel && s.sticky:
		return "; its persistent clients can still connect"
	}
	return ""
}

// overruled names the cause of a server's state if that is not its checks.
func (e *explainer) overruled(id health.ServiceID, r *api.Server) string {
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
