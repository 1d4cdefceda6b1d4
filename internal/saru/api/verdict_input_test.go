package api

import (
	"strings"
	"testing"

	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/verdict"
)

// A director keeps its failed probes in the status until it reports that its trial is over. It may
// have clients before: in the trial, under a freeze, or because its report is on the way.
func TestEarlierFailureOfProbesIsNoOutage(t *testing.T) {
	const lossThroughD2 = "50 % of the clients get nothing through d2"
	for name, c := range map[string]struct {
		viewOfD1                       proberules.View
		stateOfD2                      string
		isUnconfirmed, isAnsweredAgain bool
		level                          verdict.Level
		summary                        string
	}{
		"probes fail now":                       {proberules.ViewServing, "ready", false, false, verdict.NotServed, lossThroughD2},
		"it is ready, and not yet probed":       {proberules.ViewServing, "ready", true, false, verdict.Degraded, "2 of 2"},
		"it is ready, and is answered again":    {proberules.ViewServing, "ready", true, true, verdict.Degraded, "2 of 2"},
		"it is degraded, and not yet probed":    {proberules.ViewServing, "degraded", true, false, verdict.NotServed, lossThroughD2},
		"it is degraded, and is answered again": {proberules.ViewServing, "degraded", true, true, verdict.Degraded, "2 of 2"},
		"the other one fails meanwhile":         {proberules.ViewSilent, "ready", true, true, verdict.NotServed, "clients get nothing"},
	} {
		failed := ProbeStatus{Result: proberules.ViewSilent.String(), IsAtFault: true, IsUnconfirmed: c.isUnconfirmed, IsAnsweredAgain: c.isAnsweredAgain}
		st := &Status{State: "ready", Share: ShareStatus{VIPs: []string{"10.9.0.100/32"}, TotalBuckets: 256}, Members: []MemberStatus{
			{Name: "d1", State: "ready", OpenBuckets: 128, ProbeStatus: ProbeStatus{Result: c.viewOfD1.String()}},
			{Name: "d2", State: c.stateOfD2, OpenBuckets: 128, ProbeStatus: failed},
		}}
		if v := verdict.Decide(NewVerdictInput(st)); v.Level != c.level || !strings.HasPrefix(v.Summary, c.summary) {
			t.Errorf("%s: the verdict is %v: %s", name, v.Level, v.Summary)
		}
	}
}

// A director that has lost its uplink takes nobody for dead, so it keeps the others' last heartbeats.
func TestOldHeartbeatShowsNoOutage(t *testing.T) {
	for silentMS, want := range map[float64]verdict.Level{250: verdict.NotServed, 10_000: verdict.Degraded} {
		st := &Status{State: "joining", Share: ShareStatus{VIPs: []string{"10.9.0.100/32"}, TotalBuckets: 256, LeaseMS: 3400}, Members: []MemberStatus{
			{Name: "d2", State: "joining"},
			{Name: "d1", State: "ready", OpenBuckets: 128, SinceLastHeardMS: silentMS},
		}}
		if v := verdict.Decide(NewVerdictInput(st)); v.Level != want {
			t.Errorf("after %v ms of silence the verdict is %v: %s", silentMS, v.Level, v.Summary)
		}
	}
}

func TestProbeResultsAreTheNamesOfTheProbersViews(t *testing.T) {
	for result, view := range map[string]proberules.View{
		ProbeResultServing: proberules.ViewServing, ProbeResultUnclear: proberules.ViewUnclear, ProbeResultSilent: proberules.ViewSilent,
		ProbeResultNoRealServer: proberules.ViewNoRealServer, ProbeResultRefusing: proberules.ViewRefusing,
	} {
		if view.String() != result {
			t.Errorf("the prober says %q, and the status is compared with %q", view, result)
		}
	}
}
