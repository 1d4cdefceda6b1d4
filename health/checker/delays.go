package checker

import (
	"context"
	"runtime"
	"sync"
	"time"
)

// leastDelay is the shortest delay that is not just the work on one batch of runs.
const leastDelay = 20 * time.Millisecond

// A delayMeter measures how long a goroutine that could run has to wait. That covers too
// many checks for the processor, other programs, a cgroup's quota, swapping and a paused
// machine. The zero value is ready.
type delayMeter struct {
	mu     sync.Mutex
	due    time.Time // The next measurement is due at this time. It is zero unless the meter runs.
	delays []delay   // each is later and shorter than the one before
}

type delay struct {
	ended  time.Time
	length time.Duration
}

// run measures until ctx ends. It wakes together with the batches of runs, so that a busy
// process does not wake more often.
func (m *delayMeter) run(ctx context.Context) {
	timer := time.NewTimer(m.measure(time.Now()))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			runtime.Gosched() // a timer puts its goroutine ahead of the others; an answer does not
			timer.Reset(m.measure(time.Now()))
		}
	}
}

// measure notes how late it was called, and returns the time until the next call.
func (m *delayMeter) measure(now time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if length := now.Sub(m.due); length >= leastDelay && !m.due.IsZero() {
		const most = 64 // when there are more, the last ones merge
		n := len(m.delays)
		for n > 0 && (m.delays[n-1].length <= length || n == most) {
			n, length = n-1, max(length, m.delays[n-1].length)
		}
		m.delays = append(m.delays[:n], delay{now, length})
		for now.Sub(m.delays[0].ended) > time.Hour {
			m.delays = m.delays[1:]
		}
	}
	wait := batchEvery - time.Duration(now.UnixNano())%batchEvery
	m.due = now.Add(wait)
	return wait
}

// longestSince returns the longest delay after start, including one that is not over yet.
func (m *delayMeter) longestSince(start, now time.Time) (longest time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.due.IsZero() && now.Sub(m.due) >= leastDelay {
		longest = now.Sub(m.due)
	}
	for _, d := range m.delays {
		if d.ended.After(start) {
			return max(longest, d.length)
		}
	}
	return longest
}
