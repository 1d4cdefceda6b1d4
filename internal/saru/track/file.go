package track

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"time"

	"saru/internal/base/input"
	"saru/internal/base/task"
	"saru/internal/config"
)

const (
	// maxFileBytes is how much of a file counts, as in keepalived.
	maxFileBytes = 127
	// rewriteTime is how long 'echo 1 >file' may leave the file empty.
	rewriteTime = 25 * time.Millisecond
)

// nonZeroPattern matches a text from which strtol(3) with base 0 reads a number other than 0:
// decimal, octal or hexadecimal. keepalived reads the file so.
var nonZeroPattern = regexp.MustCompile(`^[\s\v]*[-+]?([1-9]|0+[1-7]|0[xX]0*[1-9a-fA-F])`)

// checkFile fails if a file begins with a number other than 0. As in keepalived, a file that is
// missing or unreadable or holds anything else counts as 0.
func checkFile(ctx context.Context, path string, box sandbox) result {
	text, err := input.ReadStart(path, maxFileBytes)
	if err == nil && len(text) == 0 && task.Pause(ctx, rewriteTime) {
		text, err = input.ReadStart(path, maxFileBytes)
	}
	r := result{passed: true, obstacle: box.obstacleFor(path)}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		r.detail = path + " does not exist"
	case err != nil:
		r.detail = path + " cannot be read"
		if r.obstacle.cause == "" {
			r.obstacle = obstacle{fmt.Sprintf("cannot read its file: %v", err), "make it a file that root owns or that all may read"}
		}
	case nonZeroPattern.Match(config.NormalizeText(text)):
		r.passed = false
		r.detail = path + " holds a number other than 0"
		r.remedy = "write 0 into the file when the director may serve again"
	default:
		r.detail = path + " holds 0, or no number"
	}
	return r
}
