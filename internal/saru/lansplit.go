package saru

import (
	"net/netip"

	"saru/internal/saru/lanwatch"
	"saru/internal/saru/prober"
)

// newSplitWatcher returns the watcher of splits of the clients' LAN. The engine must be open.
func (ls *lanShare) newSplitWatcher() *lanwatch.SplitWatcher {
	s := ls.startSettings
	return &lanwatch.SplitWatcher{
		Log: ls.log, Engine: ls.engine, Device: s.Interface, VIPs: ls.loadVIPs, Needed: ls.engine.LANEvidenceNeeded(),
		FindHosts: func() (routers, pingNodes, neighbours []netip.Addr) {
			routers, neighbours = prober.FindLANHosts(s.Interface)
			return routers, ls.loadPingNodes(), neighbours
		},
		// Hosts on the side that was cut off have missed the announcements.
		OnSplitEnded: ls.requestVIPAnnouncement,
	}
}
