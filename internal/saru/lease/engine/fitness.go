package engine

import (
	"context"
	"time"

	"saru/internal/saru/fault"
)

// A LocalFitness is what the engine knows of this director alone. It does not depend on buckets,
// the lease or a quorum.
type LocalFitness struct {
	fault.Fitness
	// IPVSFault is the fault of fault.SourceIPVS, if there is one.
	IPVSFault fault.Fault
	// PendingTracker describes a tracker that has no result yet.
	PendingTracker string
	// IsDrained means that the operator has drained this director.
	IsDrained bool
	// FirstJoinHoldReason says why package foreign keeps this starting director out.
	FirstJoinHoldReason string
}

// LocalFitness returns the state of the table of faults, and the operator's drain.
func (e *Engine) LocalFitness(ctx context.Context) (LocalFitness, error) {
	return queryEngine(ctx, e, func(time.Duration) LocalFitness {
		return LocalFitness{e.faults.Fitness(), e.faults.Get(fault.SourceIPVS, ""), e.pendingTrackerReason(), e.core.Draining(), e.firstJoinHoldReason()}
	})
}

// EndRecovery makes this director fit at once if its faults are over.
func (e *Engine) EndRecovery(ctx context.Context) {
	e.queueCall(ctx, func(now time.Duration) {
		e.faults.EndRecovery()
		e.advertiseFitness(now)
	})
}

// SetDrained begins or ends a drain, and does not wait for its effect.
func (e *Engine) SetDrained(ctx context.Context, on bool) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) { e.core.Drain(now, on) })
}
