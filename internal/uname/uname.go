// Package uname names the running kernel, for messages.
package uname

import "golang.org/x/sys/unix"

// Release returns what "uname -r" prints.
func Release() string {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return "(unknown release)"
	}
	return unix.ByteSliceToString(u.Release[:])
}
