package saru

import (
	"net/netip"
	"slices"
	"testing"

	"saru/internal/saru/engine"
	"saru/internal/saru/settings"
)

// A side that hears a ping node wins a split, so a host that is none any more must not count as one.
func TestSplitIsJudgedByReloadedPingNodes(t *testing.T) {
	old := &settings.Share{ID: 1, Mode: settings.ModeFlood, PingNodes: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}
	next := &settings.Share{ID: 1, Mode: settings.ModeFlood, PingNodes: []netip.Addr{netip.MustParseAddr("192.0.2.2")}}
	rs := &runningShare{share: newTestProcess(old).shares[0], startSettings: old, engine: new(engine.Engine)}
	watcher := newLANShare(basicMode{rs}).newSplitWatcher()

	rs.share.acceptedConfig.Store(&settings.Config{Shares: []*settings.Share{next}})
	if _, pingNodes, _ := watcher.FindHosts(); !slices.Equal(pingNodes, next.PingNodes) {
		t.Errorf("the ping nodes are %v, want %v", pingNodes, next.PingNodes)
	}
}
