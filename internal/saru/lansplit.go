package saru

import (
	"net/netip"

	"saru/internal/saru/lanwatch"
	"saru/internal/saru/prober"
)

// newSplitWatcher returns the watcher of splits of the clients' LAN. The engine must be open.
func (rs *runningShare) newSplitWatcher() *lanwatch.SplitWatcher {
	s := rs.startSettings
	return &lanwatch.SplitWatcher{
		Log: rs.log, Engine: rs.engine, Device: s.Interface, VIPs: rs.loadVIPs, Needed: rs.engine.LANEvidenceNeeded(),
		FindHosts: func() (routers, pingNodes, neighbours []netip.Addr) {
			routers, neighbours = prober.FindLANHosts(s.Interface)
			return routers, rs.share.settings().PingNodes, neighbours
		},
		// Hosts on the side that was cut off have missed the announcements.
		OnSplitEnded: rs.requestVIPAnnouncement,
	}
}
