package lanmode

import (
	"fmt"
	"net/netip"

	"saru/internal/saru/host/tcpconns"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/settings"
	"saru/partition"
)

// A localConnSource implements engine.LocalConns. Only one goroutine uses it.
type localConnSource struct {
	mode *Mode
	// divider was built from settings.
	divider  *partition.Divider
	settings *settings.Share
}

func (l *localConnSource) CountByBucket() ([]int, error) {
	if s := l.mode.Settings.Load(); s != l.settings {
		divider, err := partition.NewDivider(s.Plan())
		if err != nil {
			return nil, fmt.Errorf("the share's plan: %w", err)
		}
		l.divider, l.settings = divider, s
	}
	counts := make([]int, l.settings.BucketCount)
	err := tcpconns.Visit(func(client, service netip.AddrPort) {
		// A program on this director that calls a virtual address passes no filter.
		if !l.divider.IsVIP(service.Addr()) || l.divider.IsVIP(client.Addr()) {
			return
		}
		p := partition.Packet{Proto: partition.TCP, Src: client.Addr(), SrcPort: client.Port(), Dst: service.Addr(), DstPort: service.Port()}
		counts[l.divider.Decide(&p).Bucket]++
	})
	return counts, err
}

// KeepLimit returns timing.keep_connections as of the last reload. It returns 0 beside a director
// of an earlier release, which would reset the connections or forward none of their packets. It
// also returns 0 while this director cannot answer, because only a reset helps its clients then.
// Failed probes do not show that: most firewalls still accept established connections.
func (l *localConnSource) KeepLimit() engine.KeepLimit {
	m := l.mode
	if m.HostNetwork.FailsClients() {
		return engine.KeepLimit{}
	}
	for _, peer := range m.Gossip.Members() {
		if peer.Name != m.Settings.Start.NodeName && peer.Role == m.Settings.Start.Role() && !peer.KeepsConns {
			return engine.KeepLimit{}
		}
	}
	s := m.Settings.Reloaded()
	return engine.KeepLimit{Time: s.File.Timing.KeepConnsFor.Std(), IsOnlyForDrains: !s.File.LimitsAllKeptConns()}
}
