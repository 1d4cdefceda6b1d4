package setup

import (
	"slices"

	"saru/health"
)

// takeOverLocalServices deals with a pair in which each director is its own only real server, as
// is common for databases. There IPVS balances nothing. The virtual server exists for its check,
// whose failure stops keepalived, and a probe of the port does that job without IPVS.
func (p *clusterSpec) takeOverLocalServices() {
	isLocal := func(s health.Service) bool {
		return s.ID.Protocol == "tcp" && s.ID.Addr.Port() != 0 && p.isVirtualAddr(s.ID.Addr.Addr()) &&
			len(s.Servers) == 1 && s.Servers[0].Forward != health.NAT && p.isOwnAddr(s.Servers[0].Addr.Addr())
	}
	if len(p.groups) == 0 || len(p.services) == 0 || p.Target != "" || slices.ContainsFunc(p.services, func(s health.Service) bool { return !isLocal(s) }) {
		return
	}
	for _, service := range p.services {
		for _, g := range p.groups {
			if i := slices.IndexFunc(g.addrs, func(v virtualAddr) bool { return v.Addr == service.ID.Addr.Addr() }); i >= 0 {
				withPort := g.addrs[i]
				withPort.port = service.ID.Addr.Port()
				g.addrs, p.virtualAddrs = append(g.addrs, withPort), append(p.virtualAddrs, withPort)
			}
		}
	}
	p.Remarkf(p.checkdConfig.Services[0].Start, "the only real server, %v, is this director itself, so each director now answers with its own; "+
		"a probe of the port replaces the server's checks and notify scripts, and moves the address if it fails; to keep IPVS, use --target ipvs",
		p.services[0].Servers[0].Addr.Addr())
	p.services, p.checkdConfig.Services, p.Target = nil, nil, targetLocal
}
