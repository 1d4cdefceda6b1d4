package setup

import (
	"slices"

	"saru/health"
	checks "saru/internal/checkd/settings"
)

// takeOverLocalServices deals with a pair in which each director is its own only real server, as
// is common for databases. There IPVS balances nothing. The virtual server exists for its check,
// whose failure stops keepalived, and a probe of the port does that job without IPVS.
func (p *clusterSpec) takeOverLocalServices() {
	if len(p.groups) == 0 || len(p.services) == 0 || p.Target != "" || len(p.Servers) > 0 ||
		slices.ContainsFunc(p.services, func(s health.Service) bool { return !p.isLocalService(s) }) {
		return
	}
	at := p.checkdConfig.Services[0].Start
	for _, service := range p.services {
		port := service.ID.Addr.Port()
		for _, g := range p.groups {
			if i := slices.IndexFunc(g.addrs, func(v virtualAddr) bool { return v.Addr == service.ID.Addr.Addr() }); i >= 0 {
				withPort := g.addrs[i]
				withPort.port = port
				g.addrs, p.virtualAddrs = append(g.addrs, withPort), append(p.virtualAddrs, withPort)
			}
		}
		server := service.Servers[0]
		if slices.ContainsFunc(server.Probes, func(c *health.TargetCheck) bool { return c.Check.Kind != "connect" || c.Target.Port() != port }) {
			p.addTaskf(at, "the check of %s tested more than that its port is open, and is not taken; write a [[track]] with a command that tests the same", service.ID.Label())
		}
		if server.Forward == health.NAT {
			p.Remarkf(at, "without NAT the server gets its clients at %v, so it must listen there or on all addresses", service.ID.Addr)
		}
	}
	p.Remarkf(at, "the only real server, %v, is this director itself, so each director now answers with its own; "+
		"a probe of the port replaces the server's checks, and moves the address if it fails; the virtual server's scripts and mail are not taken; to keep IPVS, use --target ipvs",
		p.services[0].Servers[0].Addr.Addr())
	p.services, p.checkdConfig.Services, p.Target = nil, nil, targetLocal
}

// isLocalService reports whether this director's own server would get all of a service's clients
// without IPVS too.
func (p *clusterSpec) isLocalService(s health.Service) bool {
	// A fallback gets clients while this director keeps the address.
	if s.ID.Protocol != "tcp" || s.ID.Addr.Port() == 0 || !p.isVirtualAddr(s.ID.Addr.Addr()) || len(s.Servers) != 1 || s.Fallback != nil {
		return false
	}
	server := s.Servers[0]
	// NAT may be there to reach a server that listens on another address. A script for the
	// server's failure shows that the check is the purpose.
	return p.isOwnAddr(server.Addr.Addr()) && (server.Forward != health.NAT || server.Addr.Port() == s.ID.Addr.Port() && p.runsScriptAtServerFailure())
}

func (p *clusterSpec) runsScriptAtServerFailure() bool {
	return slices.ContainsFunc(p.checkdConfig.Services, func(s *checks.Service) bool {
		return slices.ContainsFunc(s.Alerts, func(a *checks.Alert) bool {
			return a.Command != "" && slices.Contains(a.Events, checks.EventServerDown)
		})
	})
}
