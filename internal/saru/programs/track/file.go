package track

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strconv"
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

// numberPattern matches what strtol(3) reads with base 0: a hexadecimal, octal or decimal number.
// keepalived reads the file so.
var numberPattern = regexp.MustCompile(`^[\s\v]*([-+]?(?:0[xX][0-9a-fA-F]+|0[0-7]*|[0-9]+))`)

// parseNumber returns the number at the beginning of a text, or 0.
func parseNumber(text []byte) int {
	m := numberPattern.FindSubmatch(config.NormalizeText(text))
	if m == nil {
		return 0
	}
	// A number beyond 16 bits becomes the nearest one within, which outweighs any priority too.
	number, _ := strconv.ParseInt(string(m[1]), 0, 16)
	return int(number)
}

// checkFile fails if a file begins with a number other than 0. As in keepalived, a file that is
// missing or unreadable or holds anything else counts as 0.
func checkFile(ctx context.Context, path string, box sandbox) result {
	text, err := input.ReadStart(path, maxFileBytes)
	if err == nil && len(text) == 0 && task.Pause(ctx, rewriteTime) {
		text, err = input.ReadStart(path, maxFileBytes)
	}
	r := result{passed: true, number: parseNumber(text), obstacle: box.obstacleFor(path)}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		r.detail = path + " does not exist"
	case err != nil:
		r.detail = path + " cannot be read"
		if r.obstacle.cause == "" {
			r.obstacle = obstacle{fmt.Sprintf("cannot read its file: %v", err), "make it a file that root owns or that all may read"}
		}
	case r.number != 0:
		r.passed = false
		r.detail = path + " holds a number other than 0"
		r.remedy = "write 0 into the file when the director may serve again"
	default:
		r.detail = path + " holds 0, or no number"
	}
	return r
}
