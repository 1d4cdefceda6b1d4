package saru

import (
	"net/netip"
	"slices"

	"saru/internal/saru/linkcheck"
	"saru/internal/saru/prober"
)

// openLinkChecker returns the checker of this director's link on device. Its task calls findHosts,
// and needs gossip, which is opened later.
func (rs *runningShare) openLinkChecker(device string, findHosts func() (routers, others []netip.Addr)) (*linkcheck.Checker, error) {
	return linkcheck.Open(linkcheck.Config{
		Device: device, Requests: &rs.process.linkRequests, FindHosts: findHosts, IsVirtual: rs.isVirtualAddress,
		OnHostChanged: func(a netip.Addr) { rs.gossip.SetLANHost(a) },
	})
}

// findHostsOfClientsLAN returns the hosts for the link check of a share with addresses.
func (ls *lanShare) findHostsOfClientsLAN() (routers, others []netip.Addr) {
	return ls.findHostsForLinkCheck(ls.startSettings.Interface, ls.splitWatcher.ListClientHosts())
}

// findHostsForLinkCheck returns the default routers on device, and the other known hosts there,
// beginning with clients.
func (rs *runningShare) findHostsForLinkCheck(device string, clients []netip.Addr) (routers, others []netip.Addr) {
	routers, neighbours := prober.FindLANHosts(device)
	var directors, namedByPeers []netip.Addr
	for _, a := range rs.loadJoinAddrs() {
		directors = append(directors, a.Addr())
	}
	for _, p := range rs.gossip.Members() {
		directors = append(directors, p.Addr.Addr())
		namedByPeers = append(namedByPeers, p.LANHost)
	}
	isUnfit := func(a netip.Addr) bool {
		return !a.IsValid() || slices.Contains(directors, a) || rs.isVirtualAddress(a)
	}
	for _, a := range slices.Concat(clients, neighbours, namedByPeers) {
		if !isUnfit(a) && !slices.Contains(routers, a) && !slices.Contains(others, a) {
			others = append(others, a)
		}
	}
	return slices.DeleteFunc(routers, isUnfit), others
}

// isVirtualAddress reports whether a is a virtual address of any share of this process.
func (rs *runningShare) isVirtualAddress(a netip.Addr) bool {
	return slices.ContainsFunc(rs.process.shares, func(sh *share) bool {
		held := sh.heldAddresses.Load()
		return held != nil && slices.ContainsFunc(held.VIPs, func(v netip.Prefix) bool { return v.Contains(a) })
	})
}
