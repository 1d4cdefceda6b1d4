package shortage

import (
	"math"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// reservedDescriptorCount is how many descriptors checks may not use, so that the daemon can still
// answer "status", write its state and send alerts.
const reservedDescriptorCount = 32

// firstReservedFD is the lowest reserved descriptor, as of the last reading of the limit. It is
// global because the limit belongs to the process.
var firstReservedFD atomic.Int64

// IsReservedDescriptor reports whether a new descriptor is one of the last that the process may open.
// Linux hands out the lowest free number, so a low one needs no system call.
func IsReservedDescriptor(fd int) bool {
	if int64(fd) < firstReservedFD.Load() {
		return false
	}
	// The operator may have raised the limit.
	readDescriptorLimit()
	return int64(fd) >= firstReservedFD.Load()
}

// ForgetDescriptorLimit makes IsReservedDescriptor read the limit again. Call it when no
// descriptor could be opened, since the limit may have been lowered.
func ForgetDescriptorLimit() { firstReservedFD.Store(0) }

func readDescriptorLimit() int {
	limit := unix.Rlimit{Cur: math.MaxInt32}
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &limit)
	n := int(min(limit.Cur, math.MaxInt32))
	firstReservedFD.Store(int64(n - min(reservedDescriptorCount, n/4)))
	return n
}
