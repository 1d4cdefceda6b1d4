package track

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"saru/internal/daemon/program"
	"saru/internal/saru/settings"
)

// These are the shell's exit statuses for a program that it cannot start.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

// checkCommand runs a tracker's command, which passes with the exit status 0.
func checkCommand(ctx context.Context, t *settings.Tracker, box sandbox) result {
	name := program.NameForLog(t.Subject)
	// Such scripts often restart the server that they check, which must outlive them.
	ran, err := program.Command{
		Args: append([]string{t.Subject}, t.Args...), User: t.User, Env: []string{"SARU_TRACKER=" + t.Name}, KeepChildren: true, ThroughShell: true,
	}.Run(ctx)
	r := result{passed: ran.ExitStatus == 0, detail: fmt.Sprintf("%s exits with status %d", name, ran.ExitStatus), remedy: "run the command by hand to see why"}
	if refusal, isRefused := errors.AsType[*program.RefusedError](err); isRefused {
		return result{
			detail: name + " is " + refusal.Cause(), remedy: program.RefusalRemedy, isInconclusive: true, isRefused: true,
			obstacle: cmp.Or(findHiddenPath(t, box), obstacle{"is " + refusal.Cause(), program.RefusalRemedy}),
		}
	}
	switch {
	case err != nil:
		r.detail = fmt.Sprintf("%s: %v", name, err)
		r.isInconclusive = true
	case ran.ExitStatus == exitNotExecutable || ran.ExitStatus == exitNotFound:
		r.detail += ": a program is missing or not executable"
		r.isInconclusive = true
	}
	// The output is no guide to whether the sandbox is the cause, since most scripts discard it.
	if box.isActive {
		r.remedy = "run the command by hand; if it passes there, saru.service forbids something: " + dropInRemedy
	}
	r.obstacle = findHiddenPath(t, box)
	return r
}

// findHiddenPath returns an obstacle if the command names a file that the sandbox hides.
func findHiddenPath(t *settings.Tracker, box sandbox) (found obstacle) {
	for word := range strings.FieldsSeq(t.Subject + " " + strings.Join(t.Args, " ")) {
		found = cmp.Or(box.obstacleFor(strings.TrimLeft(word, `'"<`)), found)
	}
	return found
}
