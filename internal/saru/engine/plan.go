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

// Division returns the state of the change of the share's plan.
func (e *Engine) Division(ctx context.Context) (membership.Division, error) {
	return query(ctx, e, func(time.Duration) membership.Division { return e.core.Division() })
}

// Switched receives a value after the share has switched to a prepared plan.
func (e *Engine) Switched() <-chan struct{} { return e.planSwitched }

// Withdraw takes a prepared plan back. It reports whether the filter's plans may be replaced
// now: no change is under way, and shape is still the current one.
func (e *Engine) Withdraw(ctx context.Context, shape uint64) (bool, error) {
	return query(ctx, e, func(now time.Duration) bool { return e.core.Division().Shape == shape && e.core.Withdraw(now) })
}

// Prepare loads a plan into the filter beside the current one. Call Withdraw first. Prepare
// runs beside the applier, so that a takeover does not wait for it.
func (e *Engine) Prepare(ctx context.Context, from, to partition.Plan) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return e.filter.Prepare(from, to)
}

// Prepared lets the protocol change to the shape of a plan that Prepare has loaded.
func (e *Engine) Prepared(ctx context.Context, shape uint64) error {
	return e.postAndWait(ctx, func(now time.Duration) { e.core.Prepared(now, shape) })
}

// enterStage takes the filter to a stage of a change of plan. Like a renewal of the lease, it
// does not block. The core repeats the request after a failure.
func (e *Engine) enterStage(stage partition.Stage, token uint64) {
	if err := e.filter.Enter(stage); err != nil {
		if token != e.failedEnterToken {
			e.log.Error("the kernel refused a step to another division; retrying", "stage", stage, "err", err)
		}
		e.failedEnterToken = token
		e.applier.verifySoon()
		return
	}
	e.pendingReplies = append(e.pendingReplies, func(now time.Duration) { e.core.Entered(now, token) })
	if stage == partition.Switched {
		task.Wake(e.planSwitched)
	}
}

// closeTimeout bounds how long a share may take to close before its shape changes.
const closeTimeout = 30 * time.Second

var errNotClosed = fmt.Errorf("buckets are still open after %v", closeTimeout)

// Hold closes the share, and returns when the kernel confirms that. The share stays
// closed until Release or Restart.
func (e *Engine) Hold(ctx context.Context) error {
	limit := time.Now().Add(closeTimeout)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		closed := false
		err := e.postAndWait(ctx, func(now time.Duration) {
			if !e.isHeld {
				e.isHeld = true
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
			return errNotClosed
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// release ends Hold.
func (e *Engine) release(now time.Duration) {
	e.isHeld = false
	e.updateClosed(now)
}

// restart replaces the core with one of another shape and incarnation. No bucket may be open.
func (e *Engine) restart(now time.Duration, shape uint64) {
	own := e.core.Snapshot(now)
	e.heartbeatOffset += own.N
	e.config.Incarnation, e.config.Shape = newIncarnation(), shape
	// The weight may have changed since the start.
	e.config.Weight = uint16(own.Members[0].Weight)
	e.core = e.core.Successor(e.config, now)
	e.release(now)
	if e.leaveCtx.Err() != nil {
		e.core.Leave(now)
	}
}

// Release ends Hold. The share reopens with its old shape.
func (e *Engine) Release(ctx context.Context) error {
	return e.postAndWait(ctx, e.release)
}

// Restart ends Hold, and joins the cluster again with another shape.
func (e *Engine) Restart(ctx context.Context, shape uint64) error {
	return e.postAndWait(ctx, func(now time.Duration) { e.restart(now, shape) })
}
