package ssh

import (
	"fmt"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/internal/daemon/older"
)

// These are the exit statuses of a shell that finds no such program, and of ssh's own failures.
const (
	statusNotFound    = 127
	statusUnreachable = 255
)

// An Error is the failure of ssh, or of the command on the node.
type Error struct {
	// Status is the exit status, or -1 after a signal.
	Status int
	// Stderr is printable text.
	Stderr string
}

// IsUnreachable reports whether ssh itself failed. If the connection broke, the command may have run.
func (e *Error) IsUnreachable() bool { return e.Status == statusUnreachable }

// IsTooOld reports whether the node's saru does not know the command or one of its flags.
func (e *Error) IsTooOld() bool {
	return e.Status == config.BadInputStatus && older.SaysUnknownCommand(e.Stderr)
}

// Error returns one line, without the host.
func (e *Error) Error() string {
	var lines []string
	for line := range strings.Lines(e.Stderr) {
		// A changed host key comes in a frame of at signs.
		line = strings.TrimPrefix(strings.Trim(line, "@ \t\n"), "saru: ")
		if line != "" && !strings.HasPrefix(line, "Warning: Permanently added") {
			lines = append(lines, line)
		}
	}
	text := printable.Shorten(strings.Join(lines, "; "))
	switch {
	case e.IsTooOld():
		return "its saru is too old for this command; upgrade it"
	case e.Status == statusNotFound && text == "":
		return "saru is not installed there, or not in PATH, /usr/sbin or /usr/local/sbin"
	case text == "":
		text = fmt.Sprintf("exit status %d", e.Status)
	}
	if e.IsUnreachable() {
		return "not reached: " + text
	}
	return text
}
