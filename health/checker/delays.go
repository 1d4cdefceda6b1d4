package checker

import (
	"context"
	"runtime"
	"sync"
	"time"
)

// minRecordedDelay is the shortest scheduling delay that counts as this machine being late.
// Shorter ones are just the work on one batch of runs.
const minRecordedDelay = 20 * time.Millisecond

// A schedulingDelayMeter measures how long a runnable goroutine has to wait for a processor.
// That covers too many checks for the processor, other programs, a cgroup's quota, swapping
// and a paused machine. The zero value is ready.
type schedulingDelayMeter struct {
	mu sync.Mutex
	// nextMeasurementAt is when the next measurement is due. It is zero unless the meter runs.
	nextMeasurementAt time.Time
	// delays has the delays of the last hour that no longer one has followed. So each is later
	// and shorter than the one before.
	delays []schedulingDelay
}

type schedulingDelay struct {
	endedAt time.Time
	length  time.Duration
}

// run measures until ctx ends. It wakes together with the batches of runs, so that a busy
// process does not wake more often.
func (m *schedulingDelayMeter) run(ctx context.Context) {
	timer := time.NewTimer(m.measure(time.Now()))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			// A timer puts its goroutine ahead of the others, but a server's answer does not.
			// Yielding makes this goroutine wait as a run would.
			runtime.Gosched()
			timer.Reset(m.measure(time.Now()))
		}
	}
}

// measure records how late it was called, and returns the time until the next call.
func (m *schedulingDelayMeter) measure(now time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if length := now.Sub(m.nextMeasurementAt); length >= minRecordedDelay && !m.nextMeasurementAt.IsZero() {
		// Beyond this number of delays, the last ones are merged.
		const most = 64
		n := len(m.delays)
		for n > 0 && (m.delays[n-1].length <= length || n == most) {
			n, length = n-1, max(length, m.delays[n-1].length)
		}
		m.delays = append(m.delays[:n], schedulingDelay{now, length})
		for now.Sub(m.delays[0].endedAt) > time.Hour {
			m.delays = m.delays[1:]
		}
	}
	wait := runBatchInterval - time.Duration(now.UnixNano())%runBatchInterval
	m.nextMeasurementAt = now.Add(wait)
	return wait
}

// longestDelaySince returns the longest delay after start, including one that is not over yet.
func (m *schedulingDelayMeter) longestDelaySince(start, now time.Time) (longest time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.nextMeasurementAt.IsZero() && now.Sub(m.nextMeasurementAt) >= minRecordedDelay {
		longest = now.Sub(m.nextMeasurementAt)
	}
	for _, d := range m.delays {
		if d.endedAt.After(start) {
			return max(longest, d.length)
		}
	}
	return longest
}
