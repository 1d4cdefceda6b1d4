package source

import (
	"errors"

	"golang.org/x/sys/unix"
)

// hostPIDs is the inode of the first PID namespace (PROC_PID_INIT_INO in
// include/linux/proc_ns.h).
const hostPIDs = 0xEFFFFFFC

// errContainer says why "auto" avoids BPF in a PID namespace. When that is killed, its
// init waits for syncd to exit (zap_pid_ns_processes). syncd's exit detaches the
// programs, and on Linux 6.1 that waits for the init (synchronize_rcu_tasks). ftrace's
// lock then stays taken until the host reboots.
var errContainer = errors.New("syncd runs in a container, and killing that could deadlock the host's kernel; share the host's PID namespace")

// avoidBPF returns errContainer under "auto", in a PID namespace other than the host's.
func avoidBPF(mode string) error {
	var ns unix.Stat_t
	if mode == SourceAuto && unix.Stat("/proc/self/ns/pid", &ns) == nil && ns.Ino != hostPIDs {
		return errContainer
	}
	return nil
}
