package lanmode

import (
	"context"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/membership"
)

// A share that starts on the addresses of a killed keepalived lets their clients pass until some
// director has the share. That admits nothing that the machine did not admit before the start.
// Meanwhile the relabelers have no addresses, the LANs answer ARP, and no role script runs.

// noteOwner wakes adoptLeftovers if there is an owner. This director's own holding comes first, and counts
// only once the filter has it in Rest. Until then FloatingIPs knows of no owner, and would remove the addresses.
func (m *singleMode) noteOwner(all []membership.Holding) {
	if !all[0].Rest.Empty() || slices.ContainsFunc(all[1:], func(h membership.Holding) bool { return !h.Open.Empty() }) {
		task.Wake(m.ownerAppeared)
	}
}

// adoptLeftovers waits for an owner, and then ends the special treatment. A share that stops
// before then removes the addresses, as an owner would.
func (m *singleMode) adoptLeftovers(ctx context.Context) error {
	common := m.common
	const text = "serving the addresses that a killed keepalived has left, until a director has the share"
	common.Log.Info(text)
	common.Events.Note(eventlog.KindKernelState, text)
	if task.Await(ctx, m.ownerAppeared) {
		// The scripts' first role follows from the events of the engine's turn, so wait for its end.
		_ = common.Engine.WithCore(ctx, func(*membership.Core, time.Duration) {}) // It fails only when ctx has ended.
	}
	if err := common.FloatingIPs.Adopt(m.leftovers); err != nil {
		common.Log.Warn("cannot take over all that keepalived has left; compare 'ip route' and 'ip rule' with the configuration", "err", err)
	}
	common.Host.LANChanges.NoteAdoption(common.Host.FloatingIPs.AddedAddrs)
	for ctx.Err() == nil {
		err := common.DivisionUpdater.ChangeAddresses(ctx, func() error { return m.enforceLease(ctx) })
		if err == nil {
			break
		}
		common.Log.Warn("keepalived's addresses are not under the lease yet; retrying", "err", err)
		task.Pause(ctx, time.Second)
	}
	return nil
}

// enforceLease arms the relabelers first, because the filter then drops what they let pass.
func (m *singleMode) enforceLease(ctx context.Context) error {
	common := m.common
	common.servesLeftovers.Store(false)
	plan := common.Settings.Load().Plan()
	if err := m.updateRelabelers(plan); err != nil {
		return err
	}
	return common.Engine.PreparePlan(ctx, plan, plan)
}
