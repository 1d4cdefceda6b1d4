package proberules

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestOwnLossExcusesOnlyScatteredTimeouts(t *testing.T) {
	for _, c := range []struct {
		name                     string
		losesOwnPackets          bool
		failure                  Outcome
		rates                    [2]float64
		wantFailing, wantExcused ServiceSet
		wantFailingView          bool
	}{
		{"lossy standby", true, OutcomeNoReply, [2]float64{0.35, 0.35}, 0, 3, false},
		{"lossy owner", false, OutcomeNoReply, [2]float64{0.35, 0.35}, 3, 0, false},
		{"refusals", true, ResetByServer, [2]float64{0.35, 0}, 1, 0, false},
		{"dead service", true, OutcomeNoReply, [2]float64{1, 0}, 1, 0, false},
		{"dead owner", true, OutcomeNoReply, [2]float64{1, 1}, 0, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			sc := NewScheduler("d2", 1)
			random := rand.New(rand.NewPCG(1, 1))
			cluster := Cluster{
				Directors: []Director{{Name: "d1", HasBuckets: true}, {Name: "d2"}},
				Services:  make([]Service, 2), ExpectsSYNACK: true,
			}
			var r Report
			for now := step; now < 30*time.Second; now += step {
				// The evidence comes later than the first result of the probes.
				cluster.LosesOwnPackets = c.losesOwnPackets && now > 14*time.Second
				for _, a := range sc.DueProbes(now, cluster) {
					outcome := OutcomeAccepted
					if random.Float64() < c.rates[a.ServiceIndex] {
						outcome = c.failure
					}
					sc.RecordOutcome(now, a, outcome)
				}
				r = sc.Report(now)
				sc.NoteReports(now, map[string]Report{"d2": r})
				if c.wantExcused != 0 && (r.Services.Failing != 0 || r.ViewByDirector["d1"].IsFailing()) {
					t.Fatalf("at %v the report is %+v", now, r)
				}
			}
			if r.Services.Failing != c.wantFailing || sc.ExcusedServices() != c.wantExcused || r.ViewByDirector["d1"].IsFailing() != c.wantFailingView {
				t.Errorf("the report is %+v, and services %b are excused", r, sc.ExcusedServices())
			}
		})
	}
}

// A server that restarts refuses a few probes. The lossy link then keeps the service from recovering.
func TestLossyStandbyReportsRefusalsOnlyWhileTheyLast(t *testing.T) {
	sc := NewScheduler("d2", 1)
	random := rand.New(rand.NewPCG(1, 1))
	cluster := Cluster{
		Directors: []Director{{Name: "d1", HasBuckets: true}, {Name: "d2"}},
		Services:  make([]Service, 1), ExpectsSYNACK: true, LosesOwnPackets: true,
	}
	var now time.Duration
	for _, refusalRate := range []float64{0, 0.3, 0} {
		for began := now; now-began < 2*time.Minute; now += step {
			for _, a := range sc.DueProbes(now, cluster) {
				outcome := OutcomeAccepted
				if random.Float64() < 0.35 {
					outcome = OutcomeNoReply
				} else if random.Float64() < refusalRate {
					outcome = ResetByServer
				}
				sc.RecordOutcome(now, a, outcome)
			}
			r := sc.Report(now)
			sc.NoteReports(now, map[string]Report{"d2": r})
			if now-began > time.Minute && r.Services.Failing.Has(0) != (refusalRate > 0) {
				t.Fatalf("at %v, with a refusal rate of %v since %v, the report is %+v", now, refusalRate, began, r)
			}
		}
	}
}
