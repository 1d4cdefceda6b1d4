package rawsys

import (
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// A Deadline is the timer of a watchdog: one thread keeps postponing it, and other threads
// sleep until it passes. The zero value has already passed.
type Deadline struct {
	// This field aligns the next one for atomic access.
	_ [0]atomic.Int64
	// expiresAtNanos is the deadline, in nanoseconds of CLOCK_MONOTONIC. It is not an
	// atomic.Int64, whose methods may grow the stack, which Wait must not do.
	expiresAtNanos int64
}

// Set moves the deadline to timeout from now. Sleeping threads notice the change when they
// wake at the old deadline.
func (d *Deadline) Set(timeout time.Duration) {
	atomic.StoreInt64(&d.expiresAtNanos, int64(ReadClock(unix.CLOCK_MONOTONIC)+timeout))
}
