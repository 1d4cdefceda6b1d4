// Package suspend measures how long this machine was suspended.
package rawsys

import (
	"time"

	"golang.org/x/sys/unix"
)

// short is the largest difference to ignore: the two clocks are not read at once.
const short = 20 * time.Millisecond

// A SuspendClock measures how long this machine was suspended. Monotonic clocks and kernel
// timers stop during a suspension, while those of other machines run. The zero value
// is ready.
type SuspendClock struct {
	Read func(clock int32) time.Duration // nil: the kernel's

	slept time.Duration // since the machine's start, as last seen
	known bool
}

// SinceLastCall returns for how long the machine was suspended since the last call.
func (c *SuspendClock) SinceLastCall() time.Duration {
	slept := c.total()
	if !c.known {
		c.slept, c.known = max(slept, c.total()), true // either reading may be delayed
	}
	more := slept - c.slept
	c.slept = max(slept, c.slept)
	if more <= short {
		return 0
	}
	return more
}

// total returns the sum of all suspensions. A time namespace adds a constant of either sign
// (time_namespaces(7)).
func (c *SuspendClock) total() time.Duration {
	read := c.Read
	if read == nil {
		read = Clock
	}
	// In this order a delay between the two readings does not look like a suspension.
	boot := read(unix.CLOCK_BOOTTIME)
	return boot - read(unix.CLOCK_MONOTONIC)
}
