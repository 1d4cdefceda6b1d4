package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// A record is the file with the results of one tree. It has an entry on each line, and a run's
// last entry counts. So several shards can write to it at once, and the records of several
// machines can be joined with cat. A nil record keeps nothing.
type record struct {
	path string

	mu     sync.Mutex
	latest map[string]entry
	// err is the first failure to write.
	err error
}

// An entry is the result of a run.
type entry struct {
	// Run is "place package TestName".
	Run     string  `json:"run"`
	Outcome string  `json:"outcome"`
	Seconds float64 `json:"seconds"`
	// Skips has the name and the reason of the test or of each subtest that skipped.
	Skips []string `json:"skips,omitempty"`
	// Retry says why a test that had failed was run again.
	Retry string `json:"retry,omitempty"`
}

// openRecord reads a record, which need not exist.
func openRecord(path string) (*record, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	r := &record{path: path, latest: map[string]entry{}}
	for line := range bytes.Lines(text) {
		// A power cut can leave half a line, and that run is then repeated.
		var e entry
		if json.Unmarshal(line, &e) == nil {
			r.latest[e.Run] = e
		}
	}
	return r, nil
}

// lookUp returns the last entry of a run. Its outcome is empty if there is none.
func (r *record) lookUp(run string) entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.latest[run]
}

// forget makes the jobs' runs count as not run, also if the suite is interrupted and resumed.
func (r *record) forget(jobs []job) {
	for _, j := range jobs {
		r.add(&result{job: j})
	}
}

// dropPassed returns the jobs without the tests that have passed.
func (r *record) dropPassed(jobs []job) (left []job) {
	for _, j := range jobs {
		j.tests = slices.DeleteFunc(slices.Clone(j.tests), func(test string) bool { return r.lookUp(j.nameRun(test)).Outcome == pass })
		if len(j.tests) > 0 {
			left = append(left, j)
		}
	}
	return left
}

// add writes a result. The failure of a process, such as a leak that it finds at its end,
// takes back the passes of all its tests.
func (r *record) add(result *result) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, test := range result.job.tests {
		e := entry{Run: result.job.nameRun(test), Outcome: result.outcome, Seconds: result.took.Round(time.Millisecond).Seconds(), Skips: result.skips}
		if result.outcome == pass {
			e.Retry = result.retryNote
		}
		r.latest[e.Run] = e
		if err := appendEntry(r.path, e); err != nil && r.err == nil {
			r.err = fmt.Errorf("the record is incomplete: %w", err)
		}
	}
}

func appendEntry(path string, e entry) error {
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	// The first newline ends half a line that may be there.
	_, err = fmt.Fprintf(file, "\n%s\n", line)
	return errors.Join(err, file.Close())
}
