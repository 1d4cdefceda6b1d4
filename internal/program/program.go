package program

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// lingering bounds the wait for pipes that a child of an ended program holds open.
const lingering = 250 * time.Millisecond

// ErrTimeout says that a program was killed at its timeout.
var ErrTimeout = errors.New("timed out")

// A Command is a program and its bounds.
type Command struct {
	Args    []string      // the program, then its arguments
	Env     []string      // "NAME=value", besides PATH, LANG and TZ
	User    string        // "user" or "user:group"; "" for the daemon's own
	Stdin   []byte        // nil for none
	Timeout time.Duration // 0: only the context bounds it

	// KeepChildren spares the processes that the program leaves behind when it ends
	// in time, as an init script does.
	KeepChildren bool
}

// A Result is the end of a program.
type Result struct {
	Status int    // the exit status; -1 if Run returned an error
	Output []byte // the first MaxOutput bytes of standard output and error

	// Starved is how long the program's processes had waited for a processor when they were
	// killed at the timeout. It is 0 for a program that ended in time.
	Starved time.Duration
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
	var starved atomic.Int64
	cmd, out, err := c.start(ctx, &starved)
	if err != nil {
		return Result{Status: -1}, err
	}
	awaitExit(cmd.Process.Pid)
	if !c.KeepChildren {
		_ = cmd.Cancel() // fails if nothing is left
	}
	err = cmd.Wait()
	r := Result{Status: cmd.ProcessState.ExitCode(), Output: out.await(lingering)}
	r.Starved = time.Duration(starved.Load())
	switch {
	case r.Status >= 0:
		return r, nil
	case ctx.Err() != nil:
		return r, context.Cause(ctx)
	}
	return r, err
}

func (c Command) start(ctx context.Context, starved *atomic.Int64) (*exec.Cmd, *output, error) {
	if len(c.Args) == 0 {
		return nil, nil, errors.New("the command is missing")
	}
	user, err := Credential(c.User)
	if err != nil {
		return nil, nil, err
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer w.Close()
	out := &output{ended: make(chan struct{})}
	// This outlives Run while a child holds the pipe: SIGPIPE would kill the child.
	go func() {
		defer close(out.ended)
		defer r.Close()
		_, _ = io.Copy(out, r)
	}()
	cmd := exec.CommandContext(ctx, c.Args[0], c.Args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = c.environment(), w, w, lingering
	if c.Stdin != nil {
		cmd.Stdin = bytes.NewReader(c.Stdin)
	}
	// A session leader cannot leave its process group, and has no terminal to wait for.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: user}
	cmd.Cancel = func() error {
		if ctx.Err() != nil {
			starved.CompareAndSwap(0, int64(timeInRunQueue(cmd.Process.Pid)))
		}
		return unix.Kill(-cmd.Process.Pid, unix.SIGKILL)
	}
	return cmd, out, startOrdinary(cmd)
}

// awaitExit waits for a process without reaping it, so that its number, which is also
// its group's, is not reused yet.
func awaitExit(pid int) {
	for {
		if err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil); !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// environment returns the program's variables. The last one of a name counts.
func (c Command) environment() []string {
	env := []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	for _, name := range []string{"PATH", "LANG", "TZ"} {
		if value := os.Getenv(name); value != "" {
			env = append(env, name+"="+value)
		}
	}
	for _, v := range c.Env {
		env = append(env, strings.ReplaceAll(v, "\x00", " ")) // a NUL from the network would prevent the start
	}
	return env
}
