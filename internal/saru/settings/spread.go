package settings

import (
	"net/netip"
	"slices"
	"strings"

	"saru/internal/config"
	"saru/internal/kernel/nl"
	"saru/internal/netif"
)

// This file has what is special about a share in mode spread.

// MaxNextHops is the most equal paths of common routers, for each of two address families.
const MaxNextHops = 128

// ListLANAddresses returns all addresses for which some director answers: the virtual ones and the next hops.
func (s *Share) ListLANAddresses() []netip.Prefix { return slices.Concat(s.VIPs, s.NextHops) }

// IsNextHop reports whether a is in share.next_hops.
func (s *Share) IsNextHop(a netip.Addr) bool {
	return slices.Contains(s.NextHops, netip.PrefixFrom(a, a.BitLen()))
}

// LANAddressesOn is VIPsOn with the next hops, which are on share.interface.
func (s *Share) LANAddressesOn(device string) []netip.Prefix {
	if device != s.Interface {
		return s.VIPsOn(device)
	}
	return slices.Concat(s.VIPsOn(device), s.NextHops)
}

// ListNextHopsFor returns the next hops through which a router can reach a virtual address.
func (s *Share) ListNextHopsFor(vip netip.Addr) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(s.NextHops), func(hop netip.Prefix) bool { return hop.Addr().Is4() != vip.Is4() })
}

// chooseNextHops returns the next hops after a reload. Those of another mode wait for its restart.
func (s *Share) chooseNextHops(reloaded *Share) []netip.Prefix {
	if reloaded.Mode != s.Mode {
		return s.NextHops
	}
	return reloaded.NextHops
}

// validateSpreadKeys refuses the keys of a filter in mode spread, and next hops in the other modes.
func (f *File) validateSpreadKeys(s *Share) error {
	c, defaults := &f.Share, DefaultFile().Share
	switch {
	case !s.Mode.DealsAddresses() && len(c.NextHops) > 0:
		return config.Invalidf("share.next_hops: mode %q has no next hops; set share.mode = %q, or remove the key", s.Mode, ModeSpread)
	case !s.Mode.DealsAddresses():
	case c.Inside != nil:
		return config.Invalidf("share.inside: LVS-NAT does not work in mode %q, since a reply can reach a director before its connection does; "+
			"use direct routing or a tunnel, or set share.mode = %q", s.Mode, ModeSingle)
	case c.XDP:
		return config.Invalidf(`share.xdp = true: mode %q has no filter; remove the key, or use share.fast_path = "xdp"`, s.Mode)
	case c.Backend != defaults.Backend && c.Backend != BackendAuto:
		return config.Invalidf("share.backend = %q: mode %q has no filter; remove the key", c.Backend, s.Mode)
	case c.BucketCount != defaults.BucketCount:
		return config.Invalidf("share.buckets = %d: mode %q divides addresses instead; remove the key", c.BucketCount, s.Mode)
	}
	return nil
}

// validateNextHops validates share.next_hops. It needs the virtual addresses.
func (f *File) validateNextHops(s *Share) error {
	const key = "share.next_hops"
	if n := len(f.Share.NextHops); n > MaxNextHops {
		return config.Invalidf("%s has %d addresses; use at most %d", key, n, MaxNextHops)
	}
	for _, text := range f.Share.NextHops {
		hop, err := parseVIP(key, strings.TrimSpace(text))
		a := hop.Addr()
		isDirector := func(at netip.AddrPort) bool { return at.Addr() == a }
		switch {
		case err != nil || !hop.IsSingleIP():
			return config.Invalidf(`%s = %q: use a free address of the LAN without a prefix length, such as "10.9.0.101"`, key, text)
		case slices.Contains(s.NextHops, hop):
			return config.Invalidf("%s names %v twice; remove one", key, a)
		case s.IsVIP(a):
			return config.Invalidf("%s = %q: is in share.addresses too; use a further free address of the LAN", key, text)
		case isDirector(s.BindAddr) || slices.ContainsFunc(s.JoinAddrs, isDirector):
			return config.Invalidf("%s = %q: is a director's own address, which cannot move; use a free address of the LAN", key, text)
		case !slices.ContainsFunc(s.VIPs, func(v netip.Prefix) bool { return v.Addr().Is4() == a.Is4() }):
			return config.Invalidf("%s = %q: share.addresses has no address of this family; add one, or remove the next hop", key, text)
		}
		s.NextHops = append(s.NextHops, hop)
	}
	return nil
}

// checkNextHopsAreOnLAN finds the next hops for which no router would ask on share.interface. An
// interface without an address of their family says nothing about its LAN.
func (f *File) checkNextHopsAreOnLAN(s *Share) error {
	if f.isOffline || len(s.NextHops) == 0 {
		return nil
	}
	all, err := netif.ListAddrs()
	if err != nil {
		return err
	}
	for _, hop := range s.NextHops {
		a := hop.Addr()
		subnets := slices.DeleteFunc(slices.Clone(all), func(own netif.Addr) bool {
			return own.Device != s.Interface || own.IsSingleIP() || !own.Addr().IsGlobalUnicast() || own.Addr().Is4() != a.Is4()
		})
		if slices.ContainsFunc(subnets, func(own netif.Addr) bool { return own.Addr() == a }) {
			return config.Invalidf("share.next_hops = %q: is this machine's own address on %s; use a free address of the LAN", a, s.Interface)
		}
		if isDefaultRouter(a) {
			return config.Invalidf("share.next_hops = %q: is this machine's router, whose packets saru would take; use free addresses of the LAN, through which that router then reaches the directors", a)
		}
		if slices.ContainsFunc(subnets, func(own netif.Addr) bool { return isBroadcastOf(own.Prefix, a) }) {
			return config.Invalidf("share.next_hops = %q: is the broadcast address of %s, through which no router routes; use a free address of the LAN", a, s.Interface)
		}
		if len(subnets) > 0 && !slices.ContainsFunc(subnets, func(own netif.Addr) bool { return own.Contains(a) }) {
			// The network may still get its address.
			return s.RecordIfMissingPrerequisite(config.NotReadyf("share.next_hops = %q: is in no subnet of %s; use a free address of %v", a, s.Interface, subnets[0].Masked()))
		}
	}
	return nil
}

// isDefaultRouter asks for the route to an address of documentation (RFC 5737, RFC 3849).
func isDefaultRouter(a netip.Addr) bool {
	remote := netip.MustParseAddr("203.0.113.1")
	if a.Is6() {
		remote = netip.MustParseAddr("2001:db8:ffff::1")
	}
	route, err := nl.FindRoute(remote, nil)
	return err == nil && route.Gateway == a
}

// isBroadcastOf reports whether a is the subnet's broadcast address. A subnet of two addresses has none (RFC 3021).
func isBroadcastOf(subnet netip.Prefix, a netip.Addr) bool {
	return a.Is4() && subnet.Bits() < 31 && subnet.Contains(a) && !subnet.Contains(a.Next())
}

// FormatLinuxRoute returns the command that gives a Linux router its route to a virtual address.
func (s *Share) FormatLinuxRoute(vip netip.Prefix) string {
	command := "ip route replace " + VIPText(vip)
	for _, hop := range s.ListNextHopsFor(vip.Addr()) {
		command += " nexthop via " + hop.Addr().String()
	}
	return command
}

// FormatLinuxHashPolicy returns the command that makes a Linux router hash the ports too, or only the addresses.
func (s *Share) FormatLinuxHashPolicy(is6 bool) string {
	hashesOnlyAddresses := s.RoutersHashAddresses()
	switch {
	case is6 && hashesOnlyAddresses:
		// Policy 0 would hash the flow label, which differs between a client's connections. The
		// fields are the source and the destination address (Documentation/networking/ip-sysctl.rst).
		return "sysctl net.ipv6.fib_multipath_hash_fields=3 net.ipv6.fib_multipath_hash_policy=3"
	case is6:
		return "sysctl net.ipv6.fib_multipath_hash_policy=1"
	case hashesOnlyAddresses:
		return "sysctl net.ipv4.fib_multipath_hash_policy=0"
	}
	return "sysctl net.ipv4.fib_multipath_hash_policy=1"
}
