package track

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

func TestRiseAndFallCountResultsInARow(t *testing.T) {
	// Each "+" is a pass, and each "-" a failure.
	for results, want := range map[string]string{"+--+---++-+++": "++++++------+", "-++": "--+", "+": "+"} {
		config := &settings.Tracker{Rise: 3, Fall: 3}
		if len(results) == 3 {
			config.Rise = 2
		}
		var s state
		got := ""
		for _, r := range results {
			s.record(time.Now(), config, result{passed: r == '+'})
			got += map[bool]string{false: "+", true: "-"}[s.phase == phaseFailing]
		}
		if got != want {
			t.Errorf("%s gives %s, want %s", results, got, want)
		}
	}
}

func fakeTracker(name string) settings.Tracker {
	return settings.Tracker{Name: name, Interval: time.Second, Timeout: time.Second, Rise: 1, Fall: 1}
}

// startSet runs a set whose trackers all call f, until the test ends.
func startSet(t *testing.T, f func(context.Context, *settings.Tracker) bool, configs ...settings.Tracker) *Set {
	s := newSetOf(slog.New(slog.DiscardHandler), configs)
	s.newCheck = func(config *settings.Tracker) check {
		return func(ctx context.Context) result { return result{passed: f(ctx, config), detail: "fake"} }
	}
	done := make(chan error)
	go func() { done <- s.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	s.Start()
	synctest.Wait()
	return s
}

func wantStates(t *testing.T, s *Set, want string) {
	t.Helper()
	synctest.Wait()
	var got []string
	for _, st := range s.Status() {
		got = append(got, st.Name+" "+st.State)
	}
	if strings.Join(got, ", ") != want {
		t.Fatalf("the trackers are %q, want %q", got, want)
	}
}

func TestPendingTrackerHoldsTheJoinOfItsSharesOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config := fakeTracker("slow")
		config.ShareIDs = []int{2}
		s := startSet(t, func(context.Context, *settings.Tracker) bool { time.Sleep(time.Second / 2); return true }, config)
		other, _ := s.Faults(1)
		faults, changed := s.Faults(2)
		if len(other) != 0 || len(faults) != 1 || faults[0].JoinRule != fault.JoinNever || faults[0].Effect() != fault.EffectWarn || !faults[0].IsHiddenFromStatus {
			t.Fatalf("share 1 has %v, and share 2 %+v", other, faults)
		}
		<-changed
		if faults, _ = s.Faults(2); len(faults) != 0 {
			t.Errorf("after a pass: %v", faults)
		}
	})
}

func TestCheckThatHangsFailsAndIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var starts atomic.Int32
		release, config := make(chan struct{}), fakeTracker("stuck")
		s := startSet(t, func(context.Context, *settings.Tracker) bool { starts.Add(1); <-release; return true }, config)
		time.Sleep(5500 * time.Millisecond)
		wantStates(t, s, "stuck failing")
		if st := s.Status()[0]; starts.Load() != 1 || st.FailedChecks != 5 || !strings.Contains(st.Detail, "timed out after 1s") {
			t.Errorf("%d starts: %+v", starts.Load(), st)
		}
		close(release)
		wantStates(t, s, "stuck passing")
	})
}

func TestReloadKeepsStatesAndRhythm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kept, changed, removed, added := fakeTracker("kept"), fakeTracker("changed"), fakeTracker("removed"), fakeTracker("added")
		s := startSet(t, func(_ context.Context, c *settings.Tracker) bool { return c.Name == "kept" }, kept, changed, removed)
		wantStates(t, s, "kept passing, changed failing, removed failing")
		changed.Invert, changed.Rise, added.Invert = true, 2, true
		s.Configure(&settings.Config{Trackers: []settings.Tracker{added, kept, changed}})
		wantStates(t, s, "added passing, kept passing, changed failing")
		if faults, _ := s.Faults(1); s.Status()[1].PassedChecks != 1 || slices.ContainsFunc(faults, func(f fault.Fault) bool { return f.Subject != "changed" }) {
			t.Errorf("%+v with the faults %v", s.Status(), faults)
		}
		time.Sleep(time.Second)
		wantStates(t, s, "added passing, kept passing, changed passing")
	})
}
