package rawsys

import (
	"time"

	"golang.org/x/sys/unix"
)

// clockReadTolerance is how far CLOCK_BOOTTIME may gain on CLOCK_MONOTONIC without counting as
// a suspension. The two clocks are not read at the same instant.
const clockReadTolerance = 20 * time.Millisecond

// A SuspendClock measures how long this machine was suspended. Monotonic clocks and kernel
// timers stop during a suspension, while those of other machines run. The zero value
// is ready.
type SuspendClock struct {
	// ReadClock reads a clock. If it is nil, the kernel's clocks are used.
	ReadClock func(clock int32) time.Duration

	// lastTotalSuspended is the highest result of totalSuspended so far. It is valid if initialized is
	// true.
	lastTotalSuspended time.Duration
	initialized        bool
}

// SuspendedSinceLastCall returns for how long the machine was suspended since the last call.
func (c *SuspendClock) SuspendedSinceLastCall() time.Duration {
	slept := c.totalSuspended()
	if !c.initialized {
		// Either reading may be delayed, so take the larger one.
		c.lastTotalSuspended, c.initialized = max(slept, c.totalSuspended()), true
	}
	more := slept - c.lastTotalSuspended
	c.lastTotalSuspended = max(slept, c.lastTotalSuspended)
	if more <= clockReadTolerance {
		return 0
	}
	return more
}

// totalSuspended returns the sum of all suspensions. A time namespace adds a constant of either sign
// (time_namespaces(7)).
func (c *SuspendClock) totalSuspended() time.Duration {
	read := c.ReadClock
	if read == nil {
		read = ReadClock
	}
	// In this order a delay between the two readings does not look like a suspension.
	boot := read(unix.CLOCK_BOOTTIME)
	return boot - read(unix.CLOCK_MONOTONIC)
}
