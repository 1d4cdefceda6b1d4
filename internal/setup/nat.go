package setup

import (
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/config"
)

// behindNAT returns the real servers whose replies must pass a director.
func behindNAT(services ...health.Service) (all []netip.Addr) {
	for _, service := range services {
		for _, s := range service.Servers {
			if s.Forward == health.NAT && !s.Addr.Addr().IsLoopback() {
				all = append(all, s.Addr.Addr())
			}
		}
	}
	return all
}

// findInside returns the real servers' gateway and networks, or nil without LVS-NAT.
func (p *plan) findInside(d *Dialog) (*inside, error) {
	servers := behindNAT(p.services...)
	if p.Gateway == "" && len(servers) > 0 {
		if p.Gateway = p.likelyGateway(servers); p.Gateway == "" {
			p.Gateway = d.ask(`Default gateway of the real servers, which the directors will share, or "none"`, "")
		}
		if p.Gateway == "" {
			return nil, config.Invalidf("%v is behind NAT: name its default gateway with --gateway, so that the directors share it; use --gateway none if they masquerade the clients", servers[0])
		}
	}
	if p.Gateway == "" || p.Gateway == none {
		return nil, nil
	}
	gateway, _ := netip.ParseAddr(p.Gateway) // no network contains an invalid address
	p.own = slices.DeleteFunc(p.own, func(a address) bool { return a.Addr() == gateway })
	lan, found := nearest(p.own, gateway)
	if !found {
		return nil, config.Invalidf("--gateway %q: use an IP address on a LAN where this director has another address of its own", p.Gateway)
	}
	in := &inside{virtual: virtual{Addr: gateway, device: lan.device}}
	// On a LAN with clients, only the real servers themselves are inside.
	whole := !slices.ContainsFunc(p.virtuals, func(v virtual) bool { return v.Addr != gateway && lan.Contains(v.Addr) })
	if whole {
		in.networks = append(in.networks, lan.Masked())
	}
	for _, a := range servers {
		if !whole || !lan.Contains(a) {
			in.networks = appendNew(in.networks, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	return in, nil
}

// likelyGateway returns the only virtual address beside the servers that has no service, or "".
func (p *plan) likelyGateway(servers []netip.Addr) string {
	var candidates []netip.Addr
	for _, v := range p.virtuals {
		lan, _ := nearest(p.own, v.Addr)
		serves := func(s health.Service) bool { return s.ID.Addr.Addr() == v.Addr }
		if slices.ContainsFunc(servers, lan.Contains) && !slices.ContainsFunc(p.services, serves) {
			candidates = appendNew(candidates, v.Addr)
		}
	}
	if len(candidates) != 1 {
		return ""
	}
	return candidates[0].String()
}

// attach gives the inside to the share whose services need it.
func (p *plan) attach(in *inside) error {
	if in == nil {
		return nil
	}
	var users []*share
	for _, service := range p.services {
		for _, s := range p.shares {
			if slices.Contains(s.addresses, service.ID.Addr.Addr()) && len(behindNAT(service)) > 0 {
				users = appendNew(users, s)
			}
		}
	}
	switch len(users) {
	case 0: // firewall marks have no address
		p.shares[0].inside = in
	case 1:
		users[0].inside = in
	default:
		return config.Invalidf("the services on %s and on %s use NAT, and need a gateway each; use --gateway none, then write [share.inside] for each", users[0].device, users[1].device)
	}
	return nil
}
