package membership

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// go test ./membership -run TestSimulation -sim.profile lossy -sim.seed 17
// runs one world again exactly; -sim.seeds 1000, or SEEDS=1000 in the
// environment, runs many.
var (
	simSeed    = flag.Int64("sim.seed", -1, "run only the world of this seed")
	simSeeds   = flag.Int("sim.seeds", 0, "worlds per profile")
	simFirst   = flag.Uint64("sim.first", 0, "with -sim.seeds, the first seed")
	simNodes   = flag.Int("sim.nodes", 0, "directors in each world, at most 14; 0: 2 to 5, by the seed, or what the profile says")
	simProfile = flag.String("sim.profile", "", "run only this profile")

	simTogether = flag.Bool("sim.together", false, "all nodes tick at the same moments, in every profile")
)

// progressEvery is how often a long search logs how far it is.
const progressEvery = 30 * time.Second

// many reports whether the caller asks for certain seeds, or a number of them.
func many() bool { return *simSeed >= 0 || *simSeeds > 0 || os.Getenv("SEEDS") != "" }

// seeds returns the seeds to run: short of them if the caller asks for none.
func seeds(t *testing.T, short int) (first, n uint64) {
	t.Helper()
	if *simSeed >= 0 {
		return uint64(*simSeed), 1
	}
	if *simSeeds > 0 {
		return *simFirst, uint64(*simSeeds)
	}
	if s := os.Getenv("SEEDS"); s != "" {
		n, err := strconv.ParseUint(s, 10, 32)
		if err != nil {
			t.Fatalf("SEEDS=%q is not a number", s)
		}
		return 0, n
	}
	return 0, uint64(short)
}

// chosen returns the names of the profiles to run, sorted.
func chosen[P any](profiles map[string]P) []string {
	if *simProfile == "" {
		return slices.Sorted(maps.Keys(profiles))
	}
	if _, ok := profiles[*simProfile]; ok {
		return []string{*simProfile}
	}
	return nil
}

// A job is one world to run.
type job struct {
	profile string
	seed    uint64
}

// A search runs many worlds, on all processors, and goes on after a failure.
type search struct {
	test string // the test's name, to replay a world
	jobs []job  // in this order
	run  func(profile string, seed uint64) *world
	seen func(j job, w *world) // nil, or called for each world, one at a time
}

// all runs all jobs. A failure takes one line; the first one of a profile is
// followed by the end of its trace, and a world that was asked for by its seed
// is dumped whole.
func (s search) all(t *testing.T) {
	t.Helper()
	var (
		mu     sync.Mutex
		wg     sync.WaitGroup
		next   int
		done   int
		failed int
		start  = time.Now()
		logged = start
	)
	take := func() (j job, ok bool) {
		mu.Lock()
		defer mu.Unlock()
		if next == len(s.jobs) {
			return j, false
		}
		next++
		return s.jobs[next-1], true
	}
	report := func(j job, w *world) {
		mu.Lock()
		defer mu.Unlock()
		w.printHash(j)
		if s.seen != nil {
			s.seen(j, w)
		}
		searched.Lock()
		defer searched.Unlock()
		sum := summaryOf(j.profile)
		sum.add(j.seed, w)
		if done++; len(w.bad) > 0 {
			failed++
			t.Errorf("%s, seed %d: %s; %s", j.profile, j.seed, strings.Join(w.bad, "; "), s.replay(j))
			switch {
			case *simSeed >= 0:
				t.Log("\n" + w.dump())
			case len(sum.failed) == 1:
				t.Log("\n" + w.latest(12))
			}
		}
		if now := time.Now(); testing.Verbose() && now.Sub(logged) >= progressEvery {
			logged = now
			t.Logf("%d of %d worlds in %v, %d failed", done, len(s.jobs), now.Sub(start).Round(time.Second), failed)
		}
	}
	for range min(len(s.jobs), runtime.GOMAXPROCS(0)) {
		wg.Go(func() {
			for j, ok := take(); ok; j, ok = take() {
				report(j, s.world(j))
			}
		})
	}
	wg.Wait()
	t.Logf("%d worlds in %v, %d failed", done, time.Since(start).Round(time.Second), failed)
}

// world runs one job. A panic is a failure of that world alone.
func (s search) world(j job) (w *world) {
	defer func() {
		if r := recover(); r != nil {
			stack := strings.Split(string(debug.Stack()), "\n")
			w = &world{trace: stack[min(9, len(stack)):min(21, len(stack))]} // from where it panicked
			w.fail("panic: %v", r)
		}
	}()
	return s.run(j.profile, j.seed)
}

// replay returns the command that runs a job's world again.
func (s search) replay(j job) string {
	flags := ""
	if *simNodes > 0 {
		flags = fmt.Sprintf(" -sim.nodes %d", *simNodes)
	}
	if *simTogether {
		flags += " -sim.together"
	}
	return fmt.Sprintf("go test ./membership -run '%s$' -sim.profile '%s' -sim.seed %d%s", s.test, j.profile, j.seed, flags)
}
