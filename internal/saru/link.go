package saru

import (
	"net/netip"
	"slices"

	"saru/internal/saru/linkcheck"
	"saru/internal/saru/prober"
)

// openLinkChecker returns the checker of this director's link to the clients' LAN. Its task needs
// gossip and the watcher of splits, which are opened later.
func (ls *lanShare) openLinkChecker() (*linkcheck.Checker, error) {
	return linkcheck.Open(linkcheck.Config{
		Device: ls.startSettings.Interface, Requests: &ls.process.linkRequests, FindHosts: ls.findHostsForLinkCheck, IsVirtual: ls.isVirtualAddress,
		OnHostChanged: func(a netip.Addr) { ls.gossip.SetLANHost(a) },
	})
}

// findHostsForLinkCheck returns the default routers, and the other known hosts of the clients' LAN.
func (ls *lanShare) findHostsForLinkCheck() (routers, others []netip.Addr) {
	routers, neighbours := prober.FindLANHosts(ls.startSettings.Interface)
	var directors, namedByPeers []netip.Addr
	for _, a := range ls.loadJoinAddrs() {
		directors = append(directors, a.Addr())
	}
	for _, p := range ls.gossip.Members() {
		directors = append(directors, p.Addr.Addr())
		namedByPeers = append(namedByPeers, p.LANHost)
	}
	isUnfit := func(a netip.Addr) bool {
		return !a.IsValid() || slices.Contains(directors, a) || ls.isVirtualAddress(a)
	}
	for _, a := range slices.Concat(ls.splitWatcher.ListClientHosts(), neighbours, namedByPeers) {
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
