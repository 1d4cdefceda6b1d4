package engine

import (
	"context"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
	"saru/internal/task"
)

// muteEvery is well below timing.reset_delay, within which the filter must be told.
const muteEvery = time.Second

// muteWithoutServices suppresses the host's resets while IPVS has no services and a healthy
// director can take the share, until ctx ends. The move may take longer than the filter
// delays resets by itself. Without such a director the clients are better off with a reset.
func (e *Engine) muteWithoutServices(ctx context.Context) error {
	for task.NextRound(ctx, muteEvery) {
		mute, err := query(ctx, e, func(now time.Duration) bool {
			return e.faults.Get(fault.IPVS, "").Kind == fault.Outage && e.hasHealthyPeer(now)
		})
		if err == nil && mute {
			_ = e.applier.between(ctx, e.applier.muteOpenBuckets) // It fails only when ctx has ended.
		}
	}
	return nil
}

// muteOpenBuckets suppresses resets in the open buckets. No open bucket is settling for longer
// than MovedFor, so this shortens nothing.
func (a *applier) muteOpenBuckets() error {
	if a.was.open.Empty() {
		return nil
	}
	if err := a.filter.SuppressResets(&a.was.open, settings.ResetDelayAfterMove); err != nil {
		a.complain(a.log.Warn, "cannot suppress resets while IPVS has no services", err)
	}
	return nil
}
