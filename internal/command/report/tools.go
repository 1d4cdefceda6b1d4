package report

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	// maxOutputSize bounds what is read from a program, in bytes. A full routing table is larger.
	maxOutputSize = 1 << 20
	// killDelay is how long a killed program's pipes are waited for.
	killDelay = time.Second
)

var errTooLarge = errors.New("the output is too large, and was cut")

// A limitedOutput keeps the first maxOutputSize bytes, and then ends the program.
type limitedOutput struct {
	text []byte
	stop context.CancelCauseFunc
}

func (o *limitedOutput) Write(b []byte) (int, error) {
	room := maxOutputSize - len(o.text)
	o.text = append(o.text, b[:min(len(b), room)]...)
	if len(b) > room {
		o.stop(errTooLarge)
	}
	return len(b), nil
}

// runTool returns a program's output, even if it fails. The error has what it said about that.
func (o Options) runTool(ctx context.Context, args ...string) (string, error) {
	return o.runToolWith(ctx, false, args)
}

// runToolWith is runTool, but with mergesErrors the output includes standard error.
func (o Options) runToolWith(ctx context.Context, mergesErrors bool, args []string) (string, error) {
	path := o.findTool(args[0])
	if path == "" {
		return "", fmt.Errorf("%s is not installed", args[0])
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	stdout, stderr := &limitedOutput{stop: stop}, &limitedOutput{stop: stop}
	cmd := exec.CommandContext(ctx, path, args[1:]...)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	if mergesErrors {
		cmd.Stderr = stdout
	}
	// The filter knows English words only.
	cmd.Env = append(cmd.Environ(), "LC_ALL=C")
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, killDelay
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	err := cmd.Run()
	switch text, cause := string(stdout.text), context.Cause(ctx); {
	case errors.Is(cause, errTooLarge):
		return keepWholeLines(text), cause
	case err != nil && cause != nil:
		return keepWholeLines(text), errNoAnswer
	case err != nil && len(stderr.text) > 0:
		return text, fmt.Errorf("%s: %w: %s", args[0], err, strings.TrimSpace(string(stderr.text)))
	case err != nil:
		return text, fmt.Errorf("%s: %w", args[0], err)
	default:
		return text, nil
	}
}

func (o Options) findTool(name string) string {
	for _, dir := range o.ToolDirs {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil && filepath.IsAbs(dir) {
			return path
		}
	}
	return ""
}

// trustedTool returns a part with the output of a program that prints no secret.
func (o Options) trustedTool(args ...string) part {
	return part{strings.Join(args, " "), func(ctx context.Context) (content, error) {
		text, err := o.runTool(ctx, args...)
		return trustedText(text), err
	}}
}
