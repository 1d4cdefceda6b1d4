//go:build released

package membership

import "testing"

// d0 is of a release that knows no trackers, and is the master whenever d1 is not fit.
func testTrackersBesideRelease(t *testing.T, r *release, f faults, steps string) {
	w := newWorld(1, 2, f, 0)
	w.nodes[0].release = r
	w.after(0, w.monitor)
	w.settle(t, 20*simLease)
	w.runFitnessSteps(t, steps)
}

func testTrackersBesideReleases(t *testing.T) {
	for _, r := range []*release{release010, release020} {
		testTrackersBesideRelease(t, r, faults{}, "fail d1 d0, pass d1 d0+d1, close d1 d0, pass d1 d0+d1, close d1 d0, kill d0 -, pass d1 d1")
	}
	// The release ignores the delay.
	single := faults{single: true, preference: &Preference{[]string{"d1"}, true}, failbackDelay: simFailbackDelay}
	testTrackersBesideRelease(t, release020, single, "fail d1 d0, pass d1 d1, close d1 d0, pass d1 d1")
}
