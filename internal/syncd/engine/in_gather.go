package engine

import "time"

// An injection costs a system call and wakes the kernel's backup thread, however few records it
// has. Each peer batches by its own load, so many peers together cause many small injections.
// The injector then gathers their records for a moment, if sync.max_delay allows that.
const (
	// injectionGatherTime is the least time between two injections while they are gathered.
	injectionGatherTime = 3 * time.Millisecond
	// Gathering begins when frequentInjections were made within frequentInjectionsPeriod. At a
	// lower rate its timer would cost as much as it saves.
	frequentInjections       = 16
	frequentInjectionsPeriod = 20 * time.Millisecond
	// injectionGatherPeriod is how long gathering lasts. Gathering hides the rate, so it must
	// then be measured again.
	injectionGatherPeriod = time.Second
)

// An injectionGatherer delays injections while they are frequent. The zero value is ready.
type injectionGatherer struct {
	lastInjectionAt time.Time
	// injections counts the injections since countingSince.
	injections    int
	countingSince time.Time
	gatherUntil   time.Time
	timer         *time.Timer
}

// gather returns when the entries in q should be injected. It does not wait after a pause, for
// a full batch, or while a receipt or a barrier waits for q.
func (g *injectionGatherer) gather(q *refQueue) {
	now := time.Now()
	if now.Sub(g.countingSince) > frequentInjectionsPeriod {
		g.injections, g.countingSince = 0, now
	}
	g.injections++
	if g.injections > frequentInjections {
		g.gatherUntil = now.Add(injectionGatherPeriod)
	}
	rest := injectionGatherTime - now.Sub(g.lastInjectionAt)
	g.lastInjectionAt = now
	if rest <= 0 || now.After(g.gatherUntil) || q.len() >= injectBatchSize || q.hasFlushWaiters() {
		return
	}
	if g.timer == nil {
		g.timer = time.NewTimer(rest)
	} else {
		g.timer.Reset(rest)
	}
	select {
	case <-g.timer.C:
	case <-q.awaited:
	}
	g.lastInjectionAt = time.Now()
	// The entries that came meanwhile are injected now, and need no further wake-up.
	select {
	case <-q.readable:
	default:
	}
}

func (q *refQueue) hasFlushWaiters() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.flushWaiters) > 0
}
