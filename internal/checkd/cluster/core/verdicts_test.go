package core

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"saru/health"
)

const second = time.Second

func TestVerdictReachesAllTablesAtOnce(t *testing.T) {
	forEachClusterSize(t, farm(1, 3), []int{1, 2, 3, 16}, func(w *world) {
		w.expectWeights(0, "[1 1 1]")
		failures := map[*director]int{}
		var deciding, last time.Duration
		w.onFailure = func(d *director, _ *health.TargetCheck) {
			if failures[d]++; failures[d] == connectCheck.Fall && deciding == 0 {
				deciding = w.now
			}
		}
		w.onTable = func(*director) { last = w.now }
		w.dead[server(0, 1)] = true
		w.expectWeights(3100*time.Millisecond, "[1 0 1]")
		if deciding == 0 || last-deciding > 100*time.Millisecond {
			w.Errorf("the deciding failure came at %v, the last table at %v", deciding, last)
		}
		clear(w.dead)
		w.expectWeights(2100*time.Millisecond, "[1 1 1]")
	})
}

func TestEachDirectorRunsEveryCheckAtADifferentTimeOffset(t *testing.T) {
	w := newWorld(t, 1, 5, farm(20, 10))
	for range 3 {
		w.checkRuns = 0
		phases := map[float64]bool{}
		for _, d := range w.running() {
			phases[d.ScheduledChecks()[0].Phase] = true
		}
		if w.run(second); w.checkRuns != len(w.running())*200 || len(phases) != len(w.running()) {
			t.Errorf("%d directors ran %d checks in a second, in the phases %v", len(w.running()), w.checkRuns, phases)
		}
		w.running()[0].stop()
		w.run(3 * second)
	}
}

func TestDirectorThatReachesNoServerReportsTheProblem(t *testing.T) {
	forEachClusterSize(t, farm(3, 3), []int{2, 3, 16}, func(w *world) {
		blind := w.directors[0]
		blind.misses = allServers
		w.forbidOtherWeights("[1 1 1]", w.directors...)
		w.Log("blind after", w.runUntil(12*second, "blind", func() bool { return blind.unreachableServersProblem != "" }))
		for range 25 {
			w.run(second)
			for _, d := range w.directors {
				if (d.unreachableServersProblem != "") != (d == blind) {
					w.Fatalf("at %v, %s says %q", w.now, d.Name, d.unreachableServersProblem)
				}
			}
		}
		w.onTable, w.dead[server(0, 0)] = nil, true
		w.expectWeights(4*second, "[0 1 1]")
		clear(w.dead)
		w.expectWeights(3*second, "[1 1 1]")
		blind.misses = nil
		w.runUntil(3*second, "not blind", func() bool { return blind.unreachableServersProblem == "" })
	})
}

func TestDirectorReportsUnreachableServersForAWholeServiceButNotForOneServer(t *testing.T) {
	w := newWorld(t, 1, 3, farm(5, 6))
	d := w.directors[0]
	w.forbidOtherWeights("[1 1 1 1 1 1]", w.directors[1:]...)
	d.misses = onlyServer(server(0, 0))
	if w.run(30 * second); d.unreachableServersProblem != "" || d.Status().PollsOpened == 0 {
		t.Fatalf("with one missed server: %+v", d.Status())
	}
	d.misses = func(a netip.AddrPort) bool { return a.Compare(server(1, 0)) < 0 }
	w.runUntil(12*second, "blind", func() bool { return strings.Contains(d.unreachableServersProblem, "6 of the 6") })
}

func TestErraticServerMakesNoDirectorReportUnreachableServers(t *testing.T) {
	w := newWorld(t, 1, 2, farm(2, 1))
	for range 3000 {
		w.dead[server(0, 0)] = w.IntN(3) > 0
		if w.run(100 * time.Millisecond); w.directors[0].unreachableServersProblem+w.directors[1].unreachableServersProblem != "" {
			t.Fatal("blind at", w.now)
		}
	}
}

func TestServerGoesDownOnlyByMajorityVote(t *testing.T) {
	for failing, want := range map[int]string{1: "[1 1]", 2: "[1 1]", 3: "[0 1]"} {
		w := newWorld(t, 1, 4, farm(1, 2))
		for _, d := range w.directors[:failing] {
			d.misses = onlyServer(server(0, 0))
		}
		w.forbidOtherWeights(want, w.directors[failing:]...)
		w.run(20 * second)
		if got := w.directors[3].weights(); got != want {
			t.Errorf("%d of 4 directors fail, and the weights are %s", failing, got)
		}
	}
}

func TestSingleDirectorNeverTakesOutTheLastServer(t *testing.T) {
	w := newWorld(t, 1, 2, farm(2, 4))
	w.directors[1].stop()
	for i := range 4 {
		w.dead[server(0, i)] = true
		w.run(second)
	}
	w.run(8 * second)
	w.expectWeights(0, "[0 0 1 1]")
	w.run(time.Minute)
	w.expectWeights(0, "[0 0 0 1]")
	w.start(w.directors[1])
	w.expectWeights(2*second, "[0 0 0 0]")
}

func TestDirectorWithoutNetworkFailsNoServer(t *testing.T) {
	forEachClusterSize(t, farm(2, 4), []int{2, 3}, func(w *world) {
		d := w.directors[0]
		d.side, d.misses, w.dead[server(0, 0)] = 1, allServers, true
		w.forbidOtherWeights("[1 1 1 1]", d)
		if w.run(30 * second); d.Status().HeldBackFailures != 8 || !strings.Contains(d.CheckingProblem(w.clock(d)), "cut off") {
			w.Errorf("%+v", d.Status())
		}
		d.side, d.misses = 0, nil
		w.forbidOtherWeights("[0 1 1 1]", w.directors[1:]...)
		w.expectWeights(2*second, "[0 1 1 1]")
		w.run(5 * second)
	})
}

func TestSingleDirectorFailsServersOnlyIfTheGatewayAnswers(t *testing.T) {
	w := newWorld(t, 1, 1, farm(1, 2))
	d := w.directors[0]
	gateway, _ := connectCheck.ForTarget(server(9, 9), health.ServiceID{})
	d.SetGateway(gateway)
	d.misses = allServers
	w.run(20 * second)
	w.expectWeights(0, "[1 1]")
	d.misses = func(a netip.AddrPort) bool { return a != gateway.Target }
	w.runUntil(3*second, "one server out", func() bool { return strings.Count(d.weights(), "0") == 1 })
}

func TestFailuresFoundInIsolationDoNotSpread(t *testing.T) {
	forEachClusterSize(t, farm(1, 4), []int{2, 3}, func(w *world) {
		d := w.directors[0]
		d.side, d.misses = 1, func(a netip.AddrPort) bool { return a == server(0, 0) }
		w.forbidOtherWeights("[1 1 1 1]", w.directors[1:]...)
		w.runUntil(8*second, "a lone verdict", func() bool { return d.weights() == "[0 1 1 1]" })
		d.side = 0
		w.expectWeights(2*second, "[1 1 1 1]")
	})
}

func TestStalledDirectorDoesNotReviveADeadServer(t *testing.T) {
	w := newWorld(t, 1, 2, farm(1, 3))
	d := w.directors[0]
	d.frozen, w.dead[server(0, 0)] = true, true
	w.expectWeights(5*second, "[0 1 1]")
	w.forbidOtherWeights("[0 1 1]", w.directors[1])
	d.frozen = false
	w.tick(d)
	w.expectWeights(second, "[0 1 1]")
}

func TestStartingDirectorFetchesVerdictsBeforeItsFirstTable(t *testing.T) {
	w := newWorld(t, 1, 3, farm(1, 3))
	d := w.directors[0]
	d.stop()
	w.dead[server(0, 0)] = true
	w.expectWeights(6*second, "[0 1 1]")
	w.forbidOtherWeights("[0 1 1]", w.directors...)
	w.start(d)
	w.expectWeights(second, "[0 1 1]")
}

func TestUnchangedResultNeedsNoAllocationOrTick(t *testing.T) {
	w := newWorld(t, 1, 2, farm(1, 3))
	d := w.directors[0]
	w.tick(d)
	r := CheckResult{CheckID: d.checks[0].ID, Status: health.Up}
	if n := testing.AllocsPerRun(100, func() { d.ReportResult(&r, w.clock(d)) }); n > 0 || d.NeedsTick() {
		t.Errorf("%v allocations, urgent: %t", n, d.NeedsTick())
	}
}

// When the network returns, the latest result of most checks is still a failure.
func TestNoServerFailsWhenANetworkOutageEnds(t *testing.T) {
	for seed := range uint64(12) {
		w := newWorld(t, seed, 3, farm(1, 6))
		w.forbidOtherWeights("[1 1 1 1 1 1]", w.directors...)
		for i, d := range w.directors {
			d.side, d.misses = i, allServers
		}
		w.run(3*second + w.randomDuration(10*second))
		for _, d := range w.directors {
			if d.misses = nil; seed%2 == 0 {
				d.side = 0
			}
		}
		w.run(5 * second)
	}
}

func TestStatusNamesTheShortageThatKeepsChecksFromRunning(t *testing.T) {
	w := newWorld(t, 1, 1, farm(1, 1))
	d := w.directors[0]
	for _, kind := range []string{"memory", ""} {
		for range 10 {
			d.ReportResult(&CheckResult{CheckID: d.checks[0].ID, Cause: "any words", Shortage: kind}, w.clock(d))
		}
		if st := d.Status(); st.UnrunnableChecksProblem == "" || st.Shortage != kind {
			t.Errorf("the shortage %q gives the status %+v", kind, st)
		}
	}
}
