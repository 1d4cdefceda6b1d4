package lanmode

import (
	"context"
	"net/netip"
	"slices"

	"saru/internal/base/task"
	"saru/internal/saru/host/arp"
	"saru/membership"
)

// openARPPorts opens a port on each of the share's LANs. Only that on share.interface looks for hosts.
func (m *Mode) openARPPorts() error {
	m.arpPortByDevice = map[string]*arp.Port{}
	m.macByDevice = map[string][6]byte{}
	for _, device := range m.Settings.Start.LANInterfaces() {
		c := m.ConfigureARP(device)
		// Where a neighbour answers, the flooded frames of an unknown client may arrive too. The director
		// must then close its buckets before its peers take them.
		c.AsksNeighbours = m.Settings.Start.AcceptsSharedMAC()
		c.FindHosts = func() (map[arp.Role][]netip.Addr, []netip.Addr) {
			byRole, directors := m.FindHostsByGossip()
			m.addClientsAndPingNodes(byRole)
			return byRole, directors
		}
		port, err := m.Host.ARPAgents.Open(c)
		if err != nil {
			return err
		}
		m.arpPortByDevice[device] = port
		m.macByDevice[device] = port.FollowOwnMAC()
	}
	m.linkChecker = m.arpPortByDevice[m.Settings.Start.Interface]
	return nil
}

func (m *Mode) addClientsAndPingNodes(byRole map[arp.Role][]netip.Addr) {
	// A client need never ask for a virtual address again, because TCP confirms its neighbour entry.
	connected := slices.DeleteFunc(m.Handshakes.ListRecentClients(), m.linkChecker.IsElsewhere)
	byRole[arp.Client] = slices.Concat(m.splitWatcher.ListClientHosts(), connected, byRole[arp.Client])
	byRole[arp.PingNode] = m.Settings.Reloaded().PingNodes
}

// noteOpenBuckets implements engine.Config.OnOpenBucketsChanged. The first holding is this director's.
func (m *Mode) noteOpenBuckets(all []membership.Holding) {
	hadOpenBuckets := m.hasOpenBuckets
	m.hasOpenBuckets = !all[0].Open.Empty()
	if m.hasOpenBuckets && !hadOpenBuckets {
		m.hasHadBuckets.Store(true)
		task.Wake(m.firstBucketsOpened)
	}
	if notifyMode := m.deliveryHooks.onOpenBucketsChanged; notifyMode != nil {
		notifyMode(all)
	}
}

// retryNeighbours asks for the missing neighbours whenever this director begins to take clients, until
// ctx ends. After the repair of a link the kernel would leave up to a second between two requests, and
// the clients of a failback would wait that long for the MAC of the router or of a real server.
func (m *Mode) retryNeighbours(ctx context.Context) error {
	for task.Await(ctx, m.firstBucketsOpened) {
		for _, port := range m.arpPortByDevice {
			port.AskForAwaitedNeighbours()
		}
	}
	return nil
}
