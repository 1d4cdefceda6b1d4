package task

import (
	"context"
	"time"
)

// Pause waits for d. It returns false if ctx ends first.
func Pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Await waits until it receives from c, or c is closed. It returns false if ctx ends first.
func Await(ctx context.Context, c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}

// Wake wakes the goroutine that receives from c, and never blocks. With a buffer of one no
// wake-up is lost, and several that are pending count as one.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Every calls do at each multiple of interval until ctx ends, and then returns nil; see
// UntilNextPeriod.
func Every(ctx context.Context, interval time.Duration, do func()) error {
	for AwaitNextPeriod(ctx, interval) {
		do()
	}
	return nil
}

// alignmentOrigin is the time from which this process counts the periods of UntilNextPeriod.
// It differs between machines, so they are not all busy at the same moment.
var alignmentOrigin = time.Now()

// UntilNextPeriod returns the time until the next multiple of period, counted from the start
// of the process. The result is more than 0, and at most period. Periodic tasks that wait this
// way wake up together. That saves processor time: waking an idle process costs more than most
// tasks do.
func UntilNextPeriod(period time.Duration) time.Duration {
	elapsed := time.Since(alignmentOrigin)
	if elapsed < 0 {
		// Only a test's clock is before the origin. Its periods must be the same in each run.
		elapsed = time.Duration(time.Now().UnixNano())
	}
	return period - elapsed%period
}

// AwaitNextPeriod waits until the next multiple of period; see UntilNextPeriod. It returns
// false if ctx ends first.
func AwaitNextPeriod(ctx context.Context, period time.Duration) bool {
	return Pause(ctx, UntilNextPeriod(period))
}
