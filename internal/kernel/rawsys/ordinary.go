package rawsys

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// ordinaryNiceness puts a thread well ahead of other ordinary load, since the Go runtime may wait
// for it. At -20 it would starve ksoftirqd, which delivers the heartbeats of a busy machine.
const ordinaryNiceness = -10

// RunWithoutRealTime calls f while this thread is in the ordinary scheduling class. It is for a
// system call that computes for long, such as loading a BPF program. Under SCHED_RR that call would
// keep its processor from the process's other threads for 100 ms at a time (sched(7)), and from
// all ordinary threads until it ends.
//
// Load can delay f, so the caller must hold no lock that a heartbeat needs. f should run little Go
// code, because the thread then has one of the runtime's processors. Threads that start meanwhile
// do not inherit the class: the runtime clones none from a locked thread.
func RunWithoutRealTime(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	was, err := unix.SchedGetAttr(0, 0)
	if err != nil || was.Policy != unix.SCHED_RR && was.Policy != unix.SCHED_FIFO {
		return f()
	}
	// This fails without CAP_SYS_NICE. Such a thread stays real-time, since it might be unable to
	// return, and could not get ahead of other load.
	if unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_NORMAL, Nice: ordinaryNiceness}, 0) != nil {
		return f()
	}
	defer func() {
		if unix.SchedSetAttr(0, was, 0) != nil {
			// One more lock keeps other goroutines off an ordinary thread.
			runtime.LockOSThread()
		}
	}()
	return f()
}
