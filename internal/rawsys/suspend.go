package rawsys

import (
	"time"

	"golang.org/x/sys/unix"
)

// clockReadTolerance is the largest difference to ignore, since the two clocks are not read at
// the same instant.
const clockReadTolerance = 20 * time.Millisecond

// A SuspendClock measures how long this machine was suspended. Monotonic clocks and kernel
// timers stop during a suspension, while those of other machines run. The zero value
// is ready.
type SuspendClock struct {
	// Read reads a clock. If it is nil, the kernel's clocks are used.
	Read func(clock int32) time.Duration

	// lastTotal is the highest result of totalSuspended so far. It is valid if initialized is
	// true.
	lastTotal   time.Duration
	initialized bool
}

// SinceLastCall returns for how long the machine was suspended since the last call.
func (c *SuspendClock) SinceLastCall() time.Duration {
	slept := c.totalSuspended()
	if !c.initialized {
		// Either reading may be delayed, so take the larger one.
		c.lastTotal, c.initialized = max(slept, c.totalSuspended()), true
	}
	more := slept - c.lastTotal
	c.lastTotal = max(slept, c.lastTotal)
	if more <= clockReadTolerance {
		return 0
	}
	return more
}

// totalSuspended returns the sum of all suspensions. A time namespace adds a constant of either sign
// (time_namespaces(7)).
func (c *SuspendClock) totalSuspended() time.Duration {
	read := c.Read
	if read == nil {
		read = Clock
	}
	// In this order a delay between the two readings does not look like a suspension.
	boot := read(unix.CLOCK_BOOTTIME)
	return boot - read(unix.CLOCK_MONOTONIC)
}
