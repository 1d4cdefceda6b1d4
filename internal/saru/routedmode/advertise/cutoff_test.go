package advertise

import "testing"

func TestCutCountsOnlyWhileAnotherDirectorIsBetter(t *testing.T) {
	var w CutOffWatch
	for _, step := range []struct {
		at                                 float64
		hearsNoPeer, isAnotherBetter, want bool
	}{
		// All peers die, and a report of theirs is still used for a while.
		{0, true, true, false},
		{5, true, true, false},
		{5.5, true, false, false},
		{60, true, false, false},
		// They return, except to this syncd.
		{61, true, true, false},
		{67, true, true, true},
		// A heartbeat is late.
		{68, true, false, true},
		{69, true, true, true},
		// The cut heals.
		{80, false, true, true},
		{86, false, true, false},
	} {
		if got := w.Judge(at(step.at), step.hearsNoPeer, step.isAnotherBetter); got != step.want {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}
