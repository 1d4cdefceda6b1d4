package proberules

import (
	"testing"
	"time"
)

// Probes do not show every outage. A closed port replies although the owner reaches no real
// server, and under source hashing a single prober's failures stay unclear.
func TestFailedStandbyIsTriedWhenProbesMissTheOwnersOutage(t *testing.T) {
	for _, ownersView := range []View{ViewServing, ViewUnclear} {
		var b observedBreaker
		var now time.Duration
		// awaitState returns how long d1 takes to reach a state, while the owner is seen as view.
		awaitState := func(want OwnerState, owner string, view View) time.Duration {
			for began := now; now-began < time.Hour; now += ownerSimStep {
				prober := map[string]string{"d1": "d2", "d2": "d1"}[owner]
				state, _ := b.Update(now, ownerInput{
					Name: "d1", ProbeInterval: time.Second,
					Directors: []SingleModeDirector{
						{Name: "d1", HasShare: owner == "d1"},
						{Name: "d2", HasShare: owner == "d2", HasOutage: true, Notice: OwnerNotice{AnsweredPaths: 1}},
					},
					ReportsByPath: []map[string]Report{{owner: {}, prober: {ViewByDirector: map[string]View{owner: view}}}},
				})
				if state == want {
					return now - began
				}
			}
			t.Fatalf("with an owner that is %v, d1 is not %v after an hour", view, want)
			return 0
		}
		for _, delay := range []time.Duration{firstRetryDelay, 2 * firstRetryDelay, 4 * firstRetryDelay} {
			awaitState(OwnerFailed, "d1", ViewSilent)
			if got := awaitState(OwnerUnproven, "d2", ownersView); got != delay {
				t.Errorf("with an owner that is %v, d1 is tried after %v, want %v", ownersView, got, delay)
			}
		}
	}
}
