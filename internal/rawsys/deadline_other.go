//go:build !amd64 && !arm64

package rawsys

import (
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Wait returns when the deadline has passed. It makes ordinary system calls: with 32 bits a
// division is a call into the runtime, which needs a P.
func (d *Deadline) Wait() {
	for atomic.LoadInt64(&d.at) > int64(Clock(unix.CLOCK_MONOTONIC)) {
		t := unix.NsecToTimespec(atomic.LoadInt64(&d.at))
		// After a signal the loop sleeps again.
		_ = unix.ClockNanosleep(unix.CLOCK_MONOTONIC, unix.TIMER_ABSTIME, &t, nil)
	}
}
