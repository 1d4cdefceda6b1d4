package verdict

import (
	"strings"
	"testing"

	"saru/internal/saru/fault"
)

// In a rolling restart, a director is asked before the first heartbeats of the others arrive.
func TestStartingDirectorRaisesNoAlarm(t *testing.T) {
	s := healthyShare()
	handOver(s, 0)
	setState(s, 0, stateJoining)
	s.Members[1] = Member{Name: "d2", State: stateUnheard}
	s.HasJustStarted = true
	if v := Decide(s); v.Level != Degraded || len(v.Problems) != 1 || !strings.Contains(v.Reason(), "d1 is starting") {
		t.Errorf("at the start: %v: %s", v.Level, v.Reason())
	}
	s.HasJustStarted = false
	if v := Decide(s); v.Level != NotServed {
		t.Errorf("later: %v: %s", v.Level, v.Reason())
	}
}

// At a failback the heartbeats say that a director has the share, a second before its report says
// that it was repaired.
func TestOutdatedReportRaisesNoAlarm(t *testing.T) {
	s := healthyShare()
	report := s.Members[1].Report
	report.State = stateDegraded
	report.AddFaults([]fault.Fault{emptyTable})
	if v := Decide(s); v.Level != Degraded {
		t.Errorf("ready by its heartbeats: %v: %s", v.Level, v.Reason())
	}
	s.Members[1].State = stateDegraded
	if v := Decide(s); v.Level != NotServed {
		t.Errorf("degraded, and still with clients: %v: %s", v.Level, v.Reason())
	}
}

// To a director without a carrier all others seem dead. The operator must read of the carrier
// before the advice to look at them.
func TestDirectorWithoutCarrierNamesItFirstAndOnce(t *testing.T) {
	s := healthyShare()
	lose(s, 1)
	lose(s, 2)
	setState(s, 0, stateJoining)
	s.Members[0].OpenBuckets = 0
	s.Members[0].Report.AddFaults([]fault.Fault{{Source: fault.SourceKernelState, Harm: fault.HarmUnsafe, Message: "eth0 has no carrier"}})
	var causes []string
	for _, p := range Decide(s).Problems {
		causes = append(causes, p.LocatedCause())
	}
	if got := strings.Join(causes, "; "); got != "no director that this node hears has taken them over; d1: eth0 has no carrier; d2 is unreachable; d3 is unreachable" {
		t.Error(got)
	}
}

// In mode single a planned move takes all buckets at once.
func TestPlannedMoveOfAllClientsIsNoOutage(t *testing.T) {
	s := healthyShare()
	for i := range s.Members {
		s.Members[i].OpenBuckets = 0
	}
	s.HasSingleOwner, s.IsMoving = true, true
	if v := Decide(s); v.Level != Degraded {
		t.Errorf("%v: %s", v.Level, v.Reason())
	}
}

func TestPartOfClientsIsRoundedAsInTheTableOfDirectors(t *testing.T) {
	for buckets, want := range map[int]string{1: "1 %", 85: "33 %", 86: "34 %", 255: "99 %"} {
		if got := formatClientsPart(buckets, 256); !strings.HasPrefix(got, want) {
			t.Errorf("%d of 256 buckets are %q, want %s", buckets, got, want)
		}
	}
}

// The heartbeats of a new director say that it serves, a second before its report says that
// IPVS has been filled.
func TestReportFromBeforeTheJoinRaisesNoAlarm(t *testing.T) {
	s := healthyShare()
	report := s.Members[2].Report
	report.State = stateJoining
	report.AddFaults([]fault.Fault{emptyTable})
	if v := Decide(s); v.Level != Healthy {
		t.Errorf("ready by its heartbeats: %v: %s", v.Level, v.Reason())
	}
	s.Members[2].State = stateDegraded
	if v := Decide(s); v.Level != Degraded {
		t.Errorf("degraded for a reason that is not known yet: %v: %s", v.Level, v.Reason())
	}
}
