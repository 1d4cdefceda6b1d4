//go:build !amd64 && !arm64

package rawsys

import (
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Wait returns when the deadline has passed. Unlike the 64-bit version it makes ordinary
// system calls. On 32 bits a 64-bit division calls into the Go runtime, which a goroutine must
// not do after it has given up its scheduler context (P).
func (d *Deadline) Wait() {
	for atomic.LoadInt64(&d.expiresAtNanos) > int64(ReadClock(unix.CLOCK_MONOTONIC)) {
		t := unix.NsecToTimespec(atomic.LoadInt64(&d.expiresAtNanos))
		// After a signal the loop sleeps again.
		_ = unix.ClockNanosleep(unix.CLOCK_MONOTONIC, unix.TIMER_ABSTIME, &t, nil)
	}
}
