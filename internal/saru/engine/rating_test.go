package engine

import (
	"testing"
	"time"

	"saru/internal/saru/probe"
	"saru/internal/saru/services"
)

// A director that may serve nobody never announces its full weight.
func TestRating(t *testing.T) {
	for _, c := range []struct {
		part          probe.Part
		filling       services.Filling
		besideHealthy bool
		weight        uint16
		out           bool
	}{
		{probe.Whole, services.Filled, true, 100, false},
		{probe.Whole, services.NoServers, true, 100, false},
		{probe.Whole, services.NoServices, true, 1, true},
		{probe.None, services.Filled, true, 1, true},
		{probe.Trial, services.Filled, true, 2, false},
		{probe.Trial, services.Filled, false, 1, true},
		{probe.Trial, services.NoServices, true, 1, true},
	} {
		r := rating{weight: 100, trial: 2, part: c.part, filling: c.filling}
		if weight, out := r.asks(c.besideHealthy); weight != c.weight || out != c.out {
			t.Errorf("%+v: weight %d, out %v", c, weight, out)
		}
	}
}

// With a weight of 1 a trial is the whole share. A dead director gets that once a minute.
func TestTrialsWithSmallWeights(t *testing.T) {
	for weight, want := range map[uint16]int{1: 1, 3: 1, 100: 8} {
		r, trials := rating{weight: weight, trial: 1}, 0
		s := probe.Standing{Costly: r.costlyTrial()}
		for now := time.Second; now <= time.Minute; now += time.Second {
			if s.Update(now, probe.Finding{Fault: true, View: probe.Silent}) == probe.Trial {
				trials++
			}
		}
		if trials != want {
			t.Errorf("weight %d: %d trials in a minute, want %d", weight, trials, want)
		}
	}
}
