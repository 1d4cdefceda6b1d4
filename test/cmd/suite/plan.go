package main

import (
	"cmp"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"

	"saru/test/need"
)

// A place is where tests run: "native", or a kernel and a kind of guest, "6.1/icount".
type place string

const native place = "native"

func (p place) isGuest() bool { return p != native }

func (p place) kernelAndKind() (kernel string, kind need.Kind) {
	kernel, rest, _ := strings.Cut(string(p), "/")
	return kernel, need.Kind(rest)
}

// The make targets that choose their tests by what these need. Any other target
// runs the tests that name it.
const (
	targetCheck   = "check"
	targetTest    = "test"
	targetKernels = "test-kernels"
)

// A selection determines which tests run, and on which kernels.
type selection struct {
	target string
	// kernels get all tests.
	kernels []string
	// coreKernels get only the tests that declare need.EveryKernel.
	coreKernels []string
	only        regexp.Regexp
}

// places returns where the target runs a test.
func (s *selection) places(n needs) (places []place) {
	var natively bool
	var kind need.Kind
	switch added, named := n.targets[s.target]; {
	case named && n.onlyGuest:
		kind = cmp.Or(added, n.kind)
	case named:
		natively, kind = true, added
	case n.onlyTargets:
	case s.target == targetCheck:
		natively = !n.root && !n.long
	case s.target == targetTest && !n.long && n.onlyGuest:
		kind = n.kind
	case s.target == targetTest:
		natively = !n.long
	case s.target == targetKernels:
		natively, kind = n.long && n.kind == "", n.kind
	}
	if natively {
		places = append(places, native)
	}
	if kind == "" {
		return places
	}
	kernels := s.kernels
	if n.everyKernel {
		kernels = slices.Concat(kernels, s.coreKernels)
	}
	for _, kernel := range kernels {
		if p := place(kernel + "/" + string(kind)); !slices.Contains(places, p) {
			places = append(places, p)
		}
	}
	return places
}

// A job is some tests of one package, for one process.
type job struct {
	place place
	pkg   *testPackage
	tests []string
	// allCPUs is set if nothing may run beside the job.
	allCPUs bool
}

func (j job) String() string { return string(j.place) + " " + j.pkg.ImportPath }

// plan returns the jobs, with those first that probably take longest.
func (s *selection) plan(packages []*testPackage) (jobs []job) {
	for _, p := range packages {
		for _, j := range s.groupTests(p) {
			jobs = append(jobs, j.split()...)
		}
	}
	slices.SortStableFunc(jobs, func(a, b job) int { return cmp.Compare(b.estimatedCost(), a.estimatedCost()) })
	return jobs
}

// groupTests puts the selected tests of a package into one job for each place.
func (s *selection) groupTests(p *testPackage) (jobs []job) {
	for _, test := range p.tests {
		for _, at := range s.places(p.needs[test]) {
			_, kind := at.kernelAndKind()
			j := job{place: at, pkg: p, allCPUs: p.needs[test].allCPUs && at.isGuest() && kind != need.CountedClock}
			if !s.only.MatchString(j.String() + " " + test) {
				continue
			}
			i := slices.IndexFunc(jobs, func(other job) bool { return other.place == at && other.allCPUs == j.allCPUs })
			if i < 0 || kind == need.Dedicated {
				i, jobs = len(jobs), append(jobs, j)
			}
			jobs[i].tests = append(jobs[i].tests, test)
		}
	}
	return jobs
}

// waitingTestsPerProcess bounds the tests in real time that one native process
// runs. They mostly wait, so more processes finish sooner.
const waitingTestsPerProcess = 64

// longTestsPerGuest bounds the long tests of one guest whose clock counts instructions.
// Such a guest uses one processor, and a package's tests could take it over an hour.
const longTestsPerGuest = 6

// split distributes the tests of a long job over several jobs. Neighbours in a file tend to
// take equally long, so they go to different jobs.
func (j job) split() []job {
	n := 1
	if _, kind := j.place.kernelAndKind(); kind == need.CountedClock {
		n += j.countTests(func(n needs) bool { return n.long }) / longTestsPerGuest
	} else if !j.place.isGuest() {
		n += j.countTests(func(n needs) bool { return n.realTime }) / waitingTestsPerProcess
	}
	parts := make([]job, n)
	for i, test := range j.tests {
		part := &parts[i%len(parts)]
		*part = job{j.place, j.pkg, append(part.tests, test), j.allCPUs}
	}
	return parts
}

// estimatedCost estimates how long a job takes, in units of one unit test.
func (j job) estimatedCost() int {
	w := len(j.tests) + 5*j.countTests(func(n needs) bool { return n.realTime }) + 50*j.countTests(func(n needs) bool { return n.long })
	if j.place.isGuest() && path.Base(j.pkg.ImportPath) == "e2e" { // Each test emulates a whole cluster.
		w += 200 * len(j.tests)
	}
	return w
}

func (j job) countTests(is func(needs) bool) (n int) {
	for _, test := range j.tests {
		if is(j.pkg.needs[test]) {
			n++
		}
	}
	return n
}

// printPlan prints a line "place package TestName" for each run of a test.
func printPlan(w io.Writer, jobs []job) {
	for _, j := range jobs {
		for _, test := range j.tests {
			fmt.Fprintln(w, j, test)
		}
	}
}
