package probe

import (
	"testing"
	"time"
)

// Probes do not show every outage. A closed port replies although the owner reaches no real
// server, and under source hashing a single prober's failures stay unclear.
func TestFailedStandbyIsTriedWhenProbesMissTheOwnersOutage(t *testing.T) {
	for _, ownersView := range []View{ViewServing, ViewUnclear} {
		var b SingleModeBreaker
		var now time.Duration
		// awaitState returns how long d1 takes to reach a state, while the owner is seen as view.
		awaitState := func(want OwnerState, owner string, view View) time.Duration {
			for began := now; now-began < time.Hour; now += ownerSimStep {
				prober := map[string]string{"d1": "d2", "d2": "d1"}[owner]
				state, _ := b.Update(now, SingleModeInput{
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

// A director that has become deaf sees no owner, so its turn never comes. It is still heard.
func TestDeafStandbyThatFailedInPartKeepsNobodyOutForGood(t *testing.T) {
	for ownersView, owner := range map[View]SingleModeDirector{
		ViewServing: {Name: "d2", HasShare: true, IsHealthy: true},
		ViewSilent:  {Name: "d2", HasShare: true, HasOutage: true, Notice: OwnerNotice{State: OwnerFailed}},
	} {
		var d1 SingleModeBreaker
		var now time.Duration
		runOwner(&d1, &now, 10*time.Second, "d1", ViewServing, SingleModeInput{})
		state, _ := runOwner(&d1, &now, 2*time.Second, "d1", ViewSilent, SingleModeInput{})
		d3 := SingleModeBreaker{state: OwnerFailed, failedInPart: true}
		began := now
		for ; state == OwnerFailed && now-began < time.Hour; now += ownerSimStep {
			d3.Update(now, SingleModeInput{Name: "d3", Directors: []SingleModeDirector{{Name: "d3"}}})
			state, _ = d1.Update(now, SingleModeInput{
				Name: "d1", Directors: []SingleModeDirector{{Name: "d1"}, owner, {Name: "d3", Notice: d3.Notice()}},
				ReportsByPath: []map[string]Report{{"d2": {}, "d1": {ViewByDirector: map[string]View{"d2": ownersView}}}},
			})
		}
		if waited := now - ownerSimStep - began; waited != time.Minute {
			t.Errorf("beside an owner that is %v, d1 is %v after %v; want it to stand by after a minute", ownersView, state, waited)
		}
	}
}
