package saru

import (
	"context"
	"net/netip"
	"slices"

	"saru/internal/base/task"
	"saru/internal/saru/host/arp"
	"saru/membership"
)

// configureARP returns the share's configuration for an interface's ARP agent. Its functions need gossip,
// which is opened later.
func (rs *runningShare) configureARP(device string) arp.Config {
	return arp.Config{
		Device: device, FindHosts: rs.findHostsByGossip, IsVirtual: rs.isVirtualAddress,
		OnStandInChanged: func(a netip.Addr) { rs.gossip.SetLANHost(a) },
	}
}

// openARPPorts opens a port on each of the share's LANs. Only that on share.interface looks for hosts.
func (ls *lanShare) openARPPorts() error {
	ls.arpPortByDevice = map[string]*arp.Port{}
	for _, device := range listLANInterfaces(ls.startSettings) {
		c := ls.configureARP(device)
		c.FindHosts = func() (map[arp.Role][]netip.Addr, []netip.Addr) {
			byRole, directors := ls.findHostsByGossip()
			ls.addClientsAndPingNodes(byRole)
			return byRole, directors
		}
		port, err := ls.process.arpAgents.Open(c)
		if err != nil {
			return err
		}
		ls.arpPortByDevice[device] = port
	}
	ls.linkChecker = ls.arpPortByDevice[ls.startSettings.Interface]
	return nil
}

func (ls *lanShare) addClientsAndPingNodes(byRole map[arp.Role][]netip.Addr) {
	byRole[arp.Client] = ls.splitWatcher.ListClientHosts()
	byRole[arp.PingNode] = ls.loadPingNodes()
}

// findHostsByGossip returns the hosts that the directors have named, and the directors' own addresses.
func (rs *runningShare) findHostsByGossip() (byRole map[arp.Role][]netip.Addr, directors []netip.Addr) {
	for _, a := range rs.loadJoinAddrs() {
		directors = append(directors, a.Addr())
	}
	var named []netip.Addr
	for _, p := range rs.gossip.Members() {
		directors = append(directors, p.Addr.Addr())
		named = append(named, p.LANHost)
	}
	return map[arp.Role][]netip.Addr{arp.Neighbour: named}, directors
}

// isVirtualAddress reports whether a is a virtual address of any share of this process.
func (rs *runningShare) isVirtualAddress(a netip.Addr) bool {
	return slices.ContainsFunc(rs.process.shares, func(sh *share) bool {
		held := sh.heldAddresses.Load()
		return held != nil && slices.ContainsFunc(held.VIPs, func(v netip.Prefix) bool { return v.Contains(a) })
	})
}

// noteOpenBuckets implements engine.Config.OnOpenBucketsChanged. The first holding is this director's.
func (ls *lanShare) noteOpenBuckets(all []membership.Holding) {
	hadOpenBuckets := ls.hasOpenBuckets
	ls.hasOpenBuckets = !all[0].Open.Empty()
	if ls.hasOpenBuckets && !hadOpenBuckets {
		task.Wake(ls.firstBucketsOpened)
	}
	if notifyMode := ls.modeHooks.onOpenBucketsChanged; notifyMode != nil {
		notifyMode(all)
	}
}

// retryNeighbours asks for the missing neighbours whenever this director begins to take clients, until
// ctx ends. After the repair of a link the kernel would leave up to a second between two requests, and
// the clients of a failback would wait that long for the MAC of the router or of a real server.
func (ls *lanShare) retryNeighbours(ctx context.Context) error {
	for task.Await(ctx, ls.firstBucketsOpened) {
		for _, port := range ls.arpPortByDevice {
			port.AskForAwaitedNeighbours()
		}
	}
	return nil
}
