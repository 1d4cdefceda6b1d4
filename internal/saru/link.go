package saru

import (
	"net/netip"
	"slices"

	"saru/internal/saru/linkcheck"
	"saru/internal/saru/prober"
)

// openLinkChecker returns the checker of this director's link to the clients' LAN. Its task needs
// gossip and the watcher of splits, which are opened later.
func (rs *runningShare) openLinkChecker() (*linkcheck.Checker, error) {
	return linkcheck.Open(linkcheck.Config{
		Device: rs.startSettings.Interface, Requests: &rs.process.linkRequests, FindHosts: rs.findHostsForLinkCheck, IsVirtual: rs.isVirtualAddress,
		OnHostChanged: func(a netip.Addr) { rs.gossip.SetLANHost(a) },
	})
}

// findHostsForLinkCheck returns the default routers, and the other known hosts of the clients' LAN.
func (rs *runningShare) findHostsForLinkCheck() (routers, others []netip.Addr) {
	routers, neighbours := prober.FindLANHosts(rs.startSettings.Interface)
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
	for _, a := range slices.Concat(rs.splitWatcher.ListClientHosts(), neighbours, namedByPeers) {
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
