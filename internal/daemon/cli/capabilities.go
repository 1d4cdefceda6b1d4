package cli

import (
	"errors"
	"fmt"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxCapability is higher than any capability number that a kernel knows
// (include/uapi/linux/capability.h).
const maxCapability = 63

// ErrCgoKeepsCapabilities says that this program cannot give up capabilities for all
// its threads: it was built with cgo.
var ErrCgoKeepsCapabilities = errors.New("cannot give up capabilities: built with cgo")

// KeepCapabilities permanently drops all capabilities but the given ones (unix.CAP_...).
// Afterwards no thread of the process, and no program that it executes, has or can get another
// capability. A capability that the process does not have is not gained.
func KeepCapabilities(caps ...int) error {
	// A capability set has two words in capset(2).
	var keep [2]uint32
	for _, c := range caps {
		keep[c/32] |= 1 << (c % 32)
	}
	if err := prctlAllThreads(unix.PR_SET_NO_NEW_PRIVS, 1, 0); err != nil {
		return fmt.Errorf("no new privileges: %w", err)
	}
	for c := range maxCapability + 1 {
		if keep[c/32]&(1<<(c%32)) != 0 {
			continue
		}
		// EINVAL: the kernel has no such capability. EPERM: we lack CAP_SETPCAP, but
		// no_new_privs keeps the capability from returning.
		if err := prctlAllThreads(unix.PR_CAPBSET_DROP, uintptr(c), 0); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.EPERM) {
			return fmt.Errorf("drop capability %d: %w", c, err)
		}
	}
	// This fails on kernels without ambient capabilities.
	if err := prctlAllThreads(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0); err != nil && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("clear ambient capabilities: %w", err)
	}
	hdr := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var data [2]unix.CapUserData
	if err := unix.Capget(&hdr, &data[0]); err != nil {
		return fmt.Errorf("capget: %w", err)
	}
	for i := range data {
		data[i].Permitted &= keep[i]
		data[i].Effective = data[i].Permitted
		data[i].Inheritable = 0
	}
	// With 0, each thread changes its own capabilities.
	hdr.Pid = 0
	_, _, errno := syscall.AllThreadsSyscall(unix.SYS_CAPSET, uintptr(unsafe.Pointer(&hdr)), uintptr(unsafe.Pointer(&data[0])), 0)
	runtime.KeepAlive(&hdr)
	runtime.KeepAlive(&data)
	return wrapErrno("capset", errno)
}

// prctlAllThreads calls prctl(2) on all threads.
func prctlAllThreads(option int, a, b uintptr) error {
	_, _, errno := syscall.AllThreadsSyscall6(unix.SYS_PRCTL, uintptr(option), a, b, 0, 0, 0)
	return wrapErrno("prctl", errno)
}

func wrapErrno(what string, errno syscall.Errno) error {
	switch errno {
	case 0:
		return nil
	case syscall.ENOTSUP:
		return ErrCgoKeepsCapabilities
	}
	return fmt.Errorf("%s: %w", what, errno)
}
