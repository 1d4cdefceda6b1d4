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

// These flags choose the worlds. "go test ./membership -run TestSimulation -sim.profile lossy
// -sim.seed 17" repeats one world exactly. -sim.seeds 1000, or SEEDS=1000 in the environment,
// runs many.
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

// seedsRequested reports whether the user asked for a certain seed, or for a number of seeds.
func seedsRequested() bool { return *simSeed >= 0 || *simSeeds > 0 || os.Getenv("SEEDS") != "" }

// seedRange returns the seeds to run. If the user asked for none, these are the first
// defaultCount.
func seedRange(t *testing.T, defaultCount int) (first, n uint64) {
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
	return 0, uint64(defaultCount)
}

// selectedProfiles returns the names of the profiles to run, sorted.
func selectedProfiles[P any](profiles map[string]P) []string {
	if *simProfile == "" {
		return slices.Sorted(maps.Keys(profiles))
	}
	if _, ok := profiles[*simProfile]; ok {
		return []string{*simProfile}
	}
	return nil
}

// A simJob is one world to run.
type simJob struct {
	profile string
	seed    uint64
}

// A search runs many worlds, on all processors, and goes on after a failure.
type search struct {
	// test is the name of the test, for the command that repeats a world.
	test string
	// jobs are started in this order.
	jobs []simJob
	run  func(profile string, seed uint64) *world
	// onDone, if not nil, is called for each finished world, one at a time.
	onDone func(j simJob, w *world)
}

// runAll runs all jobs. Each failure is logged in one line. The first failure of a profile is
// followed by the end of its trace. A world that was requested by its seed is dumped in full.
func (s search) runAll(t *testing.T) {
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
	take := func() (j simJob, ok bool) {
		mu.Lock()
		defer mu.Unlock()
		if next == len(s.jobs) {
			return j, false
		}
		next++
		return s.jobs[next-1], true
	}
	report := func(j simJob, w *world) {
		mu.Lock()
		defer mu.Unlock()
		w.printHash(j)
		if s.onDone != nil {
			s.onDone(j, w)
		}
		searchResults.Lock()
		defer searchResults.Unlock()
		sum := summaryOf(j.profile)
		sum.add(j.seed, w)
		if done++; len(w.failures) > 0 {
			failed++
			t.Errorf("%s, seed %d: %s; %s", j.profile, j.seed, strings.Join(w.failures, "; "), s.replayCommand(j))
			switch {
			case *simSeed >= 0:
				t.Log("\n" + w.dump())
			case len(sum.failedSeeds) == 1:
				t.Log("\n" + w.traceTail(12))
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
				report(j, s.runJob(j))
			}
		})
	}
	wg.Wait()
	t.Logf("%d worlds in %v, %d failed", done, time.Since(start).Round(time.Second), failed)
}

// runJob runs one job. A panic is a failure of that world alone.
func (s search) runJob(j simJob) (w *world) {
	defer func() {
		if r := recover(); r != nil {
			stack := strings.Split(string(debug.Stack()), "\n")
			// The trace is the stack from the place of the panic.
			w = &world{trace: stack[min(9, len(stack)):min(21, len(stack))]}
			w.fail("panic: %v", r)
		}
	}()
	return s.run(j.profile, j.seed)
}

// replayCommand returns the command that runs a job's world again.
func (s search) replayCommand(j simJob) string {
	flags := ""
	if *simNodes > 0 {
		flags = fmt.Sprintf(" -sim.nodes %d", *simNodes)
	}
	if *simTogether {
		flags += " -sim.together"
	}
	return fmt.Sprintf("go test ./membership -run '%s$' -sim.profile '%s' -sim.seed %d%s", s.test, j.profile, j.seed, flags)
}
