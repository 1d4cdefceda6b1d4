package proberules

import (
	"testing"
	"time"
)

// One cause, such as a lossy link, makes all services fail in part. Each must not need a long run
// of its own after the repair, because the verdict is "not served" meanwhile.
func TestServicesThatFailedTogetherRecoverTogether(t *testing.T) {
	for services, within := range map[int]time.Duration{2: 10 * time.Second, 4: 15 * time.Second} {
		forEachWorld(t, services, func(t *testing.T, w *world) {
			w.lossRate = 0
			w.warmUp(t)
			w.deadServerRate = 0.35
			w.runWithoutBlame(t, 2*time.Minute)
			w.checkServices(t, "before the repair", 0, firstServices(services))
			w.deadServerRate = 0
			w.runWithoutBlame(t, within)
			w.checkServices(t, "after the repair", 0, 0)
		})
	}
}

func TestEarlierRecoveryThroughAnotherDirectorEndsNoFailure(t *testing.T) {
	sc := NewScheduler("d1", 1)
	for _, name := range []string{"d2", "d3"} {
		sc.recordByDirector[name] = &peerRecord{services: []serviceRecord{{isFailing: true, history: 1}}, rules: viewRules{expectsSYNACK: true}}
	}
	record := func(name string, o Outcome, count int) {
		for range count {
			sc.recordByDirector[name].awaited = 1
			sc.RecordOutcome(0, Attempt{ToDirector: name, Kind: SYNProbe}, o)
		}
	}
	record("d3", OutcomeAccepted, acceptedRunToRecover)
	record("d2", OutcomeNoReply, 1)
	record("d2", OutcomeAccepted, acceptedRunForHope)
	if !sc.recordByDirector["d2"].services[0].isFailing {
		t.Errorf("the service has recovered after %d connections", acceptedRunForHope)
	}
}

// The verdict would otherwise change its level whenever the router drops a request.
func TestReportedFailureIsNotExcusedLater(t *testing.T) {
	r := peerRecord{services: make([]serviceRecord, 1), rules: viewRules{expectsSYNACK: true}}
	syn := Attempt{Kind: SYNProbe}
	halfLost := []result{{syn, OutcomeNoReply}, {syn, OutcomeAccepted}}
	for range 20 {
		r.addServiceResults(halfLost, true)
	}
	r.rules.doubtsOwnLink = true
	r.addServiceResults(halfLost, true)
	if s := &r.services[0]; !s.failsInPart() || s.isExcused() {
		t.Errorf("the service is no longer reported: %+v", s)
	}
}
