package setup

import (
	"net/netip"
	"path/filepath"
	"slices"

	"saru/health"
	"saru/internal/base/printable"
	checks "saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

// serversBehindNAT returns the real servers whose replies must pass a director.
func serversBehindNAT(services ...health.Service) (all []netip.Addr) {
	for _, service := range services {
		for _, s := range service.Servers {
			// A server at the virtual address runs on the director itself.
			if a := s.Addr.Addr(); s.Forward == health.NAT && !a.IsLoopback() && a != service.ID.Addr.Addr() {
				all = append(all, s.Addr.Addr())
			}
		}
	}
	return all
}

// findNATInside returns the real servers' gateway and networks, or nil without LVS-NAT.
func (cs *clusterSpec) findNATInside(d *Dialog) (*natInsideSpec, error) {
	servers := serversBehindNAT(cs.services...)
	if cs.NATGateway == "" && len(servers) > 0 {
		cs.NATGateway = cs.guessNATGateway(servers)
		if cs.NATGateway == "" {
			cs.NATGateway = askForGateway(d)
		} else if len(cs.groups) > 0 {
			cs.Remarkf(cs.groups[0].at, "%s is taken for the real servers' gateway, so all directors answer at it, and nothing is routed through the other virtual IPs; "+
				"if it leads to a program on the owner, or hosts use such a route, add --mode single --force", cs.NATGateway)
		}
		if cs.NATGateway == "" {
			return nil, blame(config.Invalidf("%v is behind NAT: name its default gateway with --gateway, so that the directors share it; use --full_nat if they masquerade the clients", servers[0]), askGateway)
		}
	}
	if cs.NATGateway == "" || cs.NATGateway == valueNone {
		return nil, nil
	}
	gateway, lan, err := cs.findGatewayLAN()
	if err != nil {
		return nil, blame(err, askGateway)
	}
	in := &natInsideSpec{virtualAddr: virtualAddr{Addr: gateway, device: lan.device}}
	// If clients share the gateway's LAN, only the real servers' own addresses count as the
	// inside network, not the whole LAN.
	wholeLAN := !slices.ContainsFunc(cs.virtualAddrs, func(v virtualAddr) bool { return v.Addr != gateway && lan.Contains(v.Addr) })
	if wholeLAN {
		in.networks = append(in.networks, lan.Masked())
	}
	isListed := map[netip.Addr]bool{}
	for _, a := range servers {
		if (!wholeLAN || !lan.Contains(a)) && !isListed[a] {
			isListed[a], in.networks = true, append(in.networks, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	return in, nil
}

// keepPresentGateway takes the gateway of the folder's saru.toml for --gateway. Releases up to 0.3.0
// guessed it from a keepalived.conf, and the same line must not change the mode of their clusters.
func (cs *clusterSpec) keepPresentGateway(m *Machine, dir string) {
	if cs.NATGateway != "" || cs.Mode != "" || !cs.hasVRRP() || len(serversBehindNAT(cs.services...)) == 0 {
		return
	}
	// Files.Write reports a file that cannot be read.
	text, _ := m.Files.ReadFile(filepath.Join(dir, saruFileName))
	_, shares := Files{saruFileName: text}.peekShares()
	for _, s := range shares {
		if s.Inside == nil {
			continue
		}
		if a, _ := netip.ParseAddr(s.Inside.Address); cs.isVirtualAddr(a) {
			cs.NATGateway = a.String()
			cs.addRemarkf(saruFileName, "%v stays the real servers' gateway, as in the present file; for one director at a time, add --mode single --force", a)
			return
		}
	}
}

// chooseModeForMasquerading chooses mode single for NAT without a gateway. A real server then knows a
// connection by one director's address, so each further director that serves would end connections.
func (cs *clusterSpec) chooseModeForMasquerading(m *Machine, d *Dialog, dir string) {
	servers := serversBehindNAT(cs.services...)
	if len(servers) == 0 || cs.HasFullNAT || cs.Target == targetLocal || cs.hasNoFilter() {
		return
	}
	// Without groups findNATInside would ask, but too late for the mode.
	if cs.NATGateway == "" && len(cs.groups) == 0 && cs.guessNATGateway(servers) == "" {
		cs.NATGateway = askForGateway(d)
	}
	if cs.NATGateway != valueNone {
		return
	}
	// A director in another mode than the running ones would stay out.
	single := settings.ModeSingle.String()
	if present, isPresent := readPresentMode(m, dir); cs.Mode == "" && (!isPresent || present == single || cs.ignoresPresentMode) {
		cs.Mode = single
		cs.addRemarkf(saruFileName, "the mode is single, because the servers behind NAT have no shared gateway; if the directors masquerade the clients, "+
			"a failover ends all connections unless you use --full_nat")
	}
}

func askForGateway(d *Dialog) string {
	return d.ask(askGateway, `Default gateway of the real servers, which the directors will share, or "none"`, "")
}

// findGatewayLAN returns the address of --gateway, and this director's own address on its LAN.
func (cs *clusterSpec) findGatewayLAN() (netip.Addr, interfaceAddr, error) {
	// An invalid address is in no network, and is refused below.
	gateway, _ := netip.ParseAddr(cs.NATGateway)
	cs.ownAddrs = slices.DeleteFunc(cs.ownAddrs, func(a interfaceAddr) bool { return a.Addr() == gateway })
	lan, found := longestPrefixMatch(cs.ownAddrs, gateway)
	if !found {
		return gateway, lan, config.Invalidf("--gateway %q: use an IP address on a LAN where this director has another address of its own", cs.NATGateway)
	}
	return gateway, lan, nil
}

// addGatewayAddress makes the address of --gateway move with the services that use NAT. Where
// only the owner has the addresses, the gateway is one more address of the share.
func (cs *clusterSpec) addGatewayAddress() error {
	if a, _ := netip.ParseAddr(cs.NATGateway); cs.NATGateway == "" || cs.NATGateway == valueNone || cs.isVirtualAddr(a) {
		return nil
	}
	gateway, lan, err := cs.findGatewayLAN()
	if err != nil {
		return err
	}
	users := cs.findSharesWithNAT(cs.selectServicesBehindNAT(lan.Contains))
	if len(users) == 0 {
		users = cs.findSharesWithNAT(cs.selectServicesOfFamily(gateway))
	}
	s := slices.Concat(users, cs.findSharesWithNAT(cs.services), cs.shares)[0]
	s.addrs = append(s.addrs, virtualAddr{Addr: gateway, device: lan.device, prefixLen: lan.Bits()})
	cs.remarkOnUsersApart(s.at, gateway, users)
	return nil
}

// selectServicesBehindNAT returns the services that reach a matching real server by NAT.
func (cs *clusterSpec) selectServicesBehindNAT(matches func(netip.Addr) bool) []health.Service {
	return slices.DeleteFunc(slices.Clone(cs.services), func(s health.Service) bool {
		return !slices.ContainsFunc(serversBehindNAT(s), matches)
	})
}

// selectServicesOfFamily returns the services that may use a gateway if their servers are behind a router.
func (cs *clusterSpec) selectServicesOfFamily(gateway netip.Addr) []health.Service {
	return cs.selectServicesBehindNAT(func(a netip.Addr) bool { return a.Is4() == gateway.Is4() })
}

// mergeGatewayShares gives each gateway that has a group of its own to the share whose services use it.
// The old program moved both groups at the same time. Here only the share with services waits for
// checkd and syncd, so the servers' replies would go to a director that does not have the clients.
func (cs *clusterSpec) mergeGatewayShares() {
	if cs.Target == targetLocal || cs.NATGateway == valueNone {
		return
	}
	// Without --gateway the address is invalid, and so in no network and no share.
	named, _ := netip.ParseAddr(cs.NATGateway)
	isNamedDone := false
	// Each network of real servers has its own gateway, and so has each address family.
	for _, lan := range cs.ownAddrs {
		services := cs.selectServicesBehindNAT(lan.Contains)
		servers := slices.DeleteFunc(serversBehindNAT(services...), func(a netip.Addr) bool { return !lan.Contains(a) })
		switch {
		case len(servers) == 0:
		case lan.Contains(named):
			cs.mergeGatewayShare(cs.NATGateway, services)
			isNamedDone = true
		default:
			cs.mergeGatewayShare(cs.guessNATGateway(servers), services)
		}
	}
	if !isNamedDone {
		// The servers are behind a router.
		cs.mergeGatewayShare(cs.NATGateway, cs.selectServicesOfFamily(named))
	}
}

// mergeGatewayShare merges the share of one gateway with a share of the services behind it, and names
// those that stay apart.
func (cs *clusterSpec) mergeGatewayShare(address string, services []health.Service) {
	// An invalid address is in no group.
	gateway, _ := netip.ParseAddr(address)
	hasServices := func(g *failoverGroup) bool {
		return slices.ContainsFunc(g.addrs, func(v virtualAddr) bool { return cs.hasService(v.Addr) })
	}
	g := slices.IndexFunc(cs.groups, func(g *failoverGroup) bool { return containsAddr(g.addrs, gateway) })
	i := slices.IndexFunc(cs.shares, func(s *shareSpec) bool { return s.hasAddr(gateway) })
	if g < 0 || i < 0 || hasServices(cs.groups[g]) {
		return
	}
	from := cs.shares[i]
	users := cs.findSharesWithNAT(services)
	j := slices.IndexFunc(users, func(to *shareSpec) bool {
		// On the clients' own LAN such an address is as likely to lead to a program on the owner.
		isLikely := address == cs.NATGateway || to.device != from.device
		return isLikely && choosesSameOwner(to, from) && to.hasRoomFor(from)
	})
	// The share has services if it was merged for another gateway of its group.
	if j >= 0 && !hasServices(&from.failoverGroup) {
		cs.Remarkf(from.at, "%s now moves with %s, because %v is taken for the real servers' gateway; if it is not, add --mode single --gateway none --force", from.name, users[j].name, gateway)
		users[j].absorb(&from.failoverGroup)
		cs.shares = slices.Delete(cs.shares, i, i+1)
	}
	cs.remarkOnUsersApart(cs.groups[g].at, gateway, users)
}

// remarkOnUsersApart names the shares that use a gateway, and do not move with it.
func (cs *clusterSpec) remarkOnUsersApart(at checks.FileLine, gateway netip.Addr, users []*shareSpec) {
	var apart []string
	for _, s := range users {
		if !s.hasAddr(gateway) {
			apart = append(apart, s.name)
		}
	}
	if len(apart) > 0 {
		cs.Remarkf(at, "%v moves apart from %s, also at a director's start; if it is the real servers' gateway, put the addresses into one group in a copy of this file, and convert that with --force",
			gateway, printable.JoinAbbreviated(apart))
	}
}

func (cs *clusterSpec) findSharesWithNAT(services []health.Service) (users []*shareSpec) {
	for _, service := range services {
		for _, s := range cs.shares {
			if s.hasAddr(service.ID.Addr.Addr()) && len(serversBehindNAT(service)) > 0 {
				users = appendUnique(users, s)
			}
		}
	}
	return users
}

// guessNATGateway returns the virtual address on the servers' LAN that has no service. It returns
// "" unless there is exactly one.
func (cs *clusterSpec) guessNATGateway(servers []netip.Addr) string {
	var candidates []netip.Addr
	for _, v := range cs.virtualAddrs {
		lan, _ := longestPrefixMatch(cs.ownAddrs, v.Addr)
		if len(candidates) < 2 && lan.IsValid() && !cs.hasService(v.Addr) && slices.ContainsFunc(servers, lan.Contains) {
			candidates = appendUnique(candidates, v.Addr)
		}
	}
	if len(candidates) != 1 {
		return ""
	}
	return candidates[0].String()
}

// attachNATInside assigns the real servers' gateway and networks to the share whose services
// use NAT.
func (cs *clusterSpec) attachNATInside(in *natInsideSpec) error {
	if in == nil {
		return nil
	}
	switch users := cs.findSharesWithNAT(cs.services); len(users) {
	// Services with a firewall mark have no address.
	case 0:
		cs.shares[0].natInside = in
	case 1:
		users[0].natInside = in
	default:
		return config.Invalidf("the services on %s and on %s use NAT, and need a gateway each; use --mode flood --gateway none, then write [share.inside] for each", users[0].device, users[1].device)
	}
	return nil
}
