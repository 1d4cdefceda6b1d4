package program

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// pipeCloseTimeout is how long Run waits for the end of the output after the program has
// exited. A child of the program may hold the pipe open.
const pipeCloseTimeout = 250 * time.Millisecond

// ErrTimeout says that a program was killed at its timeout.
var ErrTimeout = errors.New("timed out")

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
	// Timeout bounds the run. If it is 0, only the context does.
	Timeout time.Duration

	// KeepChildren spares the processes that the program leaves behind when it ends
	// in time, as an init script does. At the timeout it spares those that have a session of
	// their own, which is how a daemon detaches.
	KeepChildren bool

	// SeparateStderr keeps standard error out of Result.Output, for output that is data.
	SeparateStderr bool

	// ThroughShell lets /bin/sh start the program, as is done anyway for a script without
	// "#!". Go cannot preempt a thread between vfork and exec, so a program on a slow disk
	// would hold up the garbage collector. The price is that a program that cannot start
	// gives the exit status 126 or 127 instead of an error. A daemon that depends on its
	// real-time class must set it: see realtime.go.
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
// the program did not start, or was killed: by a signal, at its timeout (ErrTimeout), or
// when ctx ended.
func (c Command) Run(ctx context.Context) (Result, error) {
	if c.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, c.Timeout, fmt.Errorf("%w after %v", ErrTimeout, c.Timeout))
		defer cancel()
	}
	if ctx.Err() != nil {
		return Result{ExitStatus: -1}, context.Cause(ctx)
	}
	p, err := c.start()
	if errors.Is(err, errNeedsShell) {
		c.ThroughShell = true
		p, err = c.start()
	}
	if err != nil {
		return Result{ExitStatus: -1}, err
	}
	err = p.wait(ctx, c.KeepChildren)
	deadline := time.Now().Add(pipeCloseTimeout)
	r := Result{ExitStatus: p.ProcessState.ExitCode(), Output: p.output.awaitEOF(deadline), RunQueueWait: p.runQueueWait}
	if p.stderr != nil {
		r.Stderr = p.stderr.awaitEOF(deadline)
	}
	switch {
	case r.ExitStatus >= 0:
		return r, nil
	case ctx.Err() != nil:
		return r, context.Cause(ctx)
	}
	return r, err
}

// A process is a program that has started.
type process struct {
	*exec.Cmd
	// stderr is nil if standard error goes to output.
	output, stderr *outputBuffer
	runQueueWait   time.Duration
}

func (c Command) start() (*process, error) {
	if len(c.Args) == 0 {
		return nil, errors.New("the command is missing")
	}
	user, err := LookupCredential(c.User)
	if err != nil {
		return nil, err
	}
	args, isGated := c.Args, c.ThroughShell && isRealTime() && (user == nil || canScheduleOtherUsers())
	if c.ThroughShell {
		args = slices.Concat(shellPrefix(c.KeepChildren, isGated), args)
	}
	p := &process{Cmd: exec.Command(args[0], args[1:]...)}
	if p.output, err = newOutputBuffer(); err != nil {
		return nil, err
	}
	defer p.output.writeEnd.Close()
	p.Env = c.environment()
	p.Stdout = p.output.writeEnd
	p.Stderr = p.output.writeEnd
	p.WaitDelay = pipeCloseTimeout
	if c.SeparateStderr {
		if p.stderr, err = newOutputBuffer(); err != nil {
			return nil, err
		}
		defer p.stderr.writeEnd.Close()
		p.Stderr = p.stderr.writeEnd
	}
	if c.Stdin != nil {
		p.Stdin = bytes.NewReader(c.Stdin)
	}
	// A session leader cannot leave its process group, and has no terminal to wait for.
	p.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: user}
	if err := startTracked(p.Cmd, isGated); err != nil {
		return nil, explainStartError(p.Path, err)
	}
	return p, nil
}

// wait reaps the process when it has ended. It kills the process when ctx ends first.
func (p *process) wait(ctx context.Context, keepChildren bool) error {
	pid, killed := p.Process.Pid, make(chan struct{})
	cancelKill := context.AfterFunc(ctx, func() {
		defer close(killed)
		p.runQueueWait = timeInRunQueue(pid)
		killSession(pid, !keepChildren)
	})
	awaitExit(pid)
	if !cancelKill() {
		<-killed
	} else if !keepChildren {
		// A search for the rest of the session would read all of /proc at every run.
		// This fails if no process is left.
		_ = unix.Kill(-pid, unix.SIGKILL)
	}
	return waitTracked(p.Cmd)
}

// awaitExit waits for a process without reaping it, so that its ID, which is also its
// session's ID, cannot be reused yet.
func awaitExit(pid int) {
	for {
		if err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil); !errors.Is(err, unix.EINTR) {
			return
		}
	}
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
