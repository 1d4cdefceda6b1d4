package lanmode

import (
	"net/netip"
	"slices"
	"testing"

	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/fitness/lanwatch"
	"saru/internal/saru/host/arp"
	"saru/internal/saru/mode"
	"saru/internal/saru/settings"
)

// A side that hears a ping node wins a split, so a host that is none any more must not count as one.
func TestSplitIsJudgedByReloadedPingNodes(t *testing.T) {
	old := &settings.Share{ID: 1, Mode: settings.ModeFlood, PingNodes: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}
	next := &settings.Share{ID: 1, Mode: settings.ModeFlood, PingNodes: []netip.Addr{netip.MustParseAddr("192.0.2.2")}}
	cfg := &settings.Config{Shares: []*settings.Share{old}}
	m := New(mode.Config{Settings: settings.NewLive(old, func() *settings.Config { return cfg })})
	m.splitWatcher = new(lanwatch.SplitWatcher)
	m.Handshakes = new(handshake.Watcher)

	cfg = &settings.Config{Shares: []*settings.Share{next}}
	byRole := map[arp.Role][]netip.Addr{}
	m.addClientsAndPingNodes(byRole)
	if pingNodes := byRole[arp.PingNode]; !slices.Equal(pingNodes, next.PingNodes) {
		t.Errorf("the ping nodes are %v, want %v", pingNodes, next.PingNodes)
	}
}
