package engine

import (
	"context"
	"fmt"
	"time"

	"saru/internal/eventlog"
)

// closedWithin bounds how long a share may take to close for another shape.
const closedWithin = 30 * time.Second

var errNotClosed = fmt.Errorf("buckets are still open after %v", closedWithin)

// Hold closes the share, and returns when the kernel confirms that. The share stays
// closed until Release or Restart.
func (e *Engine) Hold(ctx context.Context) error {
	limit := time.Now().Add(closedWithin)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		closed := false
		err := e.ask(ctx, func(now time.Duration) {
			if !e.held {
				e.held = true
				e.events.Note(eventlog.Redivide, "the share closes, to be divided in another way")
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

// release ends hold.
func (e *Engine) release(now time.Duration) {
	e.held = false
	e.updateClosed(now)
}

// restart replaces the core with one of another shape and incarnation. No bucket is
// open.
func (e *Engine) restart(now time.Duration, shape uint64) {
	own := e.core.Snapshot(now)
	e.earlierBeats += own.N
	e.config.Incarnation, e.config.Shape = newIncarnation(), shape
	e.config.Weight = uint16(own.Members[0].Weight) // it may have been changed since
	e.core = e.core.Successor(e.config, now)
	e.release(now)
	if e.leave.Err() != nil {
		e.core.Leave(now)
	}
}

// Release ends Hold. The share reopens with its old shape.
func (e *Engine) Release(ctx context.Context) error {
	return e.ask(ctx, e.release)
}

// Restart ends Hold, and joins the cluster again with another shape.
func (e *Engine) Restart(ctx context.Context, shape uint64) error {
	return e.ask(ctx, func(now time.Duration) { e.restart(now, shape) })
}
