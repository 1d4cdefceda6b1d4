package setup

import (
	"net/netip"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/config"
	"saru/internal/kernel/nl"
	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
	"saru/partition"
)

func (r *Request) isRouted() bool { return r.Mode == settings.ModeRouted.String() }

// electsOwner reports whether one director at a time has the role MASTER because it gets the clients.
func (cs *clusterSpec) electsOwner() bool {
	return cs.isSingle() || cs.isRouted() && len(cs.PreferredDirectors) > 0
}

// applyModeFlags validates --mode, on which the other flags depend. It turns --routed and
// --next_hops into the mode, and refuses the flags that the modes routed and spread rule out.
func (r *Request) applyModeFlags() error {
	r.Mode = strings.ToLower(strings.TrimSpace(r.Mode))
	if r.Mode != "" {
		if _, err := settings.ParseMode(r.Mode); err != nil {
			return err
		}
	}
	if r.IsRouted {
		if r.Mode != "" && !r.isRouted() {
			return config.Invalidf("--routed is --mode routed, and does not go with --mode %q; leave one out", r.Mode)
		}
		r.Mode = settings.ModeRouted.String()
	}
	if err := r.applyNextHopsFlag(); err != nil {
		return err
	}
	hasGateway := r.NATGateway != "" && r.NATGateway != valueNone
	switch {
	case r.isSpread() && hasGateway:
		return config.Invalidf("--gateway: LVS-NAT does not work in mode spread; leave the flag out for direct routing, or use --mode flood")
	case !r.isRouted():
	case r.Interface != "":
		return config.Invalidf("--interface: in mode routed clients' packets may come by any interface; leave the flag out")
	case hasGateway:
		return config.Invalidf("--gateway: LVS-NAT does not work in mode routed; leave the flag out, and the real servers are reached by tunnel")
	}
	return r.applyFullNATFlag()
}

// noteDirectorsOffLAN adds a task if the old program's unicast may have crossed a router.
func (cs *clusterSpec) noteDirectorsOffLAN() {
	// A share without addresses needs no common LAN.
	if cs.isRouted() || len(cs.groups) == 0 || len(cs.virtualAddrs) == 0 {
		return
	}
	i := slices.IndexFunc(cs.directors, func(a netip.Addr) bool {
		_, isNear := longestPrefixMatch(cs.ownAddrs, a)
		return !isNear
	})
	if i < 0 {
		return
	}
	order := slices.Clone(cs.shares[0].preferred)
	for _, a := range cs.directors {
		order = appendUnique(order, a.String())
	}
	cs.addTaskf(inFile(saruFileName), "the director %v is in no network of this one, but this mode needs a common LAN; if a router is between them, run init again with --routed --prefer %s --force",
		cs.directors[i], strings.Join(order, ","))
}

// routedPrefix returns the network that --address names by its first address, or else v alone.
// In an old configuration a prefix length describes the LAN.
func (cs *clusterSpec) routedPrefix(v virtualAddr) netip.Prefix {
	if len(cs.VirtualAddrs) > 0 && v.isFirstOfNetwork() {
		return v.network()
	}
	return netip.PrefixFrom(v.Addr, v.BitLen())
}

// listRoutedPrefixes returns what the directors announce. An address inside one of the networks only
// says where a service is.
func (cs *clusterSpec) listRoutedPrefixes(s *shareSpec) (all []netip.Prefix) {
	var networks []netip.Prefix
	for _, v := range s.addrs {
		if p := cs.routedPrefix(v); !p.IsSingleIP() {
			networks = append(networks, p)
		}
	}
	isListed := map[netip.Addr]bool{}
	for _, v := range s.addrs {
		p := cs.routedPrefix(v)
		isInsideNetwork := p.IsSingleIP() && slices.ContainsFunc(networks, p.Overlaps)
		if !isInsideNetwork && !isListed[v.Addr] {
			isListed[v.Addr] = true
			all = append(all, p)
		}
	}
	return all
}

func (cs *clusterSpec) isInRoutedNetwork(a netip.Addr) bool {
	return cs.isRouted() && slices.ContainsFunc(cs.virtualAddrs, func(v virtualAddr) bool { return cs.routedPrefix(v).Contains(a) })
}

// buildRoutedShare puts all addresses into one share, since none belongs to an interface.
func (cs *clusterSpec) buildRoutedShare() error {
	if servers := serversBehindNAT(cs.services...); len(servers) > 0 {
		return config.Invalidf("%v is behind NAT, which does not work in mode routed; reach the real servers by tunnel, or use another mode", servers[0])
	}
	s := &shareSpec{failoverGroup: failoverGroup{device: "this director"}}
	var onLAN []netip.Addr
	for _, v := range cs.virtualAddrs {
		if v.IsLinkLocalUnicast() {
			cs.addTaskf(v.at, "%v is not taken: no router forwards to a link-local address; if hosts use it, point them at another one", v.Addr)
			continue
		}
		if _, found := longestPrefixMatch(cs.ownAddrs, v.Addr); found {
			onLAN = append(onLAN, v.Addr)
		}
		s.addrs = append(s.addrs, v)
	}
	if len(s.addrs) == 0 && len(cs.VirtualAddrs) > 0 {
		return config.Invalidf("no router forwards to a link-local address; name another one with --address")
	}
	if len(s.addrs) == 0 {
		return config.Invalidf("%s has no virtual IP that can be routed; name one with --address", cs.ConvertFrom)
	}
	if len(onLAN) > 0 {
		cs.addRemarkf(saruFileName, "%v is in a network of this director, whose hosts ask for it by ARP and use no route; unless a cloud routes it, take an address outside, or another mode", onLAN[0])
	}
	cs.shares = []*shareSpec{s}
	for _, g := range cs.groups {
		cs.attachGroup(g)
	}
	cs.remarkOnFloatingAddress(s)
	cs.remarkOnRoutedServices()
	return nil
}

// remarkOnFloatingAddress says what is left to do for the program that moves an address.
func (cs *clusterSpec) remarkOnFloatingAddress(s *shareSpec) {
	i := slices.IndexFunc(s.scripts, func(c roleScript) bool { return c.keyword == "notify_master" })
	switch {
	case !cs.electsOwner() && len(s.scripts) > 0:
		cs.Remarkf(s.scripts[0].at, "if a script moves a floating address, add --prefer with the directors; the scripts are then taken")
	case !cs.electsOwner():
	case i >= 0:
		cs.Remarkf(s.scripts[i].at, `the elected director runs it again each minute, in case another's call came later; if that does harm, set share.notify.repeat = "0s"`)
	default:
		cs.addTaskf(inFile(saruFileName), "set notify.master to the program that moves the floating address; see guide-routed.md")
	}
}

// remarkOnRoutedServices names what must change in converted services.
func (cs *clusterSpec) remarkOnRoutedServices() {
	if cs.Target == targetLocal {
		return
	}
	cs.addTasksForSplitClients(&settings.Share{Mode: settings.ModeRouted, VIPs: cs.listRoutedPrefixes(cs.shares[0])})
	if slices.ContainsFunc(cs.services, func(s health.Service) bool {
		return slices.ContainsFunc(s.Servers, func(r health.Server) bool { return r.Forward == health.DirectRouting })
	}) {
		cs.addRemarkf(checkdFileName, `direct routing needs every director on the real servers' LAN; otherwise set forward = "tun"`)
	}
}

// addTasksForSplitClients names the services of s that break if a client's connections reach several directors.
func (cs *clusterSpec) addTasksForSplitClients(s *settings.Share) {
	if cs.Target == targetLocal {
		return
	}
	s.HashedField = partition.SrcPort
	if cs.isSpread() && cs.IsSticky {
		s.HashedField = partition.SrcAddr
	}
	for _, f := range services.CheckRoutedRules(s, services.FromConfigured(cs.services), services.SloppyMode{}) {
		if f.IsActive() {
			cs.addTaskf(inFile(checkdFileName), "%s: %s", f.Impact, f.Text())
		}
	}
}

func (cs *clusterSpec) renderRoutedShare(t *tomlWriter, s *shareSpec) {
	t.writeList("addresses", settings.VIPTexts(cs.listRoutedPrefixes(s)))
	t.writeKey("mode", cs.Mode)
	t.writeKey("prefer", s.preferred)
	t.writeKey("target", cs.Target)
	if cs.Target == targetLocal {
		cs.renderNamedServices(t, s)
	}
	cs.renderFastPath(t, s)
}

// findSourceTowardsPeers returns the address from which this director reaches another.
func (cs *clusterSpec) findSourceTowardsPeers(m *Machine) (netip.Addr, error) {
	err := config.Invalidf("this director has no route to the others; add one, or name all directors with --peers, this one too")
	for _, peer := range cs.directors {
		switch a := m.findSource(peer); {
		case cs.isVirtualAddr(a):
			err = config.Invalidf("this director reaches the others from %v, which is named as a virtual IP; give clients another one, or name all directors with --peers, this one too", a)
		case a.Is4():
			return a, nil
		}
	}
	return netip.Addr{}, err
}

func findSourceAddr(host netip.Addr) netip.Addr {
	// An error means that there is no route.
	route, _ := nl.FindRoute(host, nil)
	return route.Source
}
