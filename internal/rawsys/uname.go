// Package uname names the running kernel, for messages.
package rawsys

import "golang.org/x/sys/unix"

// KernelRelease returns what "uname -r" prints.
func KernelRelease() string {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return "(unknown release)"
	}
	return unix.ByteSliceToString(u.Release[:])
}
