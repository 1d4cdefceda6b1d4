package engine

import (
	"testing"
	"time"
)

// After a start, a stall or a step of the wall clock, the second tick is in phase again.
// No gap on the way is longer than an interval: peers would count it as a delay.
func TestTicksFallIntoPhase(t *testing.T) {
	for _, interval := range []time.Duration{15 * time.Millisecond, 50 * time.Millisecond, 10 * time.Second / 6} {
		for offset := -interval; offset <= interval; offset += interval / 20 {
			now := time.Unix(0, 0).Add(offset)
			for range 2 {
				gap := untilTick(now, interval)
				if gap < interval/2 || gap > interval {
					t.Fatalf("interval %v, offset %v: a gap of %v", interval, offset, gap)
				}
				now = now.Add(gap)
			}
			if !now.Truncate(interval).Equal(now) {
				t.Errorf("interval %v, offset %v: a tick at %v", interval, offset, now)
			}
		}
	}
}
