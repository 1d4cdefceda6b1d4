package engine

import (
	"context"
	"fmt"
	"time"

	"saru/internal/eventlog"
	"saru/internal/task"
	"saru/membership"
	"saru/partition"
)

// PlanChangeState returns the state of the change of the share's plan.
func (e *Engine) PlanChangeState(ctx context.Context) (membership.Division, error) {
	return queryEngine(ctx, e, func(time.Duration) membership.Division { return e.core.Division() })
}

// PlanSwitched receives a value after the share has switched to a prepared plan.
func (e *Engine) PlanSwitched() <-chan struct{} { return e.planSwitched }

// WithdrawPreparedPlan takes a prepared plan back. It reports whether the filter's plans may be replaced
// now: no change is under way, and shape is still the current one.
func (e *Engine) WithdrawPreparedPlan(ctx context.Context, shape uint64) (bool, error) {
	return queryEngine(ctx, e, func(now time.Duration) bool { return e.core.Division().Shape == shape && e.core.Withdraw(now) })
}

// PreparePlan loads a plan into the filter beside the current one. Call Withdraw first. Prepare
// runs beside the applier, so that a takeover does not wait for it.
func (e *Engine) PreparePlan(ctx context.Context, from, to partition.Plan) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return e.filter.Prepare(from, to)
}

// OfferPreparedPlan lets the protocol change to the shape of a plan that Prepare has loaded.
func (e *Engine) OfferPreparedPlan(ctx context.Context, shape uint64) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) { e.core.Prepared(now, shape) })
}

// enterPlanChangeStage takes the filter to a stage of a change of plan. Like a renewal of the lease, it
// does not block. The core repeats the request after a failure.
func (e *Engine) enterPlanChangeStage(stage partition.Stage, token uint64) {
	if err := e.filter.Enter(stage); err != nil {
		if token != e.lastFailedStageToken {
			e.log.Error("the kernel refused a step to another division; retrying", "stage", stage, "err", err)
		}
		e.lastFailedStageToken = token
		e.applier.requestFilterCheck()
		return
	}
	e.pendingCoreCalls = append(e.pendingCoreCalls, func(now time.Duration) { e.core.Entered(now, token) })
	if stage == partition.Switched {
		task.Wake(e.planSwitched)
	}
}

// shareCloseTimeout bounds how long a share may take to close before its shape changes.
const shareCloseTimeout = 30 * time.Second

var errBucketsStillOpen = fmt.Errorf("buckets are still open after %v", shareCloseTimeout)

// CloseForPlanChange closes the share, and returns when the kernel confirms that. The share stays
// closed until Release or Restart.
func (e *Engine) CloseForPlanChange(ctx context.Context) error {
	limit := time.Now().Add(shareCloseTimeout)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		closed := false
		err := e.queueCallAndWait(ctx, func(now time.Duration) {
			if !e.isClosedForPlanChange {
				e.isClosedForPlanChange = true
				e.events.Note(eventlog.KindDivisionChange, "the share closes, to be divided in another way")
				e.core.SetLink(now, false)
				return
			}
			closed = e.core.Closed()
		})
		switch {
		case err != nil:
			return err
		case closed:
			return nil
		case time.Now().After(limit):
			return errBucketsStillOpen
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// endPlanChangeClosure ends Hold.
func (e *Engine) endPlanChangeClosure(now time.Duration) {
	e.isClosedForPlanChange = false
	e.updateShareClosure(now)
}

// replaceCore replaces the core with one of another shape and incarnation. No bucket may be open.
func (e *Engine) replaceCore(now time.Duration, shape uint64) {
	own := e.core.Snapshot(now)
	e.heartbeatNumberOffset += own.N
	e.coreConfig.Incarnation, e.coreConfig.Shape = newIncarnation(), shape
	// The weight may have changed since the start.
	e.coreConfig.Weight = uint16(own.Members[0].Weight)
	e.core = e.core.Successor(e.coreConfig, now)
	e.endPlanChangeClosure(now)
	if e.shutdownCtx.Err() != nil {
		e.core.Leave(now)
	}
}

// ReopenWithOldPlan ends Hold. The share reopens with its old shape.
func (e *Engine) ReopenWithOldPlan(ctx context.Context) error {
	return e.queueCallAndWait(ctx, e.endPlanChangeClosure)
}

// RejoinWithNewPlan ends Hold, and joins the cluster again with another shape.
func (e *Engine) RejoinWithNewPlan(ctx context.Context, shape uint64) error {
	return e.queueCallAndWait(ctx, func(now time.Duration) { e.replaceCore(now, shape) })
}
