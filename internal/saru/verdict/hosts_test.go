package verdict

import (
	"strings"
	"testing"

	"saru/internal/saru/fault"
)

// Only some directors have the host in their neighbour tables, or have seen all its claims.
func TestHostThatClaimsAddressesIsOneProblem(t *testing.T) {
	const fullest = "10.9.0.22 at 02:00:00:00:00:07 claims 10.9.0.100, 10.9.0.101"
	s := healthyShare()
	for i, causes := range [][]string{{"02:00:00:00:00:07 claims 10.9.0.100"}, {fullest}, {"02:00:00:00:00:08 claims 10.9.0.100", "02:00:00:00:00:07 claims 10.9.0.101"}} {
		for _, cause := range causes {
			s.Members[i].Report.Problems = append(s.Members[i].Report.Problems, Problem{Kind: fault.SourceAddressConflict.String(), Level: Degraded, Cause: cause})
		}
	}
	if v := Decide(withReleasedReports(t, s)); len(v.Problems) != 2 || v.Problems[0].LocatedCause() != "d1, d2, d3: "+fullest {
		t.Error(v.Reason())
	}
}

func TestDirectorThatRunsWithAnotherKeyIsNotCalledStopped(t *testing.T) {
	s := healthyShare()
	handOver(s, 2)
	lose(s, 2)
	s.Members[0].Report.AddFaults([]fault.Fault{{Source: fault.SourceForeignDirector, Message: "10.9.0.4 runs with another key", About: fault.NewNames("10.9.0.4")}})
	if v := Decide(s); len(v.Missing) != 1 || v.Missing[0].State != NodeRejected || len(v.Problems) != 1 {
		t.Errorf("%+v: %s", v.Missing, v.Reason())
	}
}

// A firewall on d2 keeps its syncd from hearing d1, while d3 has trouble of its own.
func TestTroubleOfOneDirectorDoesNotExplainSilenceOfAnother(t *testing.T) {
	for name, change := range map[string]func(*Share){
		"d3 is missing": func(s *Share) { handOver(s, 2); lose(s, 2) },
		"d3's syncd is gone": func(s *Share) {
			s.Members[2].Report.AddFaults([]fault.Fault{{Source: fault.SourceSyncd, Message: "syncd does not answer"}})
		},
	} {
		for silent, isShown := range map[string]bool{"d3": false, "d1, d3": true, "d1 and d3": true} {
			s := healthyShare()
			change(s)
			s.Members[1].Report.AddFaults([]fault.Fault{{Source: fault.SourceSyncdPeers, Message: "syncd does not hear the syncd of " + silent}})
			if reason := Decide(withReleasedReports(t, s)).Reason(); strings.Contains(reason, "does not hear") != isShown {
				t.Errorf("%s, and d2 does not hear %s: %s", name, silent, reason)
			}
		}
	}
}
