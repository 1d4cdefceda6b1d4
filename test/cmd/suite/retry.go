package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"saru/test/need"
)

const (
	// retriedAtMost bounds the tests that are retried: if more fail, something is broken.
	retriedAtMost = 16
	// retries is how often one test is retried. Each retry needs a stall of its own.
	retries = 2
)

var (
	// guestFailed is how the command lab reports a guest's panic or timeout.
	guestFailed = regexp.MustCompile(`lab: guest failed: `)
	// emulatorCrash is the panic of an emulated processor that met a breakpoint
	// after the kernel had removed it (test/lab/guest/pin.go).
	emulatorCrash = regexp.MustCompile(`(?s)lab: guest failed: .*int3: 0000`)
)

// excuse says whether a failure may be the machine's fault, and why or why not.
func (s *suite) excuse(r *result) (why string, ok bool) {
	_, kind := r.job.place.split()
	switch output := strings.Join(r.output, ""); {
	case emulatorCrash.MatchString(output):
		return "the emulator crashed the guest", true
	case guestFailed.MatchString(output):
		return "the guest failed", false
	case kind == need.CountedClock:
		return "its guest's clock counts instructions", false
	case r.realTime == "":
		return "it does not declare that it needs real time", false
	}
	stall := s.stalled(r.began, r.ended)
	if stall == "" {
		return "the machine did not stall", false
	}
	return fmt.Sprintf("it needs real time (%s), and the machine stalled (%s)", r.realTime, stall), true
}

// retry runs the failures that have an excuse again, one at a time.
func (s *suite) retry(ctx context.Context, results []*result) {
	failures := slices.DeleteFunc(slices.Clone(results), func(r *result) bool { return !r.failed() })
	for _, r := range failures {
		if len(failures) > retriedAtMost {
			r.note = "not retried: too many tests failed"
		} else {
			s.retryOne(ctx, r)
		}
	}
}

// retryOne turns r into a pass if a retry passes. r keeps its output, for the summary.
func (s *suite) retryOne(ctx context.Context, r *result) {
	last := r
	for try := 0; try < retries && ctx.Err() == nil; try++ {
		why, ok := s.excuse(last)
		if !ok {
			if try == 0 {
				r.note = "not retried: " + why
			}
			return
		}
		r.note = "retried: " + why
		s.report.progress("retry %v: %s\n", r, why)
		again := s.runJob(ctx, r.job)
		if i := slices.IndexFunc(again, (*result).failed); i >= 0 {
			last = again[i]
			continue
		}
		if i := slices.IndexFunc(again, func(a *result) bool { return a.outcome == pass }); i >= 0 {
			r.outcome, r.counts, r.skips = pass, again[i].counts, again[i].skips
			return
		}
	}
}
