package membership

import (
	"slices"
	"testing"
	"time"
)

// wantOwnersUntil runs the world, and compares the directors that were assigned the share, in their order.
func (w *world) wantOwnersUntil(t *testing.T, end time.Duration, want ...string) {
	t.Helper()
	var owners []string
	for ; w.now < end && len(w.failures) == 0; w.run(w.now + time.Millisecond) {
		c := w.nodes[0].core
		owners = slices.Compact(append(owners, c.nameOf(c.assignedOwner())))
	}
	if !slices.Equal(owners, want) || len(w.failures) > 0 {
		t.Fatalf("the owners were %v, want %v; %v\n%s", owners, want, w.failures, w.dump())
	}
}

func forEachTrio(t *testing.T, f faults, configure func(*simNode), test func(t *testing.T, w *world)) {
	f.single = true
	forEachCluster(t, f, func(t *testing.T, seed uint64, _ int, f faults) { test(t, newOrderedWorld(t, seed, 3, f, configure)) })
}

func setPrioritiesWithD1Last(n *simNode) { n.setPriorities(150, 50, 100) }

func TestFailoverByPriorityGoesStraightToTheBestStandby(t *testing.T) {
	forEachTrio(t, faults{}, setPrioritiesWithD1Last, func(t *testing.T, w *world) {
		for range 3 {
			w.nodes[0].weigh(0, 101)
			w.wantOwnersUntil(t, w.now+w.randomDuration(7*time.Second, 8*time.Second), "d0", "d2")
			w.nodes[0].weigh(0, 0)
			w.wantOwnersUntil(t, w.now+7*time.Second, "d2", "d0")
		}
	})
}

func TestWeightsThatFailOnAllAtDifferentMomentsMoveNothing(t *testing.T) {
	forEachTrio(t, faults{}, setPrioritiesWithD1Last, func(t *testing.T, w *world) {
		for _, lost := range []int{60, 0, 101, 0} {
			w.wantNoMoveUntil(t, w.inRandomOrder(time.Second, func(n *simNode) { n.weigh(0, lost) })+6*time.Second)
		}
	})
}

func TestFailbackGoesStraightToTheBestOfTwoThatReturn(t *testing.T) {
	for _, delay := range []time.Duration{0, 2 * time.Second} {
		forEachTrio(t, faults{failbackDelay: delay}, func(*simNode) {}, func(t *testing.T, w *world) {
			for _, action := range []string{"fail", "drain"} {
				fitnessActions[action](w.nodes[1])
				fitnessActions[action](w.nodes[0])
				w.wantServing(t, 3*time.Second, "d2")
				end := w.inRandomOrder(simLease, func(n *simNode) {
					fitnessActions["pass"](n)
					n.call(func(c *Core, now time.Duration) { c.Drain(now, false) })
				})
				w.wantOwnersUntil(t, end+delay+3*time.Second, "d2", "d0")
			}
		})
	}
}

func TestStandbyWaitsOnlyBrieflyForABetterOne(t *testing.T) {
	forEachTrio(t, faults{}, setPrioritiesWithD1Last, func(t *testing.T, w *world) {
		w.nodes[2].call(func(c *Core, now time.Duration) { c.SetFailbackDelay(now, time.Hour) })
		w.nodes[0].weigh(0, 101)
		w.wantOwnersUntil(t, w.now+preemptionDelay+2*time.Second, "d0", "d1")
	})
}
