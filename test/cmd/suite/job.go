package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"saru/test/need"
)

// runJob runs a job's tests. If a test ends the process, the others get a new one.
func (s *suite) runJob(ctx context.Context, j job) (all []*result) {
	for len(j.tests) > 0 && ctx.Err() == nil {
		began := time.Now()
		p := process{job: j, onResult: s.report.testEnded}
		cpu, err := s.execute(ctx, &p)
		j.tests = p.handleExit(err)
		s.report.processEnded(&p, time.Since(began), cpu)
		all = append(all, p.results...)
	}
	return all
}

// execute runs a process to its end, and returns the processor time that it used.
func (s *suite) execute(ctx context.Context, p *process) (cpu time.Duration, err error) {
	cmd, err := s.command(ctx, p.job)
	if err != nil {
		return 0, err
	}
	convert := exec.Command("go", "tool", "test2json")
	text, inErr := convert.StdinPipe()
	events, outErr := convert.StdoutPipe()
	if err := errors.Join(inErr, outErr, convert.Start()); err != nil {
		return 0, fmt.Errorf("test2json: %w", err)
	}
	// Hide the *os.File from exec. Otherwise the test would inherit the pipe, and a daemon
	// that outlives its test would keep it open.
	cmd.Stdout = struct{ io.Writer }{text}
	cmd.Stderr = cmd.Stdout
	exit := make(chan error)
	go func() { exit <- errors.Join(cmd.Run(), text.Close()) }()
	err = errors.Join(p.readEvents(events), <-exit, convert.Wait())
	if st := cmd.ProcessState; st != nil {
		cpu = st.UserTime() + st.SystemTime()
	}
	return cpu, err
}

// command returns the command that runs a job in its place.
func (s *suite) command(ctx context.Context, j job) (*exec.Cmd, error) {
	argv := []string{
		j.pkg.binary, "-test.v=test2json", "-test.paniconexit0", "-test.timeout=" + s.timeout.String(),
		fmt.Sprint("-test.short=", s.short), "-test.run=^(" + strings.Join(j.tests, "|") + ")$",
	}
	kernel, kind := j.place.kernelAndKind()
	if j.place.isGuest() {
		bin, binErr := filepath.Abs(s.binDir)
		out, outErr := filepath.Abs(s.outDir)
		if err := errors.Join(binErr, outErr); err != nil {
			return nil, err
		}
		lab := []string{
			filepath.Join(bin, "lab"), "run", "--kernel", kernel, "--timeout", s.timeout.String(),
			"--out", filepath.Join(out, "lab-"+kernel), "--env", "SYNCD_TEST_BINARY=" + filepath.Join(bin, "syncd"),
			"--env", "SARU_TEST_BACKEND=" + os.Getenv("SARU_TEST_BACKEND"),
			"--env", "SARU_TEST_SOURCE=" + os.Getenv("SARU_TEST_SOURCE"),
		}
		if kind == need.CountedClock {
			lab = append(lab, "--smp", "1")
		}
		argv = slices.Concat(lab, []string{"--"}, argv)
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = j.pkg.Dir
	if kind != "" {
		cmd.Env = append(cmd.Environ(), "SARU_LAB_ACCEL="+string(kind))
	}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = time.Minute
	return cmd, nil
}
