package setup

import (
	"slices"

	"saru/health"
	checks "saru/internal/checkd/settings"
)

// takeOverLocalServices deals with a pair in which each director is its own only real server, as
// is common for databases. There IPVS balances nothing. The virtual server exists for its check,
// whose failure stops keepalived, and a probe of the port does that job without IPVS.
func (cs *clusterSpec) takeOverLocalServices() {
	if len(cs.groups) == 0 || len(cs.services) == 0 || cs.Target != "" || len(cs.Servers) > 0 ||
		slices.ContainsFunc(cs.services, func(s health.Service) bool { return !cs.isLocalService(s) }) {
		return
	}
	at := cs.checkdConfig.Services[0].Start
	for _, service := range cs.services {
		port := service.ID.Addr.Port()
		for _, g := range cs.groups {
			if i := slices.IndexFunc(g.addrs, func(v virtualAddr) bool { return v.Addr == service.ID.Addr.Addr() }); i >= 0 {
				withPort := g.addrs[i]
				withPort.port = port
				g.addrs, cs.virtualAddrs = append(g.addrs, withPort), append(cs.virtualAddrs, withPort)
			}
		}
		server := service.Servers[0]
		if slices.ContainsFunc(server.Probes, func(c *health.TargetCheck) bool { return c.Check.Kind != "connect" || c.Target.Port() != port }) {
			cs.addTaskf(at, "the check of %s tested more than that its port is open, and is not taken; write a [[track]] with a command that tests the same", service.ID.Label())
		}
		if server.Forward == health.NAT {
			cs.Remarkf(at, "without NAT the server gets its clients at %v, so it must listen there or on all addresses", service.ID.Addr)
		}
	}
	cs.Remarkf(at, "the only real server, %v, is this director itself, so each director now answers with its own; "+
		"a probe of the port replaces the server's checks, and moves the address if it fails; the virtual server's scripts and mail are not taken; to keep IPVS, use --target ipvs",
		cs.services[0].Servers[0].Addr.Addr())
	cs.services = nil
	cs.checkdConfig.Services = nil
	cs.Target = targetLocal
}

// isLocalService reports whether this director's own server would get all of a service's clients
// without IPVS too.
func (cs *clusterSpec) isLocalService(s health.Service) bool {
	// A fallback gets clients while this director keeps the address.
	if s.ID.Protocol != "tcp" || s.ID.Addr.Port() == 0 || !cs.isVirtualAddr(s.ID.Addr.Addr()) || len(s.Servers) != 1 || s.Fallback != nil {
		return false
	}
	server := s.Servers[0]
	// NAT may be there to reach a server that listens on another address. A script for the
	// server's failure shows that the check is the purpose.
	return cs.isOwnAddr(server.Addr.Addr()) && (server.Forward != health.NAT || server.Addr.Port() == s.ID.Addr.Port() && cs.runsScriptAtServerFailure())
}

func (cs *clusterSpec) runsScriptAtServerFailure() bool {
	return slices.ContainsFunc(cs.checkdConfig.Services, func(s *checks.Service) bool {
		return slices.ContainsFunc(s.Alerts, func(a *checks.Alert) bool {
			return a.Command != "" && slices.Contains(a.Events, checks.EventServerDown)
		})
	})
}
