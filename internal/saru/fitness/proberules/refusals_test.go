package proberules

import (
	"testing"
	"time"
)

// Under NAT a real server that refuses has no connections, so a least-connection scheduler gives
// it every new one. The health checks need up to 4 s to take it out.
func TestRefusingRealServerBlamesNoDirectorBeforeHealthChecksAct(t *testing.T) {
	c := Cluster{Services: make([]Service, 1), ExpectsSYNACK: true, Directors: []Director{{Name: "d1", SendsReports: true}, {Name: "d2", SendsReports: true, HasBuckets: true}}}
	w, now := NewScheduler("d1", 1), step
	timeUntilBlame := func(o Outcome) time.Duration {
		began := now
		for ; now-began < 20*time.Second; now += step {
			for _, a := range w.DueProbes(now, c) {
				w.RecordOutcome(now, a, o)
			}
			if o != OutcomeAccepted && w.Report(now).ViewByDirector["d2"].IsFinal() {
				break
			}
		}
		return now - began
	}
	timeUntilBlame(OutcomeAccepted)
	if took := timeUntilBlame(ResetByServer); took < 5*time.Second || took > 8*time.Second {
		t.Errorf("refusals count against the director after %v, want 5 to 8 s", took)
	}
	timeUntilBlame(OutcomeAccepted)
	if took := timeUntilBlame(OutcomeNoReply); took > 4*time.Second {
		t.Errorf("silence counts against the director only after %v", took)
	}
}
