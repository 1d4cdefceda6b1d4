package saru

import (
	"strings"
	"testing"

	"saru/internal/saru/api"
	"saru/internal/saru/probe"
	"saru/internal/saru/verdict"
)

// A director keeps its failed probes in the status until it reports that its trial is over. It may
// have clients before: in the trial, under a freeze, or because its report is on the way.
func TestEarlierFailureOfProbesIsNoOutage(t *testing.T) {
	for name, c := range map[string]struct {
		state                         string
		isRemembered, isAnsweredAgain bool
		isOutage                      bool
	}{
		"probes fail now":                       {"ready", false, false, true},
		"it is ready, and not yet probed":       {"ready", true, false, false},
		"it is degraded, and not yet probed":    {"degraded", true, false, true},
		"it is degraded, and is answered again": {"degraded", true, true, false},
	} {
		failed := api.ProbeStatus{Result: probe.ViewSilent.String(), IsAtFault: true, IsRemembered: c.isRemembered, IsAnsweredAgain: c.isAnsweredAgain}
		st := &api.Status{State: "ready", Share: api.ShareStatus{VIPs: []string{"10.9.0.100/32"}, TotalBuckets: 256}, Members: []api.MemberStatus{
			{Name: "d1", State: "ready", OpenBuckets: 128, ProbeStatus: api.ProbeStatus{Result: probe.ViewServing.String()}},
			{Name: "d2", State: c.state, OpenBuckets: 128, ProbeStatus: failed},
		}}
		v := verdict.Decide(newVerdictInput(st))
		namesLoss := strings.HasPrefix(v.Summary, "50 % of the clients get nothing through d2")
		if namesLoss != c.isOutage || (v.Level == verdict.NotServed) != c.isOutage {
			t.Errorf("%s: the verdict is %v: %s", name, v.Level, v.Summary)
		}
	}
}
