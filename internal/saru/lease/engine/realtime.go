package engine

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"saru/internal/daemon/heap"
)

// realtimePriority is the lowest real-time priority, so all other real-time threads go first.
const realtimePriority = 1

// gcBallast makes garbage collections rare. Go's sweeper spins while another thread sweeps
// (bgsweep in runtime/mgcsweep.go). If that thread finds no free processor, it waits for the
// spinner's SCHED_RR slice of 100 ms. The size is random, so that directors do not collect
// at the same moments. As much garbage gathers between two collections, and stays resident.
var gcBallast = sync.OnceValue(func() []byte { return heap.NewBallast(8<<20 + rand.N(2<<20)) })

// prepareHeap frees the garbage of the start, which would stay for ever once it is locked. A later
// share must not collect again, since that could stall the heartbeats of the others.
var prepareHeap = sync.OnceFunc(func() {
	gcBallast()
	heap.Trim()
})

// enableRealtimePriority locks the process's memory and puts its threads into SCHED_RR, so that
// high load causes no failover (sched(7), mlockall(2)). Any thread may send a heartbeat,
// and later threads inherit the class. It returns the reason for a failure, or "".
func enableRealtimePriority() string {
	prepareHeap()
	var refused string
	// Lock pages only when they are first used: Go reserves far more address space than it
	// needs.
	if err := unix.Mlockall(unix.MCL_CURRENT | unix.MCL_FUTURE | unix.MCL_ONFAULT); err != nil {
		refused = fmt.Sprintf("mlockall: %v", err)
	} else if err := lockProgramPages(); err != nil {
		refused = err.Error()
	}
	attr := unix.SchedAttr{Size: unix.SizeofSchedAttr, Policy: unix.SCHED_RR, Priority: realtimePriority}
	raised := map[string]bool{}
	// Repeat until a pass finds no thread that was created meanwhile.
	for again := true; again; {
		again = false
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return fmt.Sprintf("SCHED_RR: %v", err)
		}
		for _, t := range threads {
			tid, err := strconv.Atoi(t.Name())
			if err != nil || raised[t.Name()] {
				continue
			}
			if err := unix.SchedSetAttr(tid, &attr, 0); err != nil && err != unix.ESRCH {
				return fmt.Sprintf("SCHED_RR: %v; give the service CAP_SYS_NICE and a real-time budget", err)
			}
			raised[t.Name()], again = true, true
		}
	}
	return refused
}

// lockProgramPages reads the program's code and constants into locked memory. MCL_ONFAULT locks
// only pages that were used, and the code for a peer's death may not have been.
func lockProgramPages() error {
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return fmt.Errorf("lock the program in memory: %w", err)
	}
	for line := range strings.Lines(string(maps)) {
		var start, end uintptr
		var mode string
		_, err := fmt.Sscanf(line, "%x-%x %s", &start, &end, &mode)
		if ofFile := strings.Contains(line, " /"); err != nil || !ofFile || !strings.HasPrefix(mode, "r") || !strings.HasSuffix(mode, "p") {
			continue
		}
		if _, _, errno := unix.Syscall(unix.SYS_MLOCK, start, end-start, 0); errno != 0 {
			return fmt.Errorf("lock the program in memory: mlock: %w", errno)
		}
	}
	return nil
}
