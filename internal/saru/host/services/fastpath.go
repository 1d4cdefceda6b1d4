package services

import (
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/fastpath"
	"saru/ipvs"
)

// ListFastPathTargets returns the flows to vips of which IPVS sends all packets to one real server.
// That holds for all of TCP. A UDP service must be known first, since it may schedule each datagram.
func ListFastPathTargets(vips []netip.Prefix, all []VirtualService) (targets []fastpath.Target) {
	for _, vip := range vips {
		targets = append(targets, fastpath.Target{Protocol: unix.IPPROTO_TCP, Network: vip})
	}
	var udp, scheduledByDatagram []ipvs.Service
	for _, v := range all {
		switch {
		case v.Protocol != unix.IPPROTO_UDP && v.FWMark == 0 || !IsServiceOfVIPs(vips, v.Service):
		case v.Flags&ipvs.ServiceOnePacket != 0:
			scheduledByDatagram = append(scheduledByDatagram, v.Service)
		default:
			udp = append(udp, v.Service)
		}
	}
	for _, s := range udp {
		if slices.ContainsFunc(scheduledByDatagram, func(other ipvs.Service) bool { return mayShareFlows(s, other) }) {
			continue
		}
		if s.FWMark == 0 {
			addr := s.Addr.Addr()
			targets = append(targets, fastpath.Target{Protocol: unix.IPPROTO_UDP, Network: netip.PrefixFrom(addr, addr.BitLen()), Port: s.Addr.Port()})
			continue
		}
		for _, vip := range vips {
			if vip.Addr().Is4() == (s.Family == unix.AF_INET) {
				targets = append(targets, fastpath.Target{Protocol: unix.IPPROTO_UDP, Network: vip})
			}
		}
	}
	return targets
}

// ListFastPathServers reads the addresses of the real servers for vips whose packets IPVS does not translate.
func ListFastPathServers(vips []netip.Prefix) ([]netip.Addr, error) {
	isServer := map[netip.Addr]bool{}
	var l Lister
	defer l.Close()
	all, err := l.listServices()
	for _, s := range all {
		if !IsServiceOfVIPs(vips, s) {
			continue
		}
		// A service that cannot be read must not hide the servers of the others.
		servers, _ := l.ListRealServers(s)
		for _, server := range servers {
			if !isUnderNAT(server) {
				isServer[server.Addr.Addr()] = true
			}
		}
	}
	return slices.Collect(maps.Keys(isServer)), err
}

// mayShareFlows reports whether a flow may match two different services. A mark may stand for any
// address and port.
func mayShareFlows(a, b ipvs.Service) bool {
	if a.FWMark != 0 || b.FWMark != 0 {
		return a.Family == b.Family
	}
	return a.Addr.Addr() == b.Addr.Addr() && (a.Addr.Port() == 0 || b.Addr.Port() == 0)
}
