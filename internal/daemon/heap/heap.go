// Package heap gives the memory that a daemon needed only for its start back to the kernel.
package heap

import (
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// restingGrowth is the room that the heap of a daemon at rest may need beyond that of its start.
const restingGrowth = 8 << 20

// Trim collects the garbage, and frees its pages for good. It cannot free locked memory.
//
// Where transparent huge pages are always on, as in Debian, khugepaged would fill each 2 MiB again
// in which one page is still used (https://go.dev/issue/64332). So the present mappings get no
// further huge pages. A heap that grows further gets them, and a large table is faster with them.
// PR_SET_THP_DISABLE would prevent that, and the operator's programs would inherit it.
func Trim() {
	// Go maps this room now, so the advice covers it. It also takes in the rest of the last huge page,
	// which Go would not free because it has never used it.
	runtime.KeepAlive(make([]byte, restingGrowth))
	// A failure only costs memory, and kernels without huge pages refuse the advice.
	maps, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(maps)) {
		var start, end uintptr
		if _, err := fmt.Sscanf(line, "%x-%x rw-p", &start, &end); err == nil {
			useSmallPages(start, end)
		}
	}
	debug.FreeOSMemory()
}

// useSmallPages also splits the huge pages of a mapping. Otherwise a freed part would leave the process,
// but stay allocated until memory is short. MADV_COLD splits a huge page of which it gets only a part
// (mm/madvise.c, madvise_cold_or_pageout_pte_range).
func useSmallPages(start, end uintptr) {
	const hugePageSize = 2 << 20
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, start, end-start, unix.MADV_NOHUGEPAGE)
	for at := start; at < end; at += hugePageSize {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, at, uintptr(os.Getpagesize()), unix.MADV_COLD)
	}
}

// NewBallast returns zeros that the garbage collector counts, but that take no memory. Call Trim
// afterwards, so that they stay so.
func NewBallast(size int) []byte {
	ballast := make([]byte, size)
	// Go clears the whole allocation if any part was used before, and so makes it resident.
	page := os.Getpagesize()
	whole := ballast[-uintptr(unsafe.Pointer(&ballast[0]))%uintptr(page):]
	_ = unix.Madvise(whole[:len(whole)/page*page], unix.MADV_DONTNEED)
	return ballast
}
