package program

import (
	"context"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// ownerPause is the wait for the owner of an ended child to reap it.
	ownerPause = 5 * time.Millisecond
	// ownerGrace is how long an ended child in the daemon's own session is left to os/exec.
	// Such a child is one that the daemon started without this package, like modprobe, or
	// one that a container's entry script left behind.
	ownerGrace = 10 * time.Second
)

var (
	// awaited has the exec.Cmd of each process whose exit status Run is waiting for.
	awaited sync.Map
	// starting is read-locked from a fork until the child is in awaited.
	starting sync.RWMutex
)

// startAwaited starts cmd, and keeps ReapOrphans away from it until reap is called.
func startAwaited(cmd *exec.Cmd) error {
	starting.RLock()
	defer starting.RUnlock()
	err := startOrdinary(cmd)
	if err == nil {
		awaited.Store(cmd.Process.Pid, cmd)
	}
	return err
}

func reap(cmd *exec.Cmd) error {
	defer awaited.CompareAndDelete(cmd.Process.Pid, cmd) // the ID may have been used again by then
	return cmd.Wait()
}

// ReapOrphans collects the processes that the kernel hands to process 1 when their parents
// end. Without that, the zombies in a container would use up all process IDs. It returns
// when ctx ends, or at once if this is not process 1.
func ReapOrphans(ctx context.Context) {
	if os.Getpid() != 1 {
		return
	}
	childEnded := make(chan os.Signal, 1)
	signal.Notify(childEnded, unix.SIGCHLD)
	defer signal.Stop(childEnded)
	var last int
	var since time.Time
	for ctx.Err() == nil {
		pid := peekZombie()
		if pid != last {
			last, since = pid, time.Now()
		}
		if pid == 0 {
			select {
			case <-ctx.Done():
			case <-childEnded:
			}
		} else if !reapOrphan(pid, time.Since(since)) {
			time.Sleep(ownerPause) // the kernel shows no other zombie until this one is gone
		}
	}
}

// reapOrphan reaps a child that ended some time ago, unless it may have an owner.
func reapOrphan(pid int, age time.Duration) bool {
	starting.Lock()
	defer starting.Unlock()
	session, _ := unix.Getsid(pid) // after an error Wait4 fails too
	own, _ := unix.Getsid(0)
	if _, is := awaited.Load(pid); is || session == own && age < ownerGrace {
		return false
	}
	reaped, _ := unix.Wait4(pid, nil, unix.WNOHANG, nil)
	return reaped == pid
}

// peekZombie returns the ID of a child that has ended, or 0. It does not reap the child.
func peekZombie() int {
	// This is the siginfo_t of waitid(2). unix.Siginfo hides the union, which is aligned like a pointer.
	var info struct {
		_   [3]int32
		_   [0]uintptr
		pid int32
		_   unix.Siginfo
	}
	_ = unix.Waitid(unix.P_ALL, 0, (*unix.Siginfo)(unsafe.Pointer(&info)), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil) // fails without children
	return int(info.pid)
}
