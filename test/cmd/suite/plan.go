package main

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// A place is where tests run: "native", "6.1", "6.1/icount".
type place string

func (p place) guest() bool { return p != "native" }

func (p place) split() (kernel, accel string) {
	kernel, accel, _ = strings.Cut(string(p), "/")
	return kernel, accel
}

// A step is one argument of the command.
type step struct {
	place     place
	patterns  []string
	run, skip *regexp.Regexp // nil if not given
	parts     int
	alone     bool

	packages []*testPackage // that the patterns match; set by build
}

func parseStep(text string) (step, error) {
	s := step{parts: 1}
	for i, word := range strings.Fields(text) {
		var err error
		switch key, value, option := strings.Cut(word, "="); {
		case i == 0:
			s.place = place(word)
		case !option:
			s.patterns = append(s.patterns, word)
		case key == "run":
			s.run, err = regexp.Compile(value)
		case key == "skip":
			s.skip, err = regexp.Compile(value)
		case key == "parts":
			if s.parts, err = strconv.Atoi(value); err != nil || s.parts < 1 {
				err = errors.New("give a number from 1")
			}
		case key == "alone":
			s.alone, err = strconv.ParseBool(value)
		default:
			err = errors.New("unknown option, give run, skip, parts or alone")
		}
		if err != nil {
			return s, fmt.Errorf("step %q: %s: %w", text, word, err)
		}
	}
	if len(s.patterns) == 0 {
		return s, fmt.Errorf("step %q: give a place and packages", text)
	}
	return s, nil
}

func (s step) selects(p *testPackage, test string) bool {
	if s.place.guest() && p.virtual[test] {
		return false
	}
	return (s.run == nil || s.run.MatchString(test)) && (s.skip == nil || !s.skip.MatchString(test))
}

// A job is some tests of one package, for one process.
type job struct {
	place place
	pkg   *testPackage
	tests []string
	alone bool // it needs all processors
}

func (j job) String() string { return string(j.place) + " " + j.pkg.ImportPath }

// plan gives each test to the first step that selects it, once for each kernel.
func plan(steps []step, only *regexp.Regexp) (jobs []job) {
	type run struct{ kernel, pkg, test string }
	taken := map[run]bool{}
	for _, s := range steps {
		kernel, _ := s.place.split()
		for _, p := range s.packages {
			whole := job{place: s.place, pkg: p, alone: s.alone}
			for _, test := range p.tests {
				if r := (run{kernel, p.ImportPath, test}); !taken[r] && s.selects(p, test) {
					taken[r] = true
					if only.MatchString(whole.String() + " " + test) {
						whole.tests = append(whole.tests, test)
					}
				}
			}
			jobs = append(jobs, whole.divide(s.parts)...)
		}
	}
	return jobs
}

// divide deals the tests out to at most n jobs. Neighbours in a file tend to take
// equally long, so they go to different jobs.
func (j job) divide(n int) []job {
	parts := make([]job, min(n, len(j.tests)))
	for i, test := range j.tests {
		parts[i%n] = job{j.place, j.pkg, append(parts[i%n].tests, test), j.alone}
	}
	return parts
}
