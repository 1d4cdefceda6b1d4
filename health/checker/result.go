package checker

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"time"

	"saru/health"
	"saru/internal/base/perlre"
	"saru/internal/base/printable"
)

// An Outcome is what a run found out about the server.
type Outcome uint8

// The outcomes.
const (
	// Inconclusive means that this machine could not run the check, or not all of it. Such a run
	// must not count as a failure.
	Inconclusive Outcome = iota
	Passed
	Failed
)

func (o Outcome) String() string { return [...]string{"inconclusive", "passed", "failed"}[o] }

// A Result describes one run of a check.
type Result struct {
	// Probe is the check that ran, with its target.
	Probe    *health.TargetCheck
	Outcome  Outcome
	Start    time.Time
	Duration time.Duration

	// Cause is one printable line that explains why the run did not pass.
	Cause string
	// Output is an agent's line, or the beginning of a program's output. It is not filtered.
	Output string
	// Status is a program's exit status, or -1 after a signal.
	Status int
	// Answered is true if the target sent something, if only a refusal. For a program it is
	// true if the program passed.
	Answered bool
	// CannotConnect is true if the run has failed because the target's port is closed or out of
	// reach. For a path check that is the port at the virtual address.
	CannotConnect bool
	// ServerIsFull is true if the run has failed because a database has refused the login for
	// lack of a free connection.
	ServerIsFull bool
	// ServerIsUnverified is true if the server is alive, but the check has kept its secret from it
	// because of its certificate or its version of TLS. The run is then Inconclusive.
	// ServerIsVerified is true if the server has passed that test. Both are false for a check that
	// has no secret, or that sets verify.
	ServerIsUnverified, ServerIsVerified bool
	// ProgramIsRefused is true if root has not run the check's program, because another user can
	// replace it. The run is then Inconclusive.
	ProgramIsRefused bool
	// Requested is true if the run answers a call of Scheduler.RunNow, and began after that
	// call.
	Requested bool

	// Shortage names the resource that this machine lacked: "neighbours_ipv4",
	// "neighbours_ipv6", "conntrack", "processor", "descriptors", "ports", "memory" or
	// "processes". It is usually empty. If it is set, the run is Inconclusive, or has passed
	// only because its timeout was extended while this machine was overloaded.
	Shortage string
}

// A localError is a fault of this machine or of its configuration.
type localError struct{ error }

func (e localError) Unwrap() error { return e.error }

// isLocalError reports whether err is no evidence about the server. A missing route is not
// local in this sense, because clients cannot reach the server through this director either.
func isLocalError(err error) bool {
	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.ENOSPC,
		syscall.EAGAIN, syscall.EADDRINUSE, syscall.EADDRNOTAVAIL, syscall.EAFNOSUPPORT:
		return true
	}
	_, is := errors.AsType[localError](err)
	return is || errors.Is(err, perlre.ErrBusy)
}

func isTimeout(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)
}

// describeError returns the core of err, without the layers that libraries put around it.
func describeError(err error) string {
	if local, is := errors.AsType[localError](err); is {
		return local.Error()
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "the server closed the connection"
	}
	if bad, is := errors.AsType[*tls.CertificateVerificationError](err); is {
		err = bad.Err
	}
	if errno, is := errors.AsType[syscall.Errno](err); is {
		err = errno
	}
	return err.Error()
}

const maxFailureCauseBytes = 200 // bytes

// sanitizeCause makes text from a server fit for a log line. Servers do echo passwords,
// as in "unknown command PASS secret", so nothing may quote or cut the text earlier.
func sanitizeCause(text string, secrets []string) string {
	for _, secret := range secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "***")
		}
	}
	text = text[:min(len(text), 2*maxFailureCauseBytes)]
	text = strings.Trim(printable.Line(text, ' '), " :")
	if len(text) > maxFailureCauseBytes {
		text = strings.ToValidUTF8(text[:maxFailureCauseBytes-len("...")], "") + "..."
	}
	return text
}
