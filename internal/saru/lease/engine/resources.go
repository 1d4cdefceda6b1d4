package engine

import (
	"context"
	"time"
)

// SetResourceClaim sets whether this director's heartbeats claim the resources of [notify]. A
// stopping engine gives the share away at once, but runs until the claim has ended.
func (e *Engine) SetResourceClaim(ctx context.Context, on bool) {
	e.queueCall(ctx, func(now time.Duration) {
		if e.claimsResources && !on && e.shutdownDeadline != 0 {
			// The leave has yet to be announced.
			e.shutdownDeadline = now + shutdownTimeout
		}
		e.claimsResources = on
		e.core.SetResourceClaim(now, on)
	})
}

// waitsForResources reports whether only the resources keep a stopping engine running. The
// notifier bounds that wait. It stops the resources only once the buckets are closed.
func (e *Engine) waitsForResources() bool {
	if !e.claimsResources {
		return false
	}
	open := e.core.Snapshot(e.now()).Open
	return open.Empty()
}
