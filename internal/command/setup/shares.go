package setup

import (
	"cmp"
	"net/netip"
	"slices"

	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/internal/interdaemon/unmatched"
	"saru/internal/saru/settings"
)

// A shareSpec is a [share] section. In mode single it is one of the old program's groups.
// Otherwise it has the virtual addresses of one interface.
type shareSpec struct {
	failoverGroup
	natInside *natInsideSpec
	nextHops  []netip.Prefix
	// onPartners has the share with each partner's interfaces, routes, trackers and scripts.
	onPartners []*shareSpec
	// lacksServices is set if there are virtual services, but none for this share's addresses.
	lacksServices bool
}

func (s *shareSpec) hasAddr(a netip.Addr) bool { return containsAddr(s.addrs, a) }

func containsAddr(addrs []virtualAddr, a netip.Addr) bool {
	return slices.ContainsFunc(addrs, func(v virtualAddr) bool { return v.Addr == a })
}

// distinctAddrs returns each address once, or a link-local one once for each interface. --address
// names an address once for each port.
func (s *shareSpec) distinctAddrs() (all []virtualAddr) {
	seen := map[netip.Addr]bool{}
	for _, v := range s.addrs {
		key := v.Addr
		if v.IsLinkLocalUnicast() {
			key = key.WithZone(v.device)
		}
		if !seen[key] {
			seen[key], all = true, append(all, v)
		}
	}
	return all
}

// isLocalOnOwner reports whether only a share's owner has its addresses, as under keepalived and
// heartbeat.
func (cs *clusterSpec) isLocalOnOwner() bool {
	return cs.HasFullNAT || cs.isSingle() && len(cs.groups) > 0
}

func (cs *clusterSpec) buildShares(d *Dialog) error {
	var unshared []netip.Addr
	for _, service := range cs.services {
		if a := service.ID.Addr.Addr(); a.IsValid() && !cs.isVirtualAddr(a) && !cs.isInRoutedNetwork(a) {
			unshared = append(unshared, a)
		}
	}
	if len(unshared) > 0 {
		slices.SortFunc(unshared, netip.Addr.Compare)
		cs.addRemarkf(saruFileName, "there are services, but no virtual IPs, at %s; add those that the directors share",
			printable.JoinAbbreviated(printable.Strings(slices.Compact(unshared))))
	}
	switch {
	case cs.HasFullNAT && len(cs.groups) == 0:
		return cs.buildFullNATShare(d)
	case cs.isLocalOnOwner():
		return cs.buildSharesByGroup(d)
	case cs.isRouted():
		return cs.buildRoutedShare()
	case cs.isSpread():
		return cs.buildSpreadShares(d)
	}
	in, err := cs.findNATInside(d)
	if err != nil {
		return err
	}
	return cs.buildSharesByInterface(in, d)
}

// listUnmatchedAddrs returns control.unmatched, so that a converted installation with a gateway, or
// with a service at an address that saru does not manage, is healthy.
func (cs *clusterSpec) listUnmatchedAddrs() []string {
	if len(cs.services) == 0 {
		return nil
	}
	var vips, known []netip.Prefix
	single := func(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
	for _, s := range cs.shares {
		if cs.isRouted() {
			vips = cs.listRoutedPrefixes(s)
			continue
		}
		for _, v := range s.distinctAddrs() {
			vips = append(vips, single(v.Addr))
		}
		if s.natInside != nil {
			known = append(known, single(s.natInside.Addr))
		}
	}
	for _, a := range cs.directors {
		known = append(known, single(a))
	}
	ids := unmatched.ListIDs(cs.services)
	return append(settings.VIPTexts(unmatched.FindAddrsWithoutService(vips, nil, ids)), printable.Strings(unmatched.FindUnknownAddrs(append(known, vips...), ids))...)
}

// markSharesWithoutServices finds the converted shares that need the target local. With the target
// ipvs no director would serve them, because each waits for a service.
func (cs *clusterSpec) markSharesWithoutServices() {
	if len(cs.services) == 0 || len(cs.groups) == 0 {
		return
	}
	// A firewall mark may stand for any address of its family.
	hasMarkByIs6 := map[bool]bool{}
	for _, service := range cs.services {
		if service.ID.Mark != 0 {
			hasMarkByIs6[service.ID.IPv6] = true
		}
	}
	isServed := func(v virtualAddr) bool { return cs.hasService(v.Addr) || hasMarkByIs6[v.Is6()] }
	for _, s := range cs.shares {
		s.lacksServices = len(s.addrs) > 0 && s.natInside == nil && !slices.ContainsFunc(s.addrs, isServed)
	}
}

// findDevice returns the interface of a virtual address.
func (cs *clusterSpec) findDevice(v virtualAddr, d *Dialog) (string, error) {
	ownAddr, _ := longestPrefixMatch(cs.ownAddrs, v.Addr)
	if device := cmp.Or(cs.Interface, v.device, ownAddr.device); device != "" {
		return device, nil
	}
	q := interfaceQuestion(v)
	switch device := d.ask(q, "Interface on which clients reach "+v.String()+"; leave empty to correct the address", ""); {
	case cs.hasInterface(device):
		return device, nil
	case device != "":
		return "", blame(config.Invalidf("this machine has no interface %q; 'ip -br address' lists them", device), q)
	}
	return "", blame(config.Invalidf("this machine has no other address in the network of %v; check the address, or name its --interface, by name or network; if routers spread it over the directors, use --routed", v.Addr), askAddress, q)
}

// buildSharesByInterface makes a share for each interface. in is nil without LVS-NAT.
func (cs *clusterSpec) buildSharesByInterface(in *natInsideSpec, d *Dialog) (err error) {
	for _, v := range cs.virtualAddrs {
		if in != nil && v.Addr == in.Addr {
			continue
		}
		if v.IsLinkLocalUnicast() {
			cs.addTaskf(v.at, "%v is not taken: only mode single shares a link-local address; if hosts use it, point them at another one", v.Addr)
			continue
		}
		if v.options != "" {
			cs.Remarkf(v.at, "the address is on lo of all directors, without a label or other options; to keep them, use --mode single")
		}
		if v.device, err = cs.findDevice(v, d); err != nil {
			return err
		}
		if cs.lacksRouteTo(v) {
			cs.addTaskf(v.at, "a virtual IP brings no route to %v; let each director run 'ip route add %[1]v dev %s' at boot", v.network(), v.device)
		}
		i := slices.IndexFunc(cs.shares, func(s *shareSpec) bool { return s.device == v.device })
		if i < 0 {
			i, cs.shares = len(cs.shares), append(cs.shares, &shareSpec{failoverGroup: failoverGroup{device: v.device}})
		}
		cs.shares[i].addrs = append(cs.shares[i].addrs, v)
	}
	switch {
	case len(cs.shares) == 0 && in != nil:
		return config.Invalidf("the real servers' gateway is the only virtual IP; name the clients' with --address")
	case len(cs.shares) == 0:
		return config.Invalidf("%s has no virtual IP; name it with --address, or use --mode single", cs.ConvertFrom)
	}
	if err := cs.attachNATInside(in); err != nil {
		return err
	}
	for _, g := range cs.groups {
		cs.attachGroup(g)
	}
	return nil
}

// lacksRouteTo reports whether the directors reach the network of v only through v itself.
func (cs *clusterSpec) lacksRouteTo(v virtualAddr) bool {
	_, found := longestPrefixMatch(cs.ownAddrs, v.Addr)
	return !found && v.prefixLen > 0 && v.prefixLen < v.BitLen()
}

// attachGroup gives a group's trackers to all shares that have one of its addresses, and its
// programs to the first of these.
func (cs *clusterSpec) attachGroup(g *failoverGroup) {
	shares := slices.DeleteFunc(slices.Clone(cs.shares), func(s *shareSpec) bool {
		return !slices.ContainsFunc(g.addrs, func(v virtualAddr) bool {
			return s.hasAddr(v.Addr) || s.natInside != nil && s.natInside.Addr == v.Addr
		})
	})
	if len(shares) == 0 {
		shares = cs.shares[:1]
	}
	for _, s := range shares {
		if len(g.trackers) > 0 && slices.ContainsFunc(s.addrs, func(v virtualAddr) bool { return !containsAddr(g.addrs, v.Addr) }) {
			cs.Remarkf(g.at, "the trackers of %s now count for all addresses on %s; to keep them apart, use --mode single", g.name, s.device)
		}
		s.trackers = append(s.trackers, g.trackers...)
	}
	first := shares[0]
	if len(first.resources) > 0 && len(g.resources) > 0 {
		cs.Remarkf(g.at, "this line's resources now follow an earlier line's; to run them on another director, use --mode single")
	}
	first.resources, first.scripts = append(first.resources, g.resources...), append(first.scripts, g.scripts...)
	first.mail = cmp.Or(first.mail, g.mail)
}

func (cs *clusterSpec) buildSharesByGroup(d *Dialog) (err error) {
	type place struct {
		group  *failoverGroup
		device string
	}
	placeOf := map[netip.Addr]place{}
	for _, g := range cs.groups {
		s := &shareSpec{failoverGroup: *g}
		s.addrs = nil
		for _, v := range g.addrs {
			if v.device, err = cs.findDevice(v, d); err != nil {
				return err
			}
			switch first, isKnown := placeOf[v.Addr]; {
			case !isKnown:
				placeOf[v.Addr] = place{g, v.device}
			case first.group == g && v.Is6() && v.IsLinkLocalUnicast():
				// Each interface of a share may have the same link-local address.
			case first.device != v.device:
				cs.addTaskf(v.at, "%v is not taken on %s, because %s has it already and saru takes an address once; add another one to share.addresses", v.Addr, v.device, first.device)
				continue
			case first.group != g:
				cs.Remarkf(v.at, "%v stays with %s, which has it too: an address has one owner", v.Addr, first.group.name)
				continue
			}
			s.addrs = append(s.addrs, v)
		}
		// The share's interface need not be the one that carried the old program's heartbeats.
		if i := slices.IndexFunc(s.addrs, func(v virtualAddr) bool { return !slices.Contains(cs.interfacesWithoutMAC, v.device) }); i >= 0 {
			s.device = s.addrs[i].device
		} else {
			s.device = cmp.Or(cs.Interface, s.device)
			if s.device == "" && len(cs.ownAddrs) > 0 {
				s.device = cs.ownAddrs[0].device
			}
		}
		cs.shares = append(cs.shares, s)
	}
	if err := cs.addGatewayAddress(); err != nil {
		return err
	}
	cs.mergeGatewayShares()
	return cs.mergeSurplusShares()
}

// choosesSameOwner reports whether two shares go to one director while all are healthy.
func choosesSameOwner(a, b *shareSpec) bool {
	return slices.Equal(a.preferred, b.preferred) && slices.Equal(a.priorities, b.priorities) &&
		a.ownRank == b.ownRank && a.noFailback == b.noFailback && a.failbackDelay == b.failbackDelay
}

// mergeSurplusShares merges shares that have the same owner until there are few enough.
func (cs *clusterSpec) mergeSurplusShares() error {
	sameTrackers := func(a, b *shareSpec) bool { return choosesSameOwner(a, b) && slices.Equal(a.trackers, b.trackers) }
	sameDevice := func(a, b *shareSpec) bool { return sameTrackers(a, b) && a.device == b.device }
	// The merges that change least come first.
	for _, fit := range []func(a, b *shareSpec) bool{sameDevice, sameTrackers, choosesSameOwner} {
		for i := len(cs.shares) - 1; i > 0 && len(cs.shares) > settings.MaxShares; i-- {
			from := cs.shares[i]
			if j := slices.IndexFunc(cs.shares[:i], func(to *shareSpec) bool { return fit(to, from) && to.hasRoomFor(from) }); j >= 0 {
				cs.Remarkf(from.at, "this now moves and fails together with %s, because a cluster has at most %d shares", cs.shares[j].name, settings.MaxShares)
				cs.shares[j].absorb(&from.failoverGroup)
				cs.shares = slices.Delete(cs.shares, i, i+1)
			}
		}
	}
	if len(cs.shares) > settings.MaxShares {
		return config.Invalidf("%s has more than %d groups that choose their director differently or are too large to merge; divide it between two clusters", cs.ConvertFrom, settings.MaxShares)
	}
	return nil
}

// hasRoomFor reports whether s stays within the limits of a share if it absorbs another.
func (s *shareSpec) hasRoomFor(other *shareSpec) bool {
	return len(s.addrs)+len(other.addrs) <= settings.MaxVIPs &&
		len(s.routes)+len(other.routes) <= settings.MaxRoutes &&
		len(s.rules)+len(other.rules) <= settings.MaxRoutes
}

// absorb adds all that moves with another group.
func (g *failoverGroup) absorb(from *failoverGroup) {
	g.addrs = append(g.addrs, from.addrs...)
	g.routes = append(g.routes, from.routes...)
	g.rules = append(g.rules, from.rules...)
	g.trackers = append(g.trackers, from.trackers...)
	g.scripts = append(g.scripts, from.scripts...)
	g.mail = cmp.Or(g.mail, from.mail)
	g.resources = append(g.resources, from.resources...)
}

// replaceGroupAddrs makes the groups have just the addresses of --address. An address that the
// old configuration has too keeps its group and its options. The first group gets the others.
func (ic *importedConfig) replaceGroupAddrs() {
	if len(ic.groups) == 0 {
		return
	}
	kept := make([][]virtualAddr, len(ic.groups))
	for i, v := range ic.virtualAddrs {
		n := slices.IndexFunc(ic.groups, func(g *failoverGroup) bool { return containsAddr(g.addrs, v.Addr) })
		if n >= 0 {
			addrs := ic.groups[n].addrs
			port := v.port
			protocol := v.otherProtocol
			v = addrs[slices.IndexFunc(addrs, func(old virtualAddr) bool { return old.Addr == v.Addr })]
			v.port, v.otherProtocol = port, protocol
		}
		ic.virtualAddrs[i], kept[max(n, 0)] = v, append(kept[max(n, 0)], v)
	}
	var groups []*failoverGroup
	for i, g := range ic.groups {
		if len(g.addrs) > 0 && len(kept[i]) == 0 {
			ic.Remarkf(g.at, "%s is left out, because --address names none of its addresses", g.name)
			continue
		}
		g.addrs, groups = kept[i], append(groups, g)
	}
	ic.groups = groups
}
