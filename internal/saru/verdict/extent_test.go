package verdict

import (
	"strings"
	"testing"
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

// A trial begins on a timer, and nobody probes the last director.
func TestEarlierFailureOfLastDirectorRemainsAnOutage(t *testing.T) {
	s := healthyShare()
	s.Members = s.Members[:1]
	s.Members[0].OpenBuckets = s.TotalBuckets
	s.Members[0].Probes = ProbeResult{IsUnanswered: true, IsAtFault: true, IsUnconfirmed: true, Failure: "no answer"}
	if v := Decide(s); v.Level != NotServed {
		t.Errorf("the verdict is %v: %s", v.Level, v.Summary)
	}
}
