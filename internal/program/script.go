package program

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"syscall"
)

// shell starts the program in its arguments, and expands nothing.
var shell = []string{"/bin/sh", "-c", `exec "$@"`, "sh"}

// daemonShell is like shell, and ignores SIGPIPE as systemd does for services. A daemon that
// the program starts inherits the pipe for its output, and may outlast the pipe's reader.
var daemonShell = []string{"/bin/sh", "-c", `trap '' PIPE; exec "$@"`, "sh"}

// errNeedsShell says that a program is a script without "#!". execvp(3) gives such a file
// to the shell, and so does Perl, by which ldirectord and mon start their programs.
var errNeedsShell = errors.New("the script has no #! line")

// explainStart looks at a file that the kernel refused to run, and returns a better error.
func explainStart(path string, err error) error {
	if !errors.Is(err, syscall.ENOEXEC) && !errors.Is(err, syscall.ENOENT) {
		return err
	}
	line, readable := readFirstLine(path)
	switch hasInterpreter := bytes.HasPrefix(line, []byte("#!")); {
	case !readable, bytes.IndexByte(line, 0) >= 0: // such as a binary for another processor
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
	n, _ := file.Read(line) // an empty file is a script too
	line, _, _ = bytes.Cut(line[:n], []byte("\n"))
	return line, true
}
