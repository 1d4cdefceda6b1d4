package engine

import (
	"context"
	"slices"
	"time"

	"saru/internal/filechange"
	"saru/internal/saru/fault"
	"saru/membership"
)

// SetTrackerFaults replaces all faults of trackers in one turn, so that the director is not fit
// for a moment between the end of one and the beginning of another.
func (e *Engine) SetTrackerFaults(ctx context.Context, faults []fault.Fault) {
	e.queueCall(ctx, func(now time.Duration) {
		before := e.faults.Fitness()
		for _, old := range e.faults.All() {
			isOfTracker := old.Source == fault.SourceTracker || old.Source == fault.SourceTrackerSetup
			isKept := slices.ContainsFunc(faults, func(f fault.Fault) bool { return continuesFault(f, old) })
			if isOfTracker && !isKept {
				e.faults.Set(e.startedAt.Add(now), fault.Fault{Source: old.Source, Subject: old.Subject})
			}
		}
		for _, f := range faults {
			e.faults.Set(e.startedAt.Add(now), f)
		}
		// The results come before the gate, or a director that fails would join as a healthy one.
		if fit := e.faults.Fitness(); fit.FailedTrackers != before.FailedTrackers || fit.IsWithdrawn != before.IsWithdrawn {
			e.core.SetTrackerResults(now, fit.FailedTrackers, fit.IsWithdrawn)
			e.updateMustStayClosed()
		}
		e.updateJoinGate(now)
	})
}

// continuesFault reports whether f inherits the start time of old. The wait for a first result must
// not pass its start time on to a failure.
func continuesFault(f, old fault.Fault) bool {
	hasSameSubject := f.Source == old.Source && f.Subject == old.Subject
	return hasSameSubject && f.Degrades() == old.Degrades() && f.JoinRule == old.JoinRule
}

// SetTrackerWeights applies the trackers that change the priority. id is filechange.Priorities.WeightsID.
func (e *Engine) SetTrackerWeights(ctx context.Context, w membership.TrackerWeights, id uint32) {
	e.queueCall(ctx, func(now time.Duration) {
		filechange.Of(e.core).Priorities.WeightsID = id
		e.core.SetTrackerWeights(now, w)
	})
}

// pendingTrackerReason names a tracker whose first result a starting director waits for, or
// returns "".
func (e *Engine) pendingTrackerReason() string {
	for _, f := range e.faults.All() {
		if f.Source == fault.SourceTracker && f.JoinRule == fault.JoinNever {
			return f.Message
		}
	}
	return ""
}

// AwaitTrackers waits until each tracker has a result, or ctx ends. It reports whether a fault then
// forbids the director to serve.
func (e *Engine) AwaitTrackers(ctx context.Context) (mustStayClosed bool) {
	const pollInterval = 20 * time.Millisecond
	type answer struct{ isPending, mustStayClosed bool }
	for ; ; time.Sleep(pollInterval) {
		a, err := queryEngine(ctx, e, func(time.Duration) answer { return answer{e.pendingTrackerReason() != "", e.mustStayClosed} })
		if err != nil || !a.isPending {
			return a.mustStayClosed
		}
	}
}
