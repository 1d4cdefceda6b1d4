package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/test/need"
)

func mustLoadPackages(t *testing.T, pattern string) []*testPackage {
	t.Helper()
	packages, err := loadPackages(t.Context(), pattern)
	if err != nil {
		t.Fatal(err)
	}
	return packages
}

// A real test binary fails in each possible way, with and without a stall of the machine.
func TestSummaryAndRetriesMatchEachKindOfFailure(t *testing.T) {
	sample := mustLoadPackages(t, "./testdata/sample")
	if err := buildTests(t.Context(), []job{{jobKey: jobKey{pkg: sample[0]}}}, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		tests, stall string
		ok           bool
		retries      int
		want         string
	}{
		{"Passes|Skips", "", true, 0, "TestSkips: no IPVS\n.*slowest tests.*1 passed, 0 failed, 1 skipped"},
		{"Declared", "late", true, 1, "failed, then passed:.*a lease.*late.*the first run fails.*2 passed, 0 failed"},
		{"Declared", "", false, 0, "did not stall"},
		{"Undeclared", "late", false, 0, "does not declare"},
		{"Virtual", "late", false, 0, "does not declare"},
		{"Broken", "late", false, maxRetries, "0 passed, 1 failed"},
		{"SkipsLater", "late", false, maxRetries, "0 passed, 1 failed"},
		{"VirtualAndReal", "late", false, 0, "divide it"},
		{"GuestInAMethod", "late", false, 0, "no target gives it one"},
		{"FormInAMethod", "late", false, 0, "no target runs it"},
		{"LongCase", "", true, 0, "subtests of make test-long: 1.*1 passed, 0 failed, 0 skipped"},
		{"Panics|Exits|Passes", "late", false, 0, "boom.*exit status 3.*1 passed, 2 failed"},
		{"Leaks", "late", false, 0, "exit status 1"},
		{"Skips", "", false, 0, "\n0 ran"},
	} {
		t.Run(tc.tests, func(t *testing.T) {
			t.Setenv("SAMPLE_STATE", t.TempDir())
			var out strings.Builder
			s := suite{report: reporter{w: &out}, findStall: func(_, _ time.Time) string { return tc.stall }}
			s.selection = selection{target: targetTest, only: *regexp.MustCompile("Test(" + tc.tests + ")$")}
			err := s.report.printSummary(s.runAndRetry(t.Context(), s.plan(sample)), nil)
			if (err == nil) != tc.ok || strings.Count(out.String(), " retry ") != tc.retries || !regexp.MustCompile("(?s)"+tc.want).MatchString(out.String()) {
				t.Errorf("want %+v, got %v:\n%s", tc, err, &out)
			}
		})
	}
}

// A failure is reported while its process still runs, and is retried in a guest
// of the same kind.
func TestGuestFailureIsReportedAtOnceAndRetriedInSameKind(t *testing.T) {
	var reported *result
	p := process{job: job{jobKey{place: place{kernel: "6.12", kind: need.SingleCPU}, pkg: &testPackage{}}, []string{"A", "B"}}, onResult: func(r *result) { reported = r }}
	p.handleEvent(event{Action: "run", Test: "A"})
	p.handleEvent(event{Action: fail, Test: "A"})
	if reported == nil {
		t.Fatal("the failure is not reported")
	}
	cmd := new(suite).command(t.Context(), batch{reported.job})
	if !slices.Contains(cmd.Env, "SARU_LAB_ACCEL=single") || !slices.Contains(cmd.Args, "6.12") || !slices.Contains(cmd.Args, "-test.run=^(A)$") {
		t.Errorf("retried by %v", cmd)
	}
}

// A stall is no reason to retry after a crash of the kernel.
func TestOnlyEmulatorCrashOfGuestIsRetried(t *testing.T) {
	s := suite{findStall: func(_, _ time.Time) string { return "late" }}
	for console, want := range map[string]bool{"Oops: int3: 0000 [#1]": true, "BUG: kernel NULL pointer dereference": false} {
		if why, ok := s.shouldRetry(&result{realTimeReason: "a lease", output: []string{"lab: guest failed: QEMU ended\n", console}}); ok != want {
			t.Errorf("%s: retried: %v, because %s", console, ok, why)
		}
	}
}

// A guest whose clock counts instructions runs in virtual time.
func TestFailureUnderCountedClockIsNotRetried(t *testing.T) {
	s := suite{findStall: func(_, _ time.Time) string { return "late" }}
	for at, want := range map[place]bool{native: true, {kernel: "6.12", kind: need.Cluster}: true, {kernel: "6.12", kind: need.CountedClock}: false} {
		if why, ok := s.shouldRetry(&result{job: job{jobKey: jobKey{place: at}}, realTimeReason: "a lease"}); ok != want {
			t.Errorf("%s: retried: %v, because %s", at, ok, why)
		}
	}
}

func TestOnlyStallsDuringTheTestCount(t *testing.T) {
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	s := stallMonitor{samples: []sample{
		{at(0), at(1), lateLimit, 0, 0},
		{at(1), at(2), lateLimit - 1, stolenLimit - 1, pressureLimit - 1},
		{at(2), at(3), 0, stolenLimit, 0},
		{at(3), at(4), 0, 0, pressureLimit},
	}}
	for i, want := range []string{"a timer was 30 ms late", "", "30 ms of steal time", "tasks waited 150 ms for a processor"} {
		if got := s.describeStalls(at(i), at(i+1)); got != want {
			t.Errorf("second %d: %q, want %q", i, got, want)
		}
	}
}

func TestStealTimeAndPressureAreParsed(t *testing.T) {
	if got := stealTime.parse("cpu  26640 7542 6279 236650 416 0 117 442 0 0\n"); got != 4420*time.Millisecond {
		t.Errorf("steal time %v", got)
	}
	if got := cpuPressure.parse("some avg10=82.74 avg60=36.89 avg300=24.19 total=129488492\nfull avg10=0.00 avg60=0.00 avg300=0.00 total=0\n"); got != 129488492*time.Microsecond {
		t.Errorf("pressure %v", got)
	}
}
