//go:build released

package membership

import (
	"testing"
	"time"
)

// settledBesideRelease returns a pair in which d0 is of a release.
func settledBesideRelease(t *testing.T, r *release, f faults) *world {
	w := newWorld(1, 2, f)
	w.nodes[0].release = r
	w.after(0, w.monitor)
	w.settle(t, 20*simLease)
	return w
}

// The released director is the master whenever d1 is not fit.
func testTrackersBesideRelease(t *testing.T, r *release) {
	settledBesideRelease(t, r, faults{}).runFitnessSteps(t, "fail d1 d0, pass d1 d0+d1, close d1 d0, pass d1 d0+d1, close d1 d0, kill d0 -, pass d1 d1")
	single := faults{single: true, preference: &Preference{[]string{"d1"}, true}, failbackDelay: simFailbackDelay}
	// The released director has no priority, so a weight degrades.
	settledBesideRelease(t, r, faults{single: true, preference: single.preference}).runFitnessSteps(t, "rank d1 d1, lose5 d1 d0, lose0 d1 d1")
	w := settledBesideRelease(t, r, single)
	w.settle(t, simFailbackDelay)
	w.runFitnessSteps(t, "fail d1 d0, pass d1 d0")
	w.settle(t, simFailbackDelay)
	w.runFitnessSteps(t, "wait d1 d1")
}

// The director with fewer failing trackers serves, whichever version counts them.
func testTrackersOfRelease(t *testing.T, r *release) {
	w := settledBesideRelease(t, r, faults{single: true, preference: &Preference{[]string{"d0"}, true}})
	for _, step := range []struct {
		failed [2]int
		owner  string
	}{{[2]int{1, 0}, "d1"}, {[2]int{1, 2}, "d0"}, {[2]int{3, 2}, "d1"}, {[2]int{0, 0}, "d0"}} {
		for i, n := range w.nodes {
			n.report(func(c reportingCore, now time.Duration) { c.SetTrackerResults(now, step.failed[i], false) })
		}
		if w.settle(t, 10*time.Second); w.servingNames() != step.owner {
			t.Fatalf("with %v failing trackers %s serves, want %s", step.failed, w.servingNames(), step.owner)
		}
	}
}

// The director with the higher sum of priority and weights serves, whichever version adds them up.
func testPrioritiesBesideRelease(t *testing.T, r *release) {
	type rankingCore interface {
		SetPriorities(now time.Duration, priorities []int)
		SetTrackerWeights(now time.Duration, w TrackerWeights)
	}
	w := settledBesideRelease(t, r, faults{single: true, preference: &Preference{[]string{"d0"}, true}})
	for _, step := range []struct {
		lost  [2]int
		owner string
	}{{[2]int{5, 0}, "d0"}, {[2]int{40, 0}, "d1"}, {[2]int{40, 20}, "d0"}, {[2]int{80, 20}, "d1"}, {[2]int{0, 0}, "d0"}} {
		for i, n := range w.nodes {
			c := n.activeCore().(rankingCore)
			n.input(n.run, func() {
				c.SetPriorities(n.localTime(), []int{150, 120})
				c.SetTrackerWeights(n.localTime(), TrackerWeights{Sum: -step.lost[i], Failed: min(step.lost[i], 1)})
			})
		}
		w.settle(t, 10*time.Second)
		if w.servingNames() != step.owner {
			t.Fatalf("with priorities lowered by %v, %s serves, want %s", step.lost, w.servingNames(), step.owner)
		}
	}
}

// One director has an outage, and the other misses a ping node. Both versions must agree on
// the master: two would answer each other's assignments for ever, and none would leave the share
// where it is.
func testOutageAndPingLossBesideRelease(t *testing.T, r *release) {
	for released := range 2 {
		for _, isOutageFirst := range []bool{false, true} {
			w := newWorld(1, 2, faults{single: true, preference: &Preference{[]string{"d0"}, true}})
			w.nodes[released].release = r
			w.after(0, w.monitor)
			w.settle(t, 20*simLease)
			w.outageBesidePingLoss(t, 1, isOutageFirst)
			today := w.nodes[1-released].core
			epoch := today.assignment.current.Epoch
			w.settle(t, 5*time.Second)
			if today.Master() != "d0" || today.assignment.current.Epoch != epoch {
				t.Errorf("d%d released, outage first %v: the master is %s, and the epoch went from %v to %v",
					released, isOutageFirst, today.Master(), epoch, today.assignment.current.Epoch)
			}
			if counts := w.bucketCounts(); released == 1 && counts[1] < counts[0] {
				t.Errorf("outage first %v: the buckets are %v, want them on the released d1", isOutageFirst, counts)
			}
		}
	}
}
