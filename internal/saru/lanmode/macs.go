package lanmode

import (
	"context"
	"fmt"
	"maps"
	"net"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/lanmode/filter"
	"saru/internal/saru/lease/transport"
	"saru/membership"
)

// followOwnMACs adopts the interfaces' new MACs while the share keeps its lease, until ctx ends. Bonds and
// bridges change theirs with their ports. If that fails, the share restarts.
func (m *Mode) followOwnMACs(ctx context.Context, changes <-chan struct{}) error {
	for task.Await(ctx, changes) {
		present := map[string][6]byte{}
		for device, port := range m.arpPortByDevice {
			present[device] = port.FollowOwnMAC()
		}
		if maps.Equal(present, m.macByDevice) {
			continue
		}
		// A watchedInterface reports the error, as when the new MAC is the shared one.
		if _, err := m.RevalidateSettings(); err != nil {
			continue
		}
		for device, mac := range present {
			if mac != m.macByDevice[device] {
				m.Log.Info("the interface has a new MAC", "interface", device, "mac", formatMAC(mac))
				m.Events.Note(eventlog.KindLAN, "%s has the new MAC %s", device, formatMAC(mac))
			}
		}
		m.macByDevice = present
		if err := m.adoptOwnMACs(ctx); err != nil && ctx.Err() == nil {
			return fmt.Errorf("%w, or cannot use its new MAC: %w", transport.ErrInterfaceRecreated, err)
		}
	}
	return nil
}

// adoptOwnMACs begins with the heartbeats, whose acks would go to the old MAC. Peers and hosts learn
// the new MAC only after the filter, which would let their frames pass without asking for the buckets.
func (m *Mode) adoptOwnMACs(ctx context.Context) error {
	if err := m.Engine.FollowOwnMAC(ctx); err != nil {
		return err
	}
	s := m.Settings.Start
	if s.Mode.ForwardsFrames() || filter.RunsWithoutRelabeler(s) {
		if err := m.DivisionUpdater.ChangeAddresses(ctx, func() error { return m.reloadFilter(ctx) }); err != nil {
			return err
		}
	}
	macs := membership.MACs{Clients: m.macByDevice[s.Interface]}
	insideMAC := ""
	if s.RealServerSide != nil && s.Mode.UsesOwnMAC() {
		macs.Inside = m.macByDevice[s.RealServerSide.Interface]
		insideMAC = formatMAC(macs.Inside)
	}
	if err := m.Engine.WithCore(ctx, func(c *membership.Core, _ time.Duration) { c.SetMACs(macs) }); err != nil {
		return err
	}
	for _, l := range m.openedLANs() {
		// The reconciler reports what Restore cannot repair.
		_ = m.reconciler.WhilePaused(l.Restore)
	}
	for _, a := range m.announcers {
		a.AnnounceOwnMAC()
	}
	// Gossip comes last, because it may wait for a second.
	if s.Mode.UsesOwnMAC() {
		m.Gossip.SetMACs(formatMAC(macs.Clients), insideMAC)
	}
	return nil
}

func (m *Mode) reloadFilter(ctx context.Context) error {
	m.filterMu.Lock()
	defer m.filterMu.Unlock()
	return m.loadFilteredVIPsLocked(ctx, m.Settings.Load())
}

func formatMAC(mac [6]byte) string { return net.HardwareAddr(mac[:]).String() }
