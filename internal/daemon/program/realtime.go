package program

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"

	"golang.org/x/sys/unix"
)

// A program must not run in the daemon's real-time class, where a busy loop would starve the
// machine. But it must not leave that class before its exec either. Until then the thread that
// forked it waits in vfork and keeps one of Go's processors, and the garbage collector waits for
// that thread. An ordinary child queues behind all load, and so would stall the daemon for as long.

// isRealTime reports whether the calling thread is in a real-time class.
func isRealTime() bool {
	attr, err := unix.SchedGetAttr(0, 0)
	return err == nil && (attr.Policy == unix.SCHED_RR || attr.Policy == unix.SCHED_FIFO)
}

// canScheduleOtherUsers reports whether the calling thread may change the class of another user's
// process, as startThroughGate must.
func canScheduleOtherUsers() bool {
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var caps [2]unix.CapUserData
	return unix.Capget(&header, &caps[0]) == nil && caps[0].Effective&(1<<unix.CAP_SYS_NICE) != 0
}

// startThroughGate starts a gated shell (see shellPrefix) in the daemon's class. The shell waits
// until leaveClass has made it ordinary. If that fails or the daemon dies, the shell exits without
// running the program.
func startThroughGate(cmd *exec.Cmd, leaveClass func(pid int) error) error {
	gate, opener, err := os.Pipe()
	if err != nil {
		return err
	}
	defer opener.Close()
	// While the gate is open here too, the write below cannot fail or raise SIGPIPE.
	defer gate.Close()
	cmd.ExtraFiles = []*os.File{gate}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err = leaveClass(cmd.Process.Pid); err == nil {
		_, err = opener.WriteString("\n")
	}
	if err != nil {
		opener.Close()
		// The shell's exit status says nothing new.
		_ = cmd.Wait()
		return fmt.Errorf("cannot keep the program out of the real-time class: %w", err)
	}
	return nil
}

// makeOrdinary moves a process to SCHED_NORMAL.
func makeOrdinary(pid int) error {
	attr := unix.SchedAttr{Policy: unix.SCHED_NORMAL}
	err := unix.SchedSetAttr(pid, &attr, 0)
	if errors.Is(err, unix.EPERM) {
		// Without CAP_SYS_NICE the niceness cannot be lowered to 0. The system call returns
		// 20 minus the niceness.
		if priority, err := unix.Getpriority(unix.PRIO_PROCESS, pid); err == nil {
			attr.Nice = int32(20 - priority)
		}
		return unix.SchedSetAttr(pid, &attr, 0)
	}
	return err
}

// startWithoutRealTime starts a program that has no shell to wait at a gate. It is for daemons
// that do not depend on a real-time class, but may have been given one. SCHED_FLAG_RESET_ON_FORK is
// set only for this fork, because new threads must inherit the class.
func startWithoutRealTime(cmd *exec.Cmd) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	was, err := unix.SchedGetAttr(0, 0)
	if err != nil || was.Policy != unix.SCHED_RR && was.Policy != unix.SCHED_FIFO {
		return cmd.Start()
	}
	reset := *was
	reset.Flags |= unix.SCHED_FLAG_RESET_ON_FORK
	if err := unix.SchedSetAttr(0, &reset, 0); err != nil {
		return fmt.Errorf("cannot keep the program out of the real-time class: %w", err)
	}
	// Without CAP_SYS_NICE this fails, and the flag stays set.
	defer func() { _ = unix.SchedSetAttr(0, was, 0) }()
	return cmd.Start()
}
