package engine

import "time"

// untilTick returns the time from one tick to the next. Ticks fall on multiples of the
// interval by the wall clock. Directors with synchronised clocks thus tick together, and each
// wakes once for all heartbeats. Nothing else depends on that clock: whatever it shows, the
// result is between half an interval and a whole one.
func untilTick(now time.Time, interval time.Duration) time.Duration {
	return max(interval/2, now.Truncate(interval).Add(interval).Sub(now))
}
