package settings

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/checkd/names"
)

// A DNSSource is a name with resolve= that stands for a real server. A server may have
// several.
type DNSSource struct {
	Query names.Query
	// Target is the host of an SRV record.
	Target string
}

// WithDNSServers returns s with the given endpoints, which are sorted, as the servers of its
// DNSQueries. It reads no file and asks no name server. Calls must not overlap.
//
// A name without endpoints has never been answered. If that would leave a service without
// servers, it gets those that inKernel returns. inKernel may be nil.
func (s *Settings) WithDNSServers(endpoints map[names.Query][]names.Endpoint, inKernel func(health.ServiceID) []netip.AddrPort) *Settings {
	if s.builder == nil {
		return s
	}
	x := dnsExpansion{builder: *s.builder, endpoints: endpoints, serversInKernel: inKernel, sources: map[health.Member][]DNSSource{}}
	x.Report = new(Report)
	x.targetChecks = maps.Clone(x.targetChecks)
	x.result.Probes = nil

	out := *s
	out.Template = &s.builder.result.Config
	out.Services, out.Probes = slices.Clone(out.Template.Services), nil
	listed := map[health.TargetCheckID]bool{}
	for i := range out.Services {
		service := &out.Services[i]
		if x.dnsPoolsByService[service.ID] != nil {
			x.replacePlaceholders(service)
		}
		for _, server := range service.Servers {
			for _, p := range server.Probes {
				if !listed[p.ID] {
					listed[p.ID], out.Probes = true, append(out.Probes, p)
				}
			}
		}
	}
	out.DNSSourcesByServer, out.UnusableEndpointReasons = x.sources, x.errors.lines()
	return &out
}

// A dnsExpansion is one call of WithDNSServers. Its errors explain which endpoints were left out.
type dnsExpansion struct {
	builder
	endpoints       map[names.Query][]names.Endpoint
	serversInKernel func(health.ServiceID) []netip.AddrPort
	sources         map[health.Member][]DNSSource
}

// replacePlaceholders gives a service the servers of its pools. Of two servers with one
// address, one that is written in the file comes first, and then that of the earlier line.
func (d *dnsExpansion) replacePlaceholders(s *health.Service) {
	pools := d.dnsPoolsByService[s.ID]
	s.Servers = slices.DeleteFunc(slices.Clone(s.Servers), func(r health.Server) bool {
		return slices.ContainsFunc(pools, func(p *dnsPool) bool { return p.placeholderAddr == r.Addr.Addr() })
	})
	taken := map[netip.AddrPort]bool{}
	for _, r := range s.Servers {
		taken[r.Addr] = true
	}
	for _, p := range pools {
		d.addEndpoints(s, p, d.usableEndpoints(p, d.endpoints[p.query]), taken)
	}
	unanswered := slices.IndexFunc(pools, func(p *dnsPool) bool { return len(d.endpoints[p.query]) == 0 })
	if len(s.Servers) == 0 && unanswered >= 0 && d.serversInKernel != nil {
		var kept []names.Endpoint
		for _, addr := range d.serversInKernel(s.ID) {
			if s.Fallback == nil || s.Fallback.Addr != addr {
				kept = append(kept, names.Endpoint{Addr: addr})
			}
		}
		d.addEndpoints(s, pools[unanswered], kept, taken)
	}
	slices.SortFunc(s.Servers, func(a, b health.Server) int { return a.Addr.Compare(b.Addr) })
}

func (d *dnsExpansion) addEndpoints(s *health.Service, p *dnsPool, endpoints []names.Endpoint, taken map[netip.AddrPort]bool) {
	added := 0
	most := d.serverLimit(p)
	tier := uint16(0)
	for i, e := range endpoints {
		if i > 0 && e.Priority != endpoints[i-1].Priority {
			tier++
		}
		line := p.serverLine(netip.AddrPortFrom(e.Addr.Addr(), cmp.Or(p.port, e.Addr.Port())))
		if p.query.SRV && !p.hasWeight() {
			// In RFC 2782 weight 0 is the smallest share. In IPVS it would be none.
			line += fmt.Sprint(" weight=", max(e.Weight, 1))
		}
		for _, server := range d.appendServers(nil, p.definedAt, line, p.defaults, s.ID, p.checkPort) {
			if !taken[server.Addr] {
				added++
				if added > most {
					d.reportTooManyServers(p)
					return
				}
				server.Tier = tier
				taken[server.Addr], s.Servers = true, append(s.Servers, server)
			}
			m := health.Member{Service: s.ID, Server: server.Addr}
			d.sources[m] = append(d.sources[m], DNSSource{p.query, e.Target})
		}
	}
}
