package shares

import (
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/base/lists"
	"saru/internal/base/printable"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
)

// findNATInside returns the real servers' gateway and networks, or nil without LVS-NAT.
func (b *builder) findNATInside() (*spec.NATInside, error) {
	servers := spec.ServersBehindNAT(b.Services...)
	if b.NATGateway == "" && len(servers) > 0 {
		b.NATGateway = b.GuessNATGateway(servers)
		if b.NATGateway == "" {
			b.NATGateway = request.AskForGateway(b.dialog)
		} else if len(b.Source.Groups) > 0 {
			b.Remarkf(b.Source.Groups[0].At, "%s is taken for the real servers' gateway, so all directors answer at it, and nothing is routed through the other virtual IPs; "+
				"if it leads to a program on the owner, or hosts use such a route, add --mode single --force", b.NATGateway)
		}
		if b.NATGateway == "" {
			return nil, request.Blame(config.Invalidf("%v is behind NAT: name its default gateway with --gateway, so that the directors share it; use --full_nat if they masquerade the clients", servers[0]), request.AskGateway)
		}
	}
	if !b.HasGateway() {
		return nil, nil
	}
	gateway, lan, err := b.findGatewayLAN()
	if err != nil {
		return nil, request.Blame(err, request.AskGateway)
	}
	in := &spec.NATInside{Addr: gateway, Device: lan.Device}
	// If clients share the gateway's LAN, only the real servers' own addresses count as the
	// inside network, not the whole LAN.
	wholeLAN := !slices.ContainsFunc(b.Source.VirtualAddrs, func(v spec.VirtualAddr) bool { return v.Addr != gateway && lan.Contains(v.Addr) })
	if wholeLAN {
		in.Networks = append(in.Networks, lan.Masked())
	}
	isListed := map[netip.Addr]bool{}
	for _, a := range servers {
		if (!wholeLAN || !lan.Contains(a)) && !isListed[a] {
			isListed[a], in.Networks = true, append(in.Networks, spec.HostPrefix(a))
		}
	}
	return in, nil
}

// findGatewayLAN returns the address of --gateway, and this director's own address on its LAN.
func (b *builder) findGatewayLAN() (netip.Addr, machine.Addr, error) {
	// An invalid address is in no network, and is refused below.
	gateway, _ := netip.ParseAddr(b.NATGateway)
	b.OwnAddrs = b.ListOwnAddrsBesideGateway()
	lan, found := b.FindLAN(gateway)
	if !found {
		return gateway, lan, config.Invalidf("--gateway %q: use an IP address on a LAN where this director has another address of its own", b.NATGateway)
	}
	return gateway, lan, nil
}

// addGatewayAddress makes the address of --gateway move with the services that use NAT. Where
// only the owner has the addresses, the gateway is one more address of the share.
func (b *builder) addGatewayAddress() error {
	if a, _ := netip.ParseAddr(b.NATGateway); !b.HasGateway() || b.IsVirtualAddr(a) {
		return nil
	}
	gateway, lan, err := b.findGatewayLAN()
	if err != nil {
		return err
	}
	users := findSharesWithNAT(b.Cluster, selectServicesBehindNAT(b.Cluster, lan.Contains))
	if len(users) == 0 {
		users = findSharesWithNAT(b.Cluster, selectServicesOfFamily(b.Cluster, gateway))
	}
	s := slices.Concat(users, findSharesWithNAT(b.Cluster, b.Services), b.Shares)[0]
	s.Addrs = append(s.Addrs, spec.VirtualAddr{Addr: gateway, Device: lan.Device, PrefixLen: lan.Bits()})
	remarkOnUsersApart(b.Cluster, s.At, gateway, users)
	return nil
}

// selectServicesBehindNAT returns the services that reach a matching real server by NAT.
func selectServicesBehindNAT(c spec.Cluster, matches func(netip.Addr) bool) []health.Service {
	return slices.DeleteFunc(slices.Clone(c.Services), func(s health.Service) bool {
		return !slices.ContainsFunc(spec.ServersBehindNAT(s), matches)
	})
}

// selectServicesOfFamily returns the services that may use a gateway if their servers are behind a router.
func selectServicesOfFamily(c spec.Cluster, gateway netip.Addr) []health.Service {
	return selectServicesBehindNAT(c, func(a netip.Addr) bool { return a.Is4() == gateway.Is4() })
}

// mergeGatewayShares gives each gateway that has a group of its own to the share whose services use it.
// The old program moved both groups at the same time. Here only the share with services waits for
// checkd and syncd, so the servers' replies would go to a director that does not have the clients.
func (b *builder) mergeGatewayShares() {
	if b.IsTargetLocal() || b.NATGateway == request.None {
		return
	}
	// Without --gateway the address is invalid, and so in no network and no share.
	named, _ := netip.ParseAddr(b.NATGateway)
	isNamedDone := false
	// Each network of real servers has its own gateway, and so has each address family.
	for _, lan := range b.OwnAddrs {
		services := selectServicesBehindNAT(b.Cluster, lan.Contains)
		servers := slices.DeleteFunc(spec.ServersBehindNAT(services...), func(a netip.Addr) bool { return !lan.Contains(a) })
		switch {
		case len(servers) == 0:
		case lan.Contains(named):
			b.mergeGatewayShare(b.NATGateway, services)
			isNamedDone = true
		default:
			b.mergeGatewayShare(b.GuessNATGateway(servers), services)
		}
	}
	if !isNamedDone {
		// The servers are behind a router.
		b.mergeGatewayShare(b.NATGateway, selectServicesOfFamily(b.Cluster, named))
	}
}

// mergeGatewayShare merges the share of one gateway with a share of the services behind it, and names
// those that stay apart.
func (b *builder) mergeGatewayShare(address string, services []health.Service) {
	// An invalid address is in no group.
	gateway, _ := netip.ParseAddr(address)
	hasServices := func(g *spec.Group) bool {
		return slices.ContainsFunc(g.Addrs, func(v spec.VirtualAddr) bool { return b.HasService(v.Addr) })
	}
	g := slices.IndexFunc(b.Source.Groups, func(g *spec.Group) bool { return spec.ContainsAddr(g.Addrs, gateway) })
	i := slices.IndexFunc(b.Shares, func(s *spec.Share) bool { return s.HasAddr(gateway) })
	if g < 0 || i < 0 || hasServices(b.Source.Groups[g]) {
		return
	}
	from := b.Shares[i]
	users := findSharesWithNAT(b.Cluster, services)
	j := slices.IndexFunc(users, func(to *spec.Share) bool {
		// On the clients' own LAN such an address is as likely to lead to a program on the owner.
		isLikely := address == b.NATGateway || to.Device != from.Device
		return isLikely && choosesSameOwner(to, from) && hasRoomFor(to, from)
	})
	// The share has services if it was merged for another gateway of its group.
	if j >= 0 && !hasServices(&from.Group) {
		b.Remarkf(from.At, "%s now moves with %s, because %v is taken for the real servers' gateway; if it is not, add --gateway none --force", from.Name, users[j].Name, gateway)
		absorb(&users[j].Group, &from.Group)
		b.Shares = slices.Delete(b.Shares, i, i+1)
	}
	remarkOnUsersApart(b.Cluster, b.Source.Groups[g].At, gateway, users)
}

// remarkOnUsersApart names the shares that use a gateway, and do not move with it.
func remarkOnUsersApart(c spec.Cluster, at checks.FileLine, gateway netip.Addr, users []*spec.Share) {
	var apart []string
	for _, s := range users {
		if !s.HasAddr(gateway) {
			apart = append(apart, s.Name)
		}
	}
	if len(apart) > 0 {
		c.Remarkf(at, "%v moves apart from %s, also at a director's start; if it is the real servers' gateway, put the addresses into one group in a copy of this file, and convert that with --force",
			gateway, printable.JoinAbbreviated(apart))
	}
}

func findSharesWithNAT(c spec.Cluster, services []health.Service) (users []*spec.Share) {
	for _, service := range services {
		for _, s := range c.Shares {
			if s.HasAddr(service.ID.Addr.Addr()) && len(spec.ServersBehindNAT(service)) > 0 {
				users = lists.AppendUnique(users, s)
			}
		}
	}
	return users
}

// attachNATInside assigns the real servers' gateway and networks to the share whose services
// use NAT.
func (b *builder) attachNATInside(in *spec.NATInside) error {
	if in == nil {
		return nil
	}
	switch users := findSharesWithNAT(b.Cluster, b.Services); len(users) {
	// Services with a firewall mark have no address.
	case 0:
		b.Shares[0].NATInside = in
	case 1:
		users[0].NATInside = in
	default:
		return config.Invalidf("the services on %s and on %s use NAT, and need a gateway each; add --gateway none, then write [share.inside] for each", users[0].Device, users[1].Device)
	}
	return nil
}

// buildFullNATShare puts all addresses of a new cluster into one share, since a reply must return to
// the director that has its client.
func (b *builder) buildFullNATShare() (err error) {
	s := new(spec.Share)
	for _, v := range b.Source.VirtualAddrs {
		if v.Device, err = b.requireDevice(v); err != nil {
			return err
		}
		s.Addrs = append(s.Addrs, v)
	}
	s.Device = s.Addrs[0].Device
	b.Shares = []*spec.Share{s}
	return nil
}

// CheckFullNATFlag refuses a --full_nat that would serve nobody.
func CheckFullNATFlag(c spec.Cluster) error {
	if !c.HasFullNAT {
		return nil
	}
	if c.IsTargetLocal() || len(c.Services) > 0 && len(spec.ServersBehindNAT(c.Services...)) == 0 {
		return config.Invalidf("--full_nat: IPVS reaches no real server by NAT; name --servers, convert a file that uses NAT, or leave the flag out")
	}
	for i, service := range c.Services {
		for _, s := range findSharesWithNAT(c, c.Services[i:i+1]) {
			for _, server := range spec.ServersBehindNAT(service) {
				lan, isNear := c.FindLAN(server)
				isSource := func(v spec.VirtualAddr) bool { return v.Device == lan.Device && v.Is4() == server.Is4() }
				if isNear && !c.IsOwnAddr(server) && !slices.ContainsFunc(s.Addrs, isSource) {
					return request.Blame(config.Invalidf("--full_nat: %v is on %s, where its replies need a virtual IP too; name all with --address, and add a free one of %v without a port",
						server, lan.Device, lan.Masked()), request.AskAddress)
				}
			}
		}
	}
	c.Remarkf(spec.InSaruFile, "with full NAT the real servers do not see their clients' addresses, and the directors forward packets as routers do; see guide-nat.md")
	return nil
}
