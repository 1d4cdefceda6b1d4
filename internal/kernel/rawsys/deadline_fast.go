//go:build amd64 || arm64

package rawsys

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The runtime keeps these two functions linkable for packages such as gVisor (see
// runtime/proc.go). Between the two calls a goroutine has no P, and must not grow its stack.

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()

// Wait returns when the deadline has passed. It sleeps on the calling thread, by a timer of
// that thread's processor. To the runtime it is one system call, however often it wakes.
//
//go:nosplit
//go:norace
//go:nocheckptr
func (d *Deadline) Wait() {
	entersyscallblock()
	for passed := int64(0); d.expiresAtNanos > passed; {
		at := d.expiresAtNanos
		t := unix.Timespec{Sec: at / 1e9, Nsec: at % 1e9}
		_, _, errno := syscall.RawSyscall6(unix.SYS_CLOCK_NANOSLEEP, unix.CLOCK_MONOTONIC, unix.TIMER_ABSTIME, uintptr(unsafe.Pointer(&t)), 0, 0, 0)
		if errno != unix.EINTR {
			passed = at
		}
	}
	exitsyscall()
}
