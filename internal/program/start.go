package program

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// shellPrefix makes /bin/sh start the program in the following arguments, without any
// expansion.
var shellPrefix = []string{"/bin/sh", "-c", `exec "$@"`, "sh"}

// daemonShellPrefix is like shellPrefix, and also ignores SIGPIPE as systemd does for
// services. A daemon that the program starts inherits the pipe for its output, and may outlast
// the pipe's reader.
var daemonShellPrefix = []string{"/bin/sh", "-c", `trap '' PIPE; exec "$@"`, "sh"}

// errNeedsShell says that a program is a script without "#!". execvp(3) gives such a file
// to the shell, and so does Perl, by which ldirectord and mon start their programs.
var errNeedsShell = errors.New("the script has no #! line")

// explainStartError looks at a file that the kernel refused to run, and returns a better error.
func explainStartError(path string, err error) error {
	if !errors.Is(err, syscall.ENOEXEC) && !errors.Is(err, syscall.ENOENT) {
		return err
	}
	line, readable := readFirstLine(path)
	switch hasInterpreter := bytes.HasPrefix(line, []byte("#!")); {
	// A NUL means a binary, such as one for another processor.
	case !readable, bytes.IndexByte(line, 0) >= 0:
	case bytes.HasPrefix(line, []byte("\ufeff")):
		return fmt.Errorf("%s begins with a byte order mark; save it without one", path)
	case bytes.HasSuffix(line, []byte("\r")):
		return fmt.Errorf("%s has CR LF line ends; save it with LF", path)
	case hasInterpreter:
		return fmt.Errorf("%w; check the interpreter in its first line", err)
	case errors.Is(err, syscall.ENOEXEC):
		return errNeedsShell
	}
	return err
}

// readFirstLine returns the first line of a file, as far as the kernel reads it.
func readFirstLine(path string) (line []byte, readable bool) {
	file, err := os.Open(path)
	if err != nil {
		return nil, false
	}
	defer file.Close()
	line = make([]byte, 256)
	// An empty file is a script too.
	n, _ := file.Read(line)
	line, _, _ = bytes.Cut(line[:n], []byte("\n"))
	return line, true
}

// startWithoutRealTime starts cmd outside the daemon's real-time class, where a busy loop
// would starve the machine. SCHED_FLAG_RESET_ON_FORK is set only for this fork, because new
// threads must inherit the class.
func startWithoutRealTime(cmd *exec.Cmd) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	was, err := unix.SchedGetAttr(0, 0)
	if err != nil || was.Policy != unix.SCHED_RR && was.Policy != unix.SCHED_FIFO {
		return cmd.Start()
	}
	reset := *was
	reset.Flags |= unix.SCHED_FLAG_RESET_ON_FORK
	if err := unix.SchedSetAttr(0, &reset, 0); err != nil {
		return fmt.Errorf("cannot keep the program out of the real-time class: %w", err)
	}
	// Without CAP_SYS_NICE this fails, and the flag stays set.
	defer func() { _ = unix.SchedSetAttr(0, was, 0) }()
	return cmd.Start()
}
