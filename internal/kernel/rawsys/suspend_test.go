package rawsys

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Neither a suspension before the first call nor a delay between reading the two clocks counts
// as a suspension.
func TestSuspendClockCountsOnlySuspensions(t *testing.T) {
	var boot, monotonic time.Duration = time.Hour, time.Minute
	c := SuspendClock{ReadClock: func(clock int32) time.Duration {
		if clock == unix.CLOCK_BOOTTIME {
			return boot
		}
		return monotonic
	}}
	for _, s := range []struct {
		what  string
		boot  time.Duration
		other time.Duration
		more  time.Duration
	}{
		{"the first look", 0, 0, 0},
		{"awake", time.Second, time.Second, 0},
		{"suspended", 2 * time.Second, time.Second, time.Second},
		{"awake since", time.Second, time.Second, 0},
		{"held up between the clocks", 0, 300 * time.Millisecond, 0},
		{"and no more", 300 * time.Millisecond, 0, 0},
		{"suspended for a moment", 30 * time.Millisecond, 0, 30 * time.Millisecond},
	} {
		boot, monotonic = boot+s.boot, monotonic+s.other
		if got := c.SuspendedSinceLastCall(); got != s.more {
			t.Errorf("%s: %v, want %v", s.what, got, s.more)
		}
	}
	var real SuspendClock
	for range 2 {
		if real.SuspendedSinceLastCall() != 0 {
			t.Error("this machine was suspended just now")
		}
	}
}

// The clocks may begin any distance apart: in a time namespace each has its own offset. The
// first reading may also be delayed, like any other.
func TestSuspendClockIgnoresInitialOffset(t *testing.T) {
	for _, apart := range []time.Duration{-time.Hour, 0, time.Hour} {
		for _, delay := range []time.Duration{0, time.Second} {
			now, slept, held := 24*time.Hour, apart, delay
			c := SuspendClock{ReadClock: func(clock int32) time.Duration {
				if clock == unix.CLOCK_BOOTTIME {
					return now + slept
				}
				now, held = now+held, 0
				return now
			}}
			awake := c.SuspendedSinceLastCall() + c.SuspendedSinceLastCall()
			slept += time.Minute
			if got := c.SuspendedSinceLastCall(); awake != 0 || got != time.Minute {
				t.Errorf("%v apart, held up for %v: %v while awake, and %v after a minute's suspension", apart, delay, awake, got)
			}
		}
	}
}
