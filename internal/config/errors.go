package config

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"saru/internal/base/limit"
)

// BadInputStatus is the exit status for bad input of any kind: flags, configuration, a key
// file, or a kernel that lacks a requested feature.
const BadInputStatus = 2

type invalidError struct{ error }

func (e *invalidError) Unwrap() error { return e.error }

// Invalidf returns an error for bad input, which the user must correct. Its text is one line
// that names the key or flag, the value, what is wrong and the remedy.
func Invalidf(format string, args ...any) error {
	return &invalidError{fmt.Errorf(format, args...)}
}

type notReadyError struct{ error }

func (e *notReadyError) Unwrap() error { return e.error }

// NotReadyf returns an error for something that the machine lacks and may still get, such as
// an interface or an address at boot. A daemon waits and tries again; a command exits with
// status 1. The text has the same form as that of Invalidf.
func NotReadyf(format string, args ...any) error { return &notReadyError{fmt.Errorf(format, args...)} }

// IsNotReady reports whether err's chain has an error made by NotReadyf.
func IsNotReady(err error) bool {
	var l *notReadyError
	return errors.As(err, &l)
}

// ListenErrorf returns the error for an address that a program could not listen on because of
// cause. The error counts as bad input unless the next start may succeed: any user can hold a
// port above 1023 for a while, an address or interface can go away for a while, and so can
// descriptors and memory.
func ListenErrorf(cause error, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	errno, _ := errors.AsType[syscall.Errno](cause)
	temporary := []syscall.Errno{syscall.EADDRINUSE, syscall.EADDRNOTAVAIL, syscall.ENODEV, syscall.ENETDOWN}
	if slices.Contains(temporary, errno) || limit.IsResourceExhausted(cause) {
		return err
	}
	return Invalidf("%v", err)
}

// ExitStatus returns the exit status of a program that ended with err: 0, 1, or BadInputStatus
// if err's chain has an error made by Invalidf.
func ExitStatus(err error) int {
	var bad *invalidError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &bad):
		return BadInputStatus
	}
	return 1
}
