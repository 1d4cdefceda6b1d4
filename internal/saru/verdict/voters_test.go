package verdict

import (
	"strings"
	"testing"

	"saru/internal/saru/fault"
)

func TestVotersThatAreNotHeardAreNamed(t *testing.T) {
	s := healthyShare()
	if got := s.ListUnheardVoters([]string{"d1", "d2", "d3"}); len(got) > 0 {
		t.Errorf("all are heard: %+v", got)
	}
	lose(s, 2)
	readings := fault.Readings{UnheardVoters: s.ListUnheardVoters([]string{"witness", "d1", "d3"})}
	if got := readings.Faults(); len(got) != 1 || !strings.HasSuffix(got[0].Message, ": d3, witness") {
		t.Errorf("two are not heard: %+v", got)
	}
}

// In each case d1 has no clients, does not hear d2, and asks.
func TestOutageIsReportedOnlyIfItIsKnown(t *testing.T) {
	hearD2AtWitness := func(s *Share) { s.Members[2].Report.Missing = nil }
	for name, c := range map[string]struct {
		state  string
		change func(*Share)
		want   Level
	}{
		"d1 is about to take over":       {stateReady, func(*Share) {}, Degraded},
		"d1 cannot take over":            {stateDegraded, func(*Share) {}, NotServed},
		"the witness hears d2":           {stateDegraded, hearD2AtWitness, Degraded},
		"the witness's report is lost":   {stateDegraded, func(s *Share) { s.Members[2].Report = nil }, Degraded},
		"d1 hears no majority":           {stateDegraded, func(s *Share) { lose(s, 2); s.LacksMajority = true }, Degraded},
		"d2 needs the vote of d1":        {stateDegraded, func(s *Share) { lose(s, 2); s.LacksMajority, s.NeedsOwnVote = true, true }, NotServed},
		"d1 is cut off":                  {stateJoining, func(s *Share) { lose(s, 2) }, Degraded},
		"d1 is a replica":                {stateReady, func(s *Share) { s.Members[0].Primary = "standby" }, NotServed},
		"the witness hears the primary":  {stateReady, func(s *Share) { s.Members[0].Primary = "standby"; hearD2AtWitness(s) }, Degraded},
		"d2 has said that it is stopped": {stateReady, func(s *Share) { s.Members[0].Report.Missing[0].State = NodeStopped }, NotServed},
		"all are heard": {stateReady, func(s *Share) {
			s.Members[1].State = stateReady
		}, NotServed},
	} {
		s := healthyShare()
		s.HasSingleOwner = true
		s.Members[2].IsWitness = true
		for i := range s.Members {
			s.Members[i].OpenBuckets = 0
		}
		lose(s, 1)
		setState(s, 0, c.state)
		c.change(s)
		if v := Decide(s); v.Level != c.want {
			t.Errorf("%s: %v, want %v: %s", name, v.Level, c.want, v.Reason())
		}
	}
}
