package limit

import (
	"context"
	"sync"
	"time"

	"saru/internal/task"
)

// A RateLimiter is a token bucket: it lets Burst callers through at once, and one more after
// each Interval. The zero value delays nobody. It is safe for concurrent use.
type RateLimiter struct {
	Interval time.Duration
	Burst    int

	mu sync.Mutex
	// lastTurn is the time of the latest turn that was taken. It lies in the past while some
	// of the burst is left.
	lastTurn time.Time
	delayed  uint64
}

// Wait blocks until the caller's turn, or returns false when ctx ends. A cancelled caller
// always gives its turn back, so clients that send requests and hang up cannot delay later
// ones. golang.org/x/time/rate does not promise that: it keeps the turn used up if other
// callers wait behind it.
func (l *RateLimiter) Wait(ctx context.Context) bool {
	wait := l.reserveTurn(time.Now())
	if wait <= 0 {
		return ctx.Err() == nil
	}
	if task.Pause(ctx, wait) {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastTurn = l.lastTurn.Add(-l.Interval)
	return false
}

// Allow reports whether it is the caller's turn now. A caller that is refused is
// counted, and takes no turn.
func (l *RateLimiter) Allow() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	next := l.nextTurn(now)
	if next.After(now) {
		l.delayed++
		return false
	}
	l.lastTurn = next
	return true
}

// reserveTurn takes the next turn, and returns how long the caller must wait for it.
func (l *RateLimiter) reserveTurn(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastTurn = l.nextTurn(now)
	wait := l.lastTurn.Sub(now)
	if wait > 0 {
		l.delayed++
	}
	return wait
}

// nextTurn returns the time of the next free turn.
func (l *RateLimiter) nextTurn(now time.Time) time.Time {
	next := l.lastTurn
	if full := now.Add(-time.Duration(l.Burst) * l.Interval); next.Before(full) {
		next = full
	}
	return next.Add(l.Interval)
}

// Delayed returns how many callers had to wait, or were refused.
func (l *RateLimiter) Delayed() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delayed
}
