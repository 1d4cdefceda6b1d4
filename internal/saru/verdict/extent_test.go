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

// Nobody probes a director that is alone, so only its clients can tell whether it still fails.
func TestClientsDecideOnEarlierFailureOfLoneDirector(t *testing.T) {
	failingClients := Problem{Kind: fault.SourceHandshakes.String(), Level: NotServed, Effect: "some clients seem to get nothing"}
	for _, state := range []string{stateDegraded, stateReady} {
		for level, problems := range map[Level][]Problem{Degraded: nil, NotServed: {failingClients}} {
			s := healthyShare()
			s.Members[1] = Member{Name: "w", IsWitness: true, State: stateReady}
			s.Members[2] = Member{Name: "d3", State: stateUnreachable}
			last := &s.Members[0]
			last.State, last.OpenBuckets, last.Report.Problems = state, s.TotalBuckets, problems
			last.Probes = ProbeResult{IsUnanswered: true, IsAtFault: true, IsUnconfirmed: true, Failure: "no answer"}
			if v := Decide(s); v.Level != level {
				t.Errorf("%s, with the problems %v: the verdict is %v: %s", state, problems, v.Level, v.Summary)
			}
		}
	}
}
