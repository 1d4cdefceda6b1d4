package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// A suite is one run of the command.
type suite struct {
	selection
	printOnly bool
	// maxNative and maxGuests limit the jobs that run at the same time.
	maxNative, maxGuests int
	short                bool
	timeout              time.Duration
	binDir, outDir       string

	// findStall describes a stall of the machine between two times, or returns "".
	findStall func(from, until time.Time) (evidence string)
	report    reporter
}

func main() {
	var s suite
	flag.StringVar(&s.target, "target", targetTest, "run the tests of this make `target`")
	kernels := flag.String("kernels", "6.1", "`list` of the guests' kernels")
	coreKernels := flag.String("core-kernels", "", "`list` of further kernels, for the core tests only")
	flag.BoolVar(&s.printOnly, "plan", false, "print where each test would run, and run none")
	flag.TextVar(&s.only, "only", regexp.MustCompile(""), "run only tests whose \"place package TestName\" matches this `expression`")
	flag.IntVar(&s.maxNative, "native", runtime.NumCPU()+1, "native test processes at a time")
	flag.IntVar(&s.maxGuests, "guests", 2, "guests at a time")
	flag.BoolVar(&s.short, "short", false, "as for go test")
	flag.BoolVar(&s.report.verbose, "v", false, "print the output of tests that pass, too")
	flag.DurationVar(&s.timeout, "timeout", time.Hour, "limit for each process or guest")
	flag.StringVar(&s.binDir, "bin", "bin", "`folder` with the programs lab and syncd")
	flag.StringVar(&s.outDir, "out", "out", "`folder` for the tests' binaries and the files that guests leave")
	flag.Parse()
	s.kernels, s.coreKernels = strings.Fields(*kernels), strings.Fields(*coreKernels)

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	var machine stallMonitor
	var watching sync.WaitGroup
	watching.Go(func() { machine.watch(ctx) })
	s.findStall = machine.describeStalls
	err := s.run(ctx, os.Stdout, flag.Args())
	stop()
	watching.Wait()
	if err != nil {
		fmt.Fprintln(os.Stderr, "suite:", err)
		os.Exit(1)
	}
}

// run plans, builds and runs the tests of some packages, retries excused failures, and prints
// the summary.
func (s *suite) run(ctx context.Context, w io.Writer, patterns []string) error {
	s.report.w, s.report.began = w, time.Now()
	packages, err := loadPackages(ctx, patterns...)
	if err != nil {
		return err
	}
	jobs := s.plan(packages)
	if s.printOnly {
		printPlan(w, jobs)
		return nil
	}
	// The binaries stay, so that the next run links only those that have changed.
	binaries, err := filepath.Abs(filepath.Join(s.outDir, "tests"))
	if err != nil {
		return err
	}
	if err := buildTests(ctx, jobs, binaries); err != nil {
		return err
	}
	s.report.printProgress("built; %d jobs to run\n", len(jobs))
	results := s.runJobs(ctx, jobs)
	s.retryFailures(ctx, results)
	return errors.Join(s.report.printSummary(results), context.Cause(ctx))
}

// runJobs runs native jobs and guests, each kind in order and up to its limit.
// Jobs that need all processors follow, one at a time.
func (s *suite) runJobs(ctx context.Context, jobs []job) (all []*result) {
	var mu sync.Mutex
	var kinds sync.WaitGroup
	for guests, limit := range map[bool]int{false: s.maxNative, true: s.maxGuests} {
		kinds.Go(func() {
			var running errgroup.Group
			running.SetLimit(max(limit, 1))
			for _, j := range jobs {
				if j.allCPUs || j.place.isGuest() != guests {
					continue
				}
				running.Go(func() error {
					results := s.runJob(ctx, j)
					mu.Lock()
					defer mu.Unlock()
					all = append(all, results...)
					return nil
				})
			}
			// The jobs return no errors; their failures are in the results.
			_ = running.Wait()
		})
	}
	kinds.Wait()
	for _, j := range jobs {
		if j.allCPUs {
			all = append(all, s.runJob(ctx, j)...)
		}
	}
	return all
}
