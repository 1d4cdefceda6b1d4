package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"
)

// prepare installs, fetches and builds what the jobs need, and nothing for other jobs. All of
// that ends before the first test begins, so no compiler competes with tests in real time.
func (s *suite) prepare(ctx context.Context, jobs []job) error {
	needsOnlyGo := s.target == targetCheck || isMeasuring(s.target) && !slices.ContainsFunc(jobs, job.needsLab)
	if len(jobs) == 0 || needsOnlyGo {
		return buildTests(ctx, jobs, s.binaryDir())
	}
	s.report.printProgress("installing and building what the tests need, which takes minutes the first time\n")
	var kernels, targets []string
	for _, j := range jobs {
		if j.place.isGuest() {
			kernels = append(kernels, j.place.kernel)
		}
		for _, test := range j.tests {
			targets = append(targets, j.pkg.needs[test].prepared...)
		}
	}

	// Downloads mostly wait, so the compiler works beside them.
	steps, stepsCtx := errgroup.WithContext(ctx)
	steps.Go(func() error {
		if slices.ContainsFunc(jobs, func(j job) bool { return j.place.isGuest() || j.place == native }) {
			if err := s.runMake(stepsCtx, "lab-files", "KERNELS="+strings.Join(sortedSet(kernels), " ")); err != nil {
				return err
			}
		}
		return s.buildRoots(stepsCtx, jobs)
	})
	steps.Go(func() error {
		if err := s.runMake(stepsCtx, "build", "released"); err != nil {
			return err
		}
		return buildTests(stepsCtx, jobs, s.binaryDir())
	})
	if err := steps.Wait(); err != nil {
		return err
	}
	s.makeTargets(ctx, sortedSet(targets))
	return context.Cause(ctx)
}

// makeTargets makes the targets that tests have named with need.Prepared. If one fails, only the
// tests that need it do.
func (s *suite) makeTargets(ctx context.Context, targets []string) {
	for _, target := range targets {
		if err := s.runMake(ctx, target); err != nil {
			s.report.printProgress("%v\n", err)
		} else {
			s.prepared = append(s.prepared, target)
		}
	}
}

// needsLab reports whether a test of the job needs root or prepared files.
func (j job) needsLab() bool {
	return slices.ContainsFunc(j.tests, func(test string) bool {
		n := j.pkg.needs[test]
		return n.root || len(n.prepared) > 0
	})
}

// buildRoots builds the jobs' Debian roots, or finds them in the cache.
func (s *suite) buildRoots(ctx context.Context, jobs []job) error {
	var built [][]string
	for _, j := range jobs {
		if j.place.debian == "" {
			continue
		}
		argv := j.rootArgs()
		if slices.ContainsFunc(built, func(other []string) bool { return slices.Equal(other, argv) }) {
			continue
		}
		built = append(built, argv)
		if err := s.runStep(ctx, argv...); err != nil {
			return err
		}
	}
	return nil
}

func (s *suite) runMake(ctx context.Context, args ...string) error {
	return s.runStep(ctx, append([]string{"make", "--no-print-directory"}, args...)...)
}

// runStep runs a command of the preparation, and shows its output.
func (s *suite) runStep(ctx context.Context, argv ...string) error {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdout = s.stepOutput
	cmd.Stderr = s.stepOutput
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%v: %w", cmd, err)
	}
	return nil
}

// sortedSet sorts a list and removes its duplicates.
func sortedSet(list []string) []string {
	slices.Sort(list)
	return slices.Compact(list)
}
