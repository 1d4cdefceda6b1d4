package cli

import (
	"fmt"
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// fitHeapIntoAddressSpace makes the garbage collector work harder before the heap reaches a
// limit of the address space (ulimit -v, LimitAS=). The runtime does not look at that limit, and
// would end with "out of memory" while half of the heap is garbage.
func fitHeapIntoAddressSpace() {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_AS, &limit) != nil || limit.Cur == unix.RLIM_INFINITY {
		return
	}
	var pages uint64
	statm, _ := os.ReadFile("/proc/self/statm")
	if _, err := fmt.Sscan(string(statm), &pages); err != nil {
		return
	}
	// The rest is for the stacks of threads, and for the gaps in the heap.
	if used := pages * uint64(os.Getpagesize()); used < limit.Cur {
		debug.SetMemoryLimit(min(debug.SetMemoryLimit(-1), int64((limit.Cur-used)/3*2)))
	}
}
