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
// last entry counts. So the records of several machines can be joined with cat.
type record struct {
	path string
	// checkTree returns an error if the tree is no longer the record's. Tests read scripts, pages
	// and programs of the tree while they run.
	checkTree func() error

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

// openRecord reads a tree's record in dir, which need not exist. nameTree returns the tree's present name.
func openRecord(dir string, nameTree func() (string, error)) (*record, error) {
	name, err := nameTree()
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, name+".json")
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	r := &record{path: path, latest: map[string]entry{}}
	r.checkTree = func() error {
		present, err := nameTree()
		if err == nil && present != name {
			return errors.New("the source has changed since the start")
		}
		return err
	}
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
func (r *record) forget(jobs []job) error {
	var results []*result
	for _, j := range jobs {
		results = append(results, &result{job: j})
	}
	return r.add(results...)
}

// dropPassed returns the jobs without the tests that have passed. A test with a skipped case
// stays, since the machine may have got what it lacked. A guest's kernel never changes, though.
func (r *record) dropPassed(jobs []job) (left []job) {
	for _, j := range jobs {
		j.tests = slices.DeleteFunc(slices.Clone(j.tests), func(test string) bool {
			e := r.lookUp(j.nameRun(test))
			return e.Outcome == pass && (len(e.Skips) == 0 || j.place.isGuest())
		})
		if len(j.tests) > 0 {
			left = append(left, j)
		}
	}
	return left
}

// add writes results. The failure of a process, such as a leak that it finds at its end, takes back
// the passes of all its tests. After the first error, which it returns, results stay in memory.
func (r *record) add(results ...*result) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var entries []entry
	for _, result := range results {
		for _, test := range result.job.tests {
			e := entry{Run: result.job.nameRun(test), Outcome: result.outcome, Seconds: result.took.Round(time.Millisecond).Seconds(), Skips: result.skips}
			if result.outcome == pass {
				e.Retry = result.retryNote
			}
			r.latest[e.Run] = e
			entries = append(entries, e)
		}
	}
	if r.err != nil {
		return nil
	}
	err := r.checkTree()
	if err == nil {
		err = appendEntries(r.path, entries...)
	}
	if err != nil {
		r.err = fmt.Errorf("no further results are recorded: %w", err)
	}
	return r.err
}

func appendEntries(path string, entries ...entry) error {
	// The first newline ends half a line that may be there.
	text := bytes.NewBufferString("\n")
	for _, e := range entries {
		if err := json.NewEncoder(text).Encode(e); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = text.WriteTo(file)
	return errors.Join(err, file.Close())
}
