package program

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"saru/internal/kernel/spawn"
)

// pipeCloseTimeout is how long Run waits for the end of the output after the program has
// exited. A child of the program may hold the pipe open.
const pipeCloseTimeout = 250 * time.Millisecond

// ErrTimeout says that a program was killed at its timeout.
var ErrTimeout = errors.New("timed out")

// ErrNotStarted accompanies ErrTimeout if the program had not begun to run, as on a stalled disk.
var ErrNotStarted = errors.New("the program had not started")

// A Command is a program to run, with its input and its limits.
type Command struct {
	// Args is the program, followed by its arguments.
	Args []string
	// Env has "NAME=value" pairs. PATH, LANG and TZ are passed on anyway.
	Env []string
	// User is "user" or "user:group", or "" for the daemon's own user.
	User string
	// Stdin is the program's input, or nil for none.
	Stdin []byte
	// Timeout bounds the start and the run. If it is 0, only the context does.
	Timeout time.Duration

	// KeepChildren spares the processes that the program leaves behind when it ends
	// in time, as an init script does. At the timeout it spares those that have a session of
	// their own, which is how a daemon detaches.
	KeepChildren bool

	// SeparateStderr keeps standard error out of Result.Output, for output that is data.
	SeparateStderr bool

	// ThroughShell lets /bin/sh start the program, as is done anyway for a script without
	// "#!". A program that cannot start then gives the exit status 126 or 127 instead of an error.
	ThroughShell bool
}

// A Result describes how a program ended.
type Result struct {
	// ExitStatus is the exit status, or -1 if Run returned an error.
	ExitStatus int
	// Output has the first MaxOutputBytes bytes of standard output and standard error.
	Output []byte
	// Stderr has the first MaxOutputBytes bytes of standard error if SeparateStderr is set.
	Stderr []byte

	// RunQueueWait is how long the program's processes had waited for a processor when they were
	// killed at the timeout. It is 0 for a program that ended in time.
	RunQueueWait time.Duration
}

// Run runs the program to its end. An exit status is not an error. An error says that
// the program was refused (RefusedError), did not start, or was killed: by a signal, at its
// timeout (ErrTimeout), or when ctx ended.
func (c Command) Run(ctx context.Context) (Result, error) {
	if c.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, c.Timeout, fmt.Errorf("%w after %v", ErrTimeout, c.Timeout))
		defer cancel()
	}
	r, err := c.runOnce(ctx)
	if failure, is := errors.AsType[*os.PathError](err); is && failure.Op == "fork/exec" {
		var explained error
		if callOrAbandon(ctx, func() { explained = explainStartError(failure.Path, failure) }) {
			err = explained
		}
	}
	if errors.Is(err, errNeedsShell) {
		c.ThroughShell = true
		return c.runOnce(ctx)
	}
	return r, err
}

func (c Command) runOnce(ctx context.Context) (Result, error) {
	r := Result{ExitStatus: -1}
	var request spawn.Request
	var err error
	if !callOrAbandon(ctx, func() { request, err = c.lookUpRequest() }) || ctx.Err() != nil {
		return r, markNotStarted(context.Cause(ctx))
	}
	if err != nil {
		return r, err
	}
	p, err := c.start(request)
	if err != nil {
		return r, err
	}
	r.ExitStatus, err = p.wait(ctx, c.KeepChildren)
	if p.wasKilledBeforeExec {
		err = markNotStarted(err)
	}
	r.RunQueueWait = p.runQueueWait
	deadline := time.Now().Add(pipeCloseTimeout)
	if p.stdin != nil {
		// This fails if all input has been written.
		_ = p.stdin.SetWriteDeadline(deadline)
	}
	r.Output = p.output.awaitEOF(deadline)
	if p.stderr != nil {
		r.Stderr = p.stderr.awaitEOF(deadline)
	}
	return r, err
}

// lookUpRequest finds the user and the program's file, and so may wait for a disk.
func (c Command) lookUpRequest() (spawn.Request, error) {
	if len(c.Args) == 0 {
		return spawn.Request{}, errors.New("the command is missing")
	}
	user, err := LookupCredential(c.User)
	if err != nil {
		return spawn.Request{}, err
	}
	// The Cmd only searches PATH, and drops repeated variables.
	cmd := exec.Command(c.Args[0], c.Args[1:]...)
	// PATH is searched once, so that the file that is checked is the one that runs.
	c.Args = slices.Concat([]string{cmd.Path}, c.Args[1:])
	if err := c.checkOwnershipAs(user); err != nil {
		return spawn.Request{}, err
	}
	if c.ThroughShell {
		args := slices.Concat(shellPrefix(c.KeepChildren), c.Args)
		cmd = exec.Command(args[0], args[1:]...)
	}
	cmd.Env = c.environment()
	return spawn.Request{Path: cmd.Path, Args: cmd.Args, Env: cmd.Environ(), User: user}, cmd.Err
}

// environment returns the program's variables. If a name repeats, the last value counts.
func (c Command) environment() []string {
	env := []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	for _, name := range []string{"PATH", "LANG", "TZ"} {
		if value := os.Getenv(name); value != "" {
			env = append(env, name+"="+value)
		}
	}
	for _, v := range c.Env {
		// A NUL in text from the network would prevent the start.
		env = append(env, strings.ReplaceAll(v, "\x00", " "))
	}
	return env
}
