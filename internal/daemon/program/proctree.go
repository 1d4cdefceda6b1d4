package program

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// maxProcScans bounds the scans of /proc, in case processes keep forking and cannot be stopped.
const maxProcScans = 20

// killSession kills the processes in the session of a program that has not been reaped. The
// program's process group is not enough: timeout(1), for one, makes a group of its own.
//
// With descendants it also kills the sessions that those processes have started, as su(1)
// does. A daemon that has left both its session and its parent cannot be found.
func killSession(leader int, descendants bool) {
	sessions, stopped := map[int]bool{leader: true}, map[int]bool{leader: true}
	// All are stopped before any is killed, so that none forks or loses its parent unseen.
	// Signals fail only for processes that are gone or that we may not signal.
	_ = unix.Kill(-leader, unix.SIGSTOP)
	for range maxProcScans {
		known := len(stopped)
		for _, pid := range listProcesses() {
			session, err := unix.Getsid(pid)
			if err != nil || stopped[pid] {
				continue
			}
			if sessions[session] || descendants && session == pid && stopped[parentOf(pid)] {
				sessions[session], stopped[pid] = true, true
				_ = unix.Kill(pid, unix.SIGSTOP)
			}
		}
		if len(stopped) == known {
			break
		}
	}
	_ = unix.Kill(-leader, unix.SIGKILL)
	for pid := range stopped {
		_ = unix.Kill(pid, unix.SIGKILL)
	}
}

// listProcesses returns the IDs of all processes. It returns none if /proc is missing or
// belongs to another PID namespace, where the IDs mean other processes.
func listProcesses() (pids []int) {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return nil
	}
	proc, err := os.Open("/proc")
	if err != nil {
		return nil
	}
	defer proc.Close()
	// After an error, a partial list is better than none.
	names, _ := proc.Readdirnames(-1)
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// parentOf returns the ID of a process's parent, or 0 if the process is gone.
func parentOf(pid int) int {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	// The state and the parent follow the name, which may contain any character.
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 2 {
		return 0
	}
	parent, _ := strconv.Atoi(string(fields[1]))
	return parent
}

// timeInRunQueue returns how long a process and its descendants have waited for a processor
// (Documentation/scheduler/sched-stats.rst). Children may run side by side, so only the one
// that waited longest counts. Those that have ended are not known any more.
func timeInRunQueue(pid int) time.Duration {
	// The budget bounds the visited processes, in case the program forks without end.
	budget := 256
	var visit func(pid string) time.Duration
	visit = func(pid string) time.Duration {
		var running, waiting, children time.Duration
		text, _ := os.ReadFile("/proc/" + pid + "/schedstat")
		// A process that is gone counts as 0.
		_, _ = fmt.Sscan(string(text), &running, &waiting)
		text, _ = os.ReadFile("/proc/" + pid + "/task/" + pid + "/children")
		for child := range strings.FieldsSeq(string(text)) {
			budget--
			if budget > 0 {
				children = max(children, visit(child))
			}
		}
		return waiting + children
	}
	return visit(fmt.Sprint(pid))
}
