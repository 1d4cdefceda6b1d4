package director

import (
	"testing"

	"saru/internal/probe"
)

// A director that may serve nobody never announces its full weight.
func TestRating(t *testing.T) {
	for _, c := range []struct {
		part          probe.Part
		filling       filling
		besideHealthy bool
		weight        uint16
		out           bool
	}{
		{probe.Whole, filled, true, 100, false},
		{probe.Whole, noServers, true, 100, false},
		{probe.Whole, noServices, true, 1, true},
		{probe.None, filled, true, 1, true},
		{probe.Trial, filled, true, 2, false},
		{probe.Trial, filled, false, 1, true},
		{probe.Trial, noServices, true, 1, true},
	} {
		r := rating{weight: 100, trial: 2, part: c.part, filling: c.filling}
		if weight, out := r.asks(c.besideHealthy); weight != c.weight || out != c.out {
			t.Errorf("%+v: weight %d, out %v", c, weight, out)
		}
	}
}
