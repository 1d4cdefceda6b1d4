package engine

import (
	"context"
	"time"

	"saru/internal/task"
	"saru/membership"
	"saru/partition"
)

// Division returns the state of the share's division.
func (e *Engine) Division(ctx context.Context) (membership.Division, error) {
	return query(ctx, e, func(time.Duration) membership.Division { return e.core.Division() })
}

// Switched receives a value after the share has switched to a prepared division.
func (e *Engine) Switched() <-chan struct{} { return e.switched }

// Withdraw takes a prepared division back. It reports whether the kernel's divisions may be
// replaced now: no change is under way, and shape is still the current one.
func (e *Engine) Withdraw(ctx context.Context, shape uint64) (bool, error) {
	return query(ctx, e, func(now time.Duration) bool { return e.core.Division().Shape == shape && e.core.Withdraw(now) })
}

// Prepare loads a division into the filter beside the current one. Withdraw comes first.
// It runs beside the applier, so that a takeover does not wait for it.
func (e *Engine) Prepare(ctx context.Context, from, to partition.Plan) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return e.filter.Prepare(from, to)
}

// Prepared lets the protocol change to a division that the kernel knows.
func (e *Engine) Prepared(ctx context.Context, shape uint64) error {
	return e.ask(ctx, func(now time.Duration) { e.core.Prepared(now, shape) })
}

// enter takes the filter to a stage of a change. Like a renewal of the lease, that does not
// block. The core repeats it after a failure.
func (e *Engine) enter(stage partition.Stage, token uint64) {
	if err := e.filter.Enter(stage); err != nil {
		if token != e.failedEnter {
			e.log.Error("the kernel refused a step to another division; retrying", "stage", stage, "err", err)
		}
		e.failedEnter = token
		e.applier.verifySoon()
		return
	}
	e.later = append(e.later, func(now time.Duration) { e.core.Entered(now, token) })
	if stage == partition.Switched {
		task.Wake(e.switched)
	}
}
