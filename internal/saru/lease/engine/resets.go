package engine

import (
	"context"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
)

const (
	// resetSuppressionAfterTakeover is how long resets of unknown connections are suppressed
	// in a bucket that was taken from a dead director. Their entries may still arrive from
	// syncd.
	resetSuppressionAfterTakeover = 5 * time.Second
	// resetSuppressionAfterGiveAway is how long TCP resets are suppressed in a bucket that
	// went to another director. It is longer than this director keeps admitting the bucket's
	// established flows.
	resetSuppressionAfterGiveAway = membership.DefaultLingerMax + 5*time.Second
	// resetSuppressionCheckInterval is how often the engine checks whether IPVS has lost its
	// services. It is well below timing.reset_delay, because resets must be suppressed before
	// that delay ends.
	resetSuppressionCheckInterval = time.Second
)

// suppressResetsWithoutServices suppresses the host's resets while IPVS has no services and a
// healthy director can take the share, until ctx ends. The move may take longer than the
// filter delays resets by itself. Without such a director the clients are better off with a
// reset.
func (e *Engine) suppressResetsWithoutServices(ctx context.Context) error {
	for task.AwaitNextPeriod(ctx, resetSuppressionCheckInterval) {
		mute, err := queryEngine(ctx, e, func(now time.Duration) bool {
			return e.faults.Get(fault.SourceIPVS, "").Harm == fault.HarmTotal && e.hasHealthyPeer(now)
		})
		if err == nil && mute {
			_ = e.applier.runBetweenChanges(ctx, e.applier.suppressResetsInOpenBuckets) // It fails only when ctx has ended.
		}
	}
	return nil
}

// suppressResetsInOpenBuckets suppresses TCP resets in all buckets that this director serves.
// That never shortens a running suppression, because no open bucket has a longer one than
// settings.TCPResetDelayAfterMove.
func (a *bucketApplier) suppressResetsInOpenBuckets() error {
	if a.admitted.forNewFlows.Empty() {
		return nil
	}
	if err := a.filter.SuppressResets(&a.admitted.forNewFlows, settings.TCPResetDelayAfterMove); err != nil {
		a.logOnce(a.log.Warn, "cannot suppress resets while IPVS has no services", err)
	}
	return nil
}

// suppressResets suppresses resets of unknown connections before a change takes effect.
//
// In gained buckets, syncd may still deliver a connection's entry. That includes buckets that
// are gained only for established flows: a handshake that began at the previous owner
// continues here.
//
// In buckets that were given away, new connections belong to the new owner and must not be
// reset from here. The filter remembers only a limited number of them, and misses those whose
// first packet did not arrive here.
func (a *bucketApplier) suppressResets(r bucketChange) {
	if a.localResets != nil {
		a.localResets.noteGainedBuckets(r.gainedBuckets)
		if a.suppressLocalResets(r.establishedFlowBuckets.Minus(r.newFlowBuckets)) != nil {
			task.Wake(a.localResets.changed)
		}
		return
	}
	var moved, takenOver partition.Set
	if a.suppressesTCPResets {
		moved = r.establishedFlowBuckets.Minus(a.admitted.forEstablishedFlows).Minus(r.gainedBuckets).Union(r.gainedBuckets.Intersect(a.admitted.forEstablishedFlows))
		takenOver = r.gainedBuckets.Minus(a.admitted.forEstablishedFlows)
	}
	given := a.admitted.forNewFlows.Minus(r.newFlowBuckets).Intersect(r.establishedFlowBuckets)
	a.givenAwayBuckets = a.givenAwayBuckets.Minus(r.newFlowBuckets).Union(given)
	for _, f := range []struct {
		buckets partition.Set
		d       time.Duration
	}{{moved, settings.TCPResetDelayAfterMove}, {takenOver, resetSuppressionAfterTakeover}, {given, resetSuppressionAfterGiveAway}} {
		if f.buckets.Empty() {
			continue
		}
		if err := a.filter.SuppressResets(&f.buckets, f.d); err != nil {
			a.logOnce(a.log.Warn, "cannot suppress resets while buckets move", err)
		}
	}
}

// endResetSuppression ends the suppression in buckets that have left completely. Packets that still
// arrive for them are for this host itself, which may be a real server.
func (a *bucketApplier) endResetSuppression() {
	gone := a.givenAwayBuckets.Minus(a.admitted.forEstablishedFlows)
	if gone.Empty() {
		return
	}
	a.givenAwayBuckets = a.givenAwayBuckets.Minus(gone)
	if err := a.filter.SuppressResets(&gone, 0); err != nil {
		a.log.Warn("cannot allow resets again after a move; the suppression will expire", "err", err)
	}
}
