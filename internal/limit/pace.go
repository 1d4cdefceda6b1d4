package limit

import (
	"context"
	"sync"
	"time"

	"saru/internal/task"
)

// A RateLimiter lets Burst callers through at once, and one more after each Every.
// The zero value delays nobody. It is safe for concurrent use.
type RateLimiter struct {
	Interval time.Duration
	Burst    int

	mu      sync.Mutex
	next    time.Time // the next turn once the burst is used up
	delayed uint64
}

// Wait blocks until the caller's turn, or returns false when ctx ends. A cancelled
// caller gives its turn back.
func (p *RateLimiter) Wait(ctx context.Context) bool {
	wait := p.turn(time.Now())
	if wait <= 0 {
		return ctx.Err() == nil
	}
	if task.Pause(ctx, wait) {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next = p.next.Add(-p.Interval)
	return false
}

// Allow reports whether it is the caller's turn now. A caller that is refused is
// counted, and takes no turn.
func (p *RateLimiter) Allow() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	next := p.after(now)
	if next.After(now) {
		p.delayed++
		return false
	}
	p.next = next
	return true
}

// turn takes the next turn, and returns how far away it is.
func (p *RateLimiter) turn(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next = p.after(now)
	wait := p.next.Sub(now)
	if wait > 0 {
		p.delayed++
	}
	return wait
}

// after returns when the next turn is.
func (p *RateLimiter) after(now time.Time) time.Time {
	next := p.next
	if full := now.Add(-time.Duration(p.Burst) * p.Interval); next.Before(full) {
		next = full
	}
	return next.Add(p.Interval)
}

// Delayed returns how many callers had to wait, or were refused.
func (p *RateLimiter) Delayed() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.delayed
}
