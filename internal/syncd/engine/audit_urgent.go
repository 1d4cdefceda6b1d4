package engine

import (
	"context"
	"sync/atomic"
	"time"

	"saru/internal/task"
)

// urgentAudits counts the requests for an audit without the usual pauses.
type urgentAudits struct {
	wake        chan struct{}
	asked, done atomic.Uint64
}

// hurry asks the audit to restore missing entries now, as far as its budget allows.
func (a *audit) hurry() {
	a.urgent.asked.Add(1)
	select {
	case a.urgent.wake <- struct{}{}:
	default:
	}
}

// runUrgently makes as many passes as it takes to restore a missing entry.
func (a *audit) runUrgently(ctx context.Context) {
	asked := a.urgent.asked.Load()
	a.cost = 0 // The table has shrunk, so the last pass is no estimate for the next.
	for range missedTwice {
		a.passIfSynced(ctx)
	}
	a.urgent.done.Store(asked)
}

// awaitUrgent waits for the audits that hurry has asked for so far.
func (a *audit) awaitUrgent(ctx context.Context) error {
	for asked := a.urgent.asked.Load(); a.urgent.done.Load() < asked; {
		if !task.Pause(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}
