package engine

import (
	"context"
	"encoding/binary"
	"time"

	"golang.org/x/sys/unix"

	"saru/membership"
)

// post queues f for the engine's next turn. It blocks while the queue is full.
func (e *Engine) post(ctx context.Context, f func(now time.Duration)) {
	select {
	case e.calls <- f:
		e.wake()
	case <-ctx.Done():
	}
}

// postNow is like post, but drops f if the queue is full.
func (e *Engine) postNow(f func(now time.Duration)) {
	select {
	case e.calls <- f:
		e.wake()
	default:
	}
}

func (e *Engine) wake() {
	var one [8]byte
	binary.NativeEndian.PutUint64(one[:], 1)
	// The write fails only if wake-ups are pending, so the engine runs anyway.
	_, _ = unix.Write(e.wakeFD, one[:])
}

// ask posts f and waits until the engine has called it.
func (e *Engine) ask(ctx context.Context, f func(now time.Duration)) error {
	done := make(chan struct{})
	e.post(ctx, func(now time.Duration) { f(now); close(done) })
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Do calls f in the engine's turn, and waits for it. f must not block or keep the core.
func (e *Engine) Do(ctx context.Context, f func(c *membership.Core, now time.Duration)) error {
	return e.ask(ctx, func(now time.Duration) { f(e.core, now) })
}

// query returns the result of f, which runs in the engine's turn.
func query[T any](ctx context.Context, e *Engine, f func(now time.Duration) T) (zero T, err error) {
	var result T
	if err := e.ask(ctx, func(now time.Duration) { result = f(now) }); err != nil {
		return zero, err // f may still run
	}
	return result, nil
}
