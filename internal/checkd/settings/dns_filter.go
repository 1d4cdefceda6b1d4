package settings

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"saru/internal/checkd/names"
)

// FilterDNSAnswer removes from an answer the endpoints that no line of q can use, and those
// beyond max=. leftOut gives the reasons. An answer of which nothing remains becomes a
// failure, so that the name keeps its last servers.
func (s *Settings) FilterDNSAnswer(q names.Query, a names.Answer) (_ names.Answer, leftOut []string) {
	if len(a.Endpoints) == 0 {
		return a, nil
	}
	b := builder{Report: new(Report), definedAtByService: s.builder.definedAtByService}
	wanted := map[names.Endpoint]bool{names.NoServiceEndpoint: true}
	for _, p := range s.builder.poolsByName[q] {
		servers := map[netip.AddrPort]bool{}
		for _, e := range b.usableEndpoints(p, a.Endpoints) {
			servers[e.Addr] = true
			if len(servers) > p.maxServers {
				b.reportTooManyServers(p)
				break
			}
			wanted[e] = true
		}
	}
	a.Endpoints = slices.DeleteFunc(slices.Clone(a.Endpoints), func(e names.Endpoint) bool { return !wanted[e] })
	if len(a.Endpoints) == 0 {
		a.Err = cmp.Or(a.Err, errors.New("nothing in the answer can be a real server"))
	}
	return a, b.errors.lines()
}

// serverLimit returns how many servers p may have at a time. FilterDNSAnswer cuts each DNS answer
// to the largest max= among the lines with that name. The line with that max= may have twice
// as many, to leave room for the servers of earlier answers. Otherwise new servers that are
// not checked yet would displace those in use.
func (b *builder) serverLimit(p *dnsPool) int {
	if slices.ContainsFunc(b.poolsByName[p.query], func(other *dnsPool) bool { return other.maxServers > p.maxServers }) {
		return p.maxServers
	}
	return 2 * p.maxServers
}

func (b *builder) reportTooManyServers(p *dnsPool) {
	b.Errorf(p.definedAt, "some servers of %s get no clients, because it has more than %d; raise max=", p.query.Name, p.maxServers)
}

// usableEndpoints returns the endpoints that can be real servers of p, by priority. It reports the
// first one that is left out for each reason.
func (b *builder) usableEndpoints(p *dnsPool, endpoints []names.Endpoint) (all []names.Endpoint) {
	// Build has validated the line.
	line, _ := p.defaults.parse(p.query.Name + p.optionsText)
	reported := map[string]bool{}
	for _, e := range endpoints {
		if e == names.NoServiceEndpoint {
			continue
		}
		if reason := b.whyUnusable(p, e.Addr, line.ForwardingMethod == "nat"); reason == "" {
			all = append(all, e)
		} else if !reported[reason] {
			reported[reason] = true
			b.Errorf(p.definedAt, "%s gets no clients%s", FormatServer(e.Addr), reason)
		}
	}
	slices.SortStableFunc(all, func(a, b names.Endpoint) int { return cmp.Compare(a.Priority, b.Priority) })
	return all
}

// whyUnusable returns why an address from DNS cannot be a real server of p, or "". The checks
// of such a server may well pass, because they do not go where its clients would.
func (b *builder) whyUnusable(p *dnsPool, addr netip.AddrPort, nat bool) string {
	port, target := p.service.Addr.Port(), p.service
	target.Addr = netip.AddrPortFrom(addr.Addr(), port)
	if nat {
		target.Addr = netip.AddrPortFrom(addr.Addr(), cmp.Or(p.port, addr.Port(), port))
	}
	_, isVirtual := b.definedAtByService[target]
	switch {
	case !addr.Addr().IsGlobalUnicast():
		return fmt.Sprintf(": loopback, link-local and broadcast addresses are not taken from DNS; correct %s, or write the address in the file", p.query.Name)
	case isVirtual:
		return fmt.Sprintf(": it is a virtual service of this director; let %s point to the real servers", p.query.Name)
	case !nat && port != 0 && addr.Port() != 0 && addr.Port() != port:
		return fmt.Sprintf(", nor does any other server of %s whose port is not %d: only NAT changes ports; use forward=nat, or correct the record", p.query.Name, port)
	}
	return ""
}
