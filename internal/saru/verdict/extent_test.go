package verdict

import (
	"strings"
	"testing"

	"saru/internal/saru/fault"
)

func TestSummaryDoesNotUnderstateAnOutage(t *testing.T) {
	answered := ProbeResult{IsAnswered: true}
	unanswered := ProbeResult{IsUnanswered: true, Failure: "no answer"}
	blamed := ProbeResult{IsUnanswered: true, IsAtFault: true, Failure: "answered through others"}
	unconfirmed := ProbeResult{IsUnanswered: true, IsAtFault: true, IsUnconfirmed: true, Failure: "answered through others"}
	for name, c := range map[string]struct {
		buckets [3]int
		probes  [3]ProbeResult
		want    string
	}{
		"a trial fails alone":         {[3]int{2, 254}, [3]ProbeResult{blamed, answered}, "1 % of the clients get nothing through d1;"},
		"the other one fails later":   {[3]int{2, 254}, [3]ProbeResult{blamed, unanswered}, "clients get nothing;"},
		"the other one is unclear":    {[3]int{2, 254}, [3]ProbeResult{blamed}, "at least 1 % of the clients"},
		"two of three are to blame":   {[3]int{2, 126, 128}, [3]ProbeResult{blamed, blamed, answered}, "50 % of the clients get nothing through d1, d2;"},
		"one may have recovered":      {[3]int{2, 126, 128}, [3]ProbeResult{blamed, unconfirmed, answered}, "at least 1 % of the clients get nothing through d1;"},
		"a few have no director":      {[3]int{0, 254}, [3]ProbeResult{{}, unanswered}, "clients get nothing;"},
		"and one director also fails": {[3]int{0, 126, 128}, [3]ProbeResult{{}, blamed, answered}, "at least 1 % of the clients"},
	} {
		s := healthyShare()
		for i := range s.Members {
			s.Members[i].OpenBuckets = c.buckets[i]
			s.Members[i].Probes = c.probes[i]
		}
		v := Decide(s)
		if !strings.HasPrefix(v.Summary, c.want) {
			t.Errorf("%s: the summary is %q, want %q", name, v.Summary, c.want)
		}
		if p := v.Problems[0]; p.Effect == effectNoClientServed && p.Cause != unanswered.Failure {
			t.Errorf("%s: the cause is %q", name, p.Cause)
		}
	}
}

// Nobody probes the last director, so only its clients can tell whether it fails now.
func TestClientsDecideOnLastDirector(t *testing.T) {
	failedEarlier := ProbeResult{IsUnanswered: true, IsAtFault: true, IsUnconfirmed: true, Failure: "no answer"}
	for name, c := range map[string]struct {
		state         string
		probes        ProbeResult
		doClientsFail bool
		level         Level
	}{
		"it waits for a trial, and is repaired": {stateDegraded, failedEarlier, false, Degraded},
		"it waits for a trial, and fails":       {stateDegraded, failedEarlier, true, NotServed},
		"it is on trial, and is repaired":       {stateReady, failedEarlier, false, Degraded},
		"it is on trial, and fails":             {stateReady, failedEarlier, true, NotServed},
		"no probe has shown its failure":        {stateReady, ProbeResult{}, true, NotServed},
		"its probes of itself are answered":     {stateReady, ProbeResult{IsAnswered: true}, true, Degraded},
	} {
		s := healthyShare()
		s.Members[1] = Member{Name: "w", IsWitness: true, State: stateReady}
		s.Members[2] = Member{Name: "d3", State: stateUnreachable}
		last := &s.Members[0]
		last.State, last.OpenBuckets, last.Probes = c.state, s.TotalBuckets, c.probes
		if c.doClientsFail {
			last.Report.Problems = []Problem{{Kind: fault.SourceHandshakes.String(), Level: Degraded, Effect: "some clients seem to get nothing"}}
		}
		if v := Decide(s); v.Level != c.level {
			t.Errorf("%s: the verdict is %v: %s", name, v.Level, v.Summary)
		}
	}
}
