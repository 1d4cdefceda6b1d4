package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// failureTailLines is how many lines of a failure's output the summary repeats.
	failureTailLines = 30
	// maxSlowestListed is how many of the slowest packages and tests the summary names.
	maxSlowestListed = 15
)

// A reporter prints progress while tests run, and the summary.
type reporter struct {
	verbose bool
	began   time.Time

	mu sync.Mutex
	w  io.Writer
	// wall and cpu are the times spent, by place and package.
	wall, cpu map[string]time.Duration
}

// printProgress prints the time since the start, and a message.
func (r *reporter) printProgress(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	seconds := int(time.Since(r.began).Seconds())
	fmt.Fprintf(r.w, "%02d:%02d %s", seconds/60, seconds%60, fmt.Sprintf(format, args...))
}

// testEnded reports the end of a test.
func (r *reporter) testEnded(t *result) {
	if t.failed() || r.verbose {
		r.printProgress("%s  %v\n%s", strings.ToUpper(t.outcome), t, strings.Join(t.output, ""))
	}
}

// processEnded reports the end of a process.
func (r *reporter) processEnded(p *process, wall, cpu time.Duration) {
	word := "ok"
	if slices.ContainsFunc(p.results, (*result).failed) {
		word = "FAIL"
	}
	r.printProgress("%-5s %v: %d tests, %.0f s, CPU %.0f s\n", word, p.job, len(p.results), wall.Seconds(), cpu.Seconds())
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.wall == nil {
		r.wall, r.cpu = map[string]time.Duration{}, map[string]time.Duration{}
	}
	r.wall[p.job.String()] += wall
	r.cpu[p.job.String()] += cpu
}

// printSummary prints the summary, and returns an error unless the run is a success.
func (r *reporter) printSummary(results []*result) error {
	var skips, retried, failures []string
	counts := map[string]int{}
	for _, t := range results {
		for outcome, n := range t.counts {
			counts[outcome] += n
		}
		for _, line := range t.skips {
			skips = append(skips, fmt.Sprintf("  %v %s\n", t.job, line))
		}
		text := fmt.Sprintf("%v (%s)\n%s", t, t.retryNote, strings.Join(t.output[max(0, len(t.output)-failureTailLines):], ""))
		if t.failed() {
			failures = append(failures, text)
		} else if t.retryNote != "" {
			retried = append(retried, text)
		}
	}
	slices.Sort(skips)
	r.printList("skipped", skips)
	r.printTimes(results)
	r.printList("failed, then passed", retried)
	r.printList("failed", failures)
	ran := counts[pass] + counts[fail]
	fmt.Fprintf(r.w, "\n%d ran\n%d passed, %d failed, %d skipped\n", ran, counts[pass], counts[fail], counts[skip])
	switch {
	case len(failures) > 0:
		return fmt.Errorf("tests failed; to run one again, give make ONLY='%v'", results[slices.IndexFunc(results, (*result).failed)])
	case ran == 0:
		return errors.New("no test ran")
	}
	return nil
}

// printTimes prints the slowest packages and tests, and the total times.
func (r *reporter) printTimes(results []*result) {
	var packages, tests []string
	for _, name := range slowestNames(r.wall) {
		packages = append(packages, fmt.Sprintf("%6.0f s, CPU %4.0f s  %s\n", r.wall[name].Seconds(), r.cpu[name].Seconds(), name))
	}
	took := map[string]time.Duration{}
	for _, t := range results {
		took[t.String()] = t.ended.Sub(t.began)
	}
	for _, name := range slowestNames(took) {
		tests = append(tests, fmt.Sprintf("%6.0f s  %s\n", took[name].Seconds(), name))
	}
	r.printList("slowest packages", packages)
	r.printList("slowest tests", tests)
	var cpu time.Duration
	for _, d := range r.cpu {
		cpu += d
	}
	fmt.Fprintf(r.w, "\n%v in all; the tests used %v of CPU\n", time.Since(r.began).Round(time.Second), cpu.Round(time.Second))
}

func slowestNames(times map[string]time.Duration) []string {
	names := slices.SortedFunc(maps.Keys(times), func(a, b string) int { return cmp.Compare(times[b], times[a]) })
	return names[:min(len(names), maxSlowestListed)]
}

func (r *reporter) printList(title string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(r.w, "\n%s:\n%s", title, strings.Join(lines, ""))
	}
}
