package main

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"saru/test/need"
)

// An event is one line of cmd/test2json.
type event struct{ Action, Test, Output, Key, Value string }

// The actions that end a test.
const (
	pass = "pass"
	fail = "fail"
	skip = "skip"
)

// A result is the outcome of a top-level test, or the failure of a process
// outside its tests.
type result struct {
	job          job    // that repeats it
	test         string // empty for a process
	outcome      string // pass, fail or skip; empty while the test runs
	began, ended time.Time
	output       []string
	counts       map[string]int // the test and its subtests, by outcome
	skips        []string       // name and reason of each that skipped
	realTime     string         // why the test needs it, if it declared so
	wantsGuest   bool           // it, or a subtest, declared a guest while it ran
	note         string         // why a failure was retried, or was not
}

func (r *result) String() string { return strings.TrimSpace(r.job.String() + " " + r.test) }

func (r *result) failed() bool { return r.outcome == fail }

// checkDeclarations compares what a test declared while it ran with what the plan
// took from its source, and describes a mistake, if there is one.
func (r *result) checkDeclarations() string {
	switch planned := r.job.pkg.needs[r.test]; {
	case r.wantsGuest && planned.kind == "":
		return "this test needs a guest, but no target gives it one: declare that in the test or in a function that it calls, not in a method"
	case planned.virtualTime && r.realTime != "":
		return "this test calls synctest.Test, but needs real time: divide it into two tests"
	}
	return ""
}

// A process collects the results of one run of a test binary.
type process struct {
	job     job
	ended   func(*result) // called as soon as a result is known
	results []*result
	output  []string // outside the tests
}

func (p *process) read(events io.Reader) error {
	for dec := json.NewDecoder(events); dec.More(); {
		var e event
		if err := dec.Decode(&e); err != nil {
			return fmt.Errorf("test2json: %w", err)
		}
		p.add(e)
	}
	return nil
}

func (p *process) add(e event) {
	test, _, subtest := strings.Cut(e.Test, "/")
	r := p.find(test)
	switch {
	case e.Action == "run" && !subtest:
		p.begin(test, []string{test})
	case r == nil || r.outcome != "":
		p.output = append(p.output, e.Output)
	case e.Action == "output" && !strings.HasPrefix(e.Output, "=== ATTR"):
		r.output = append(r.output, e.Output)
	case e.Action == "attr" && e.Key == need.RealTimeAttr:
		r.realTime = e.Value
	case e.Action == "attr" && e.Key == need.GuestAttr:
		r.wantsGuest = true
	case e.Action == pass, e.Action == fail, e.Action == skip:
		if e.Action == skip {
			r.skips = append(r.skips, e.Test+": "+skipReason(r.output))
		}
		if subtest {
			r.counts[e.Action]++
		} else {
			p.end(r, e.Action)
		}
	}
}

func (p *process) find(test string) *result {
	for _, r := range slices.Backward(p.results) {
		if r.test == test {
			return r
		}
	}
	return nil
}

func (p *process) begin(test string, repeat []string) *result {
	r := &result{job: job{place: p.job.place, pkg: p.job.pkg, tests: repeat}, test: test, began: time.Now(), counts: map[string]int{}}
	p.results = append(p.results, r)
	return r
}

func (p *process) end(r *result, outcome string) {
	if mistake := r.checkDeclarations(); mistake != "" {
		outcome, r.realTime = fail, ""
		r.output = append(r.output, mistake+"\n")
	}
	r.outcome, r.ended = outcome, time.Now()
	r.counts[outcome]++
	p.ended(r)
}

// exited settles the results after the process's end. It returns the tests that
// did not start because another test ended the process.
func (p *process) exited(err error) (left []string) {
	p.output = append(p.output, fmt.Sprintf("the process ended: %v\n", err))
	for _, r := range p.results {
		if r.outcome == "" {
			r.output = append(r.output, p.output...)
			p.end(r, fail)
		}
	}
	left = slices.DeleteFunc(slices.Clone(p.job.tests), func(test string) bool { return p.find(test) != nil })
	if slices.ContainsFunc(p.results, (*result).failed) || err == nil && len(left) == 0 {
		return left
	}
	r := p.begin("", p.job.tests)
	r.output = append(p.output, fmt.Sprintf("%d tests did not start\n", len(left)))
	p.end(r, fail)
	return nil
}

// skipReason returns what a test said when it skipped: testing prints
// "    file_test.go:12: why" before "--- SKIP".
func skipReason(output []string) string {
	for _, line := range slices.Backward(output) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "--- ") || strings.HasPrefix(line, "=== ") {
			continue
		}
		if _, after, ok := strings.Cut(line, ".go:"); ok {
			if _, why, ok := strings.Cut(after, ": "); ok {
				return why
			}
		}
		return line
	}
	return "no reason given"
}
