package limit

import (
	"context"
	"sync"
	"time"

	"saru/internal/base/task"
)

// A RateLimiter is a token bucket: it lets Burst callers through at once, and one more after
// each Interval. The zero value delays nobody. It is safe for concurrent use.
type RateLimiter struct {
	Interval time.Duration
	Burst    int

	mu sync.Mutex
	// lastTurnAt is the time for which the latest caller was scheduled; callers' turns are
	// Interval apart. It lies in the past while some of the burst is left.
	lastTurnAt   time.Time
	delayedCalls uint64
}

// Wait blocks until the rate allows one more call, or returns false when ctx ends. A cancelled
// caller always gives its token back, so clients that send requests and hang up cannot delay
// later ones. golang.org/x/time/rate does not promise that: the token stays used up if other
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
	l.lastTurnAt = l.lastTurnAt.Add(-l.Interval)
	return false
}

// Allow reports whether the rate allows one more call now. A caller that is refused is
// counted, and uses up no token.
func (l *RateLimiter) Allow() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	next := l.nextTurnAt(now)
	if next.After(now) {
		l.delayedCalls++
		return false
	}
	l.lastTurnAt = next
	return true
}

// reserveTurn takes the next token, and returns how long the caller must wait until that token
// is available.
func (l *RateLimiter) reserveTurn(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastTurnAt = l.nextTurnAt(now)
	wait := l.lastTurnAt.Sub(now)
	if wait > 0 {
		l.delayedCalls++
	}
	return wait
}

// nextTurnAt returns when the next token is available.
func (l *RateLimiter) nextTurnAt(now time.Time) time.Time {
	next := l.lastTurnAt
	if full := now.Add(-time.Duration(l.Burst) * l.Interval); next.Before(full) {
		next = full
	}
	return next.Add(l.Interval)
}

// Delayed returns how many callers had to wait, or were refused.
func (l *RateLimiter) Delayed() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delayedCalls
}
