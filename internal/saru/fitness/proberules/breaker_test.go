package proberules

import (
	"testing"
	"time"
)

// Reports may come late, so those on the fault can still stand when the trial begins.
func TestTrialFailsNoSoonerThanItsOwnProbesCan(t *testing.T) {
	var b CircuitBreaker
	atFault := Assessment{IsAtFault: true, View: ViewSilent}
	now := time.Duration(0)
	for b.Update(now, atFault) != TrialShare {
		now += step
	}
	start := now
	for b.Update(now, atFault) == TrialShare {
		now += step
	}
	if got, want := now-start, 3500*time.Millisecond; got != want {
		t.Errorf("the trial failed after %v, want %v", got, want)
	}
}
