//go:build released

package membership

import (
	"testing"
	"time"
)

func TestMixedVersions(t *testing.T) {
	for name, r := range map[string]*release{"0.1.0": release010, "0.2.0": release020} {
		t.Run("drains and deaths beside "+name, func(t *testing.T) { testDrainsAndDeaths(t, r) })
		t.Run("a split LAN beside "+name, func(t *testing.T) { testSplitLAN(t, r) })
		t.Run("a death beside a cut and "+name, func(t *testing.T) { testDeathBesideACut(t, r) })
		t.Run("other addresses beside "+name, func(t *testing.T) { testAddressesBesideRelease(t, r) })
	}
	t.Run("short leases beside 0.1.0", testReleaseJoinsShortLeases)
	t.Run("trackers beside both", testTrackersBesideReleases)
	t.Run("a change of division beside 0.1.0", testChangeBeside010)
	t.Run("a change of division beside 0.2.0", testChangeBeside020)
	t.Run("a split in mode single beside 0.2.0", testSplitInSingleModeBeside020)
}

// testDrainsAndDeaths runs clusters in which half of the nodes are of a release. The directors
// share the buckets evenly under one master. Each can drain without a gap and come back, and
// the others take over when one dies.
func testDrainsAndDeaths(t *testing.T, r *release) {
	for _, f := range []faults{{}, {majority: true, witnesses: 1}, {adaptive: true}} {
		for seed := range uint64(2) {
			directors := 2 + int(seed)
			w := newWorld(seed, directors, f, 0)
			for i, n := range w.nodes {
				if i%2 == int(seed) {
					n.release = r
				}
			}
			w.after(0, w.monitor)
			w.settle(t, 6*time.Second)
			w.wantEvenShares(t, "at the start")
			w.faults.plannedOnly = true
			for _, n := range w.nodes[:directors] {
				drain := func(on bool) {
					n.input(n.run, func() { n.activeCore().Drain(n.localTime(), on) })
					w.settle(t, 5*time.Second)
				}
				if drain(true); w.bucketCounts()[n.index] != 0 {
					t.Errorf("%s drains: %v", n.name, w.bucketCounts())
				}
				drain(false)
				w.wantEvenShares(t, "when it is back")
			}
			if w.longestGap > gapBound {
				t.Errorf("a move left a bucket without an acceptor for %v", w.longestGap)
			}
			w.faults.plannedOnly = false
			for _, n := range w.nodes[:directors] {
				n.kill()
				w.settle(t, w.maxOutage())
				w.checkAllServed()
				n.start()
				w.settle(t, 5*time.Second)
				w.wantEvenShares(t, "after a death")
			}
		}
	}
}

// testSplitLAN splits the LAN in every way, with one director of a release. A director on the
// clients' side keeps its buckets, and no bucket is open twice or stays closed.
func testSplitLAN(t *testing.T, r *release) {
	for side := 1; side < 0b111; side++ {
		w := newWorld(uint64(side), 3, faults{splitLAN: true}, 0)
		w.nodes[0].release = r
		w.after(0, w.monitor)
		w.settle(t, 6*time.Second)
		before := w.bucketCounts()
		w.splitLAN(side, HearsClients, HearsNobody)
		w.settle(t, splitReactionTime)
		w.checkAllServed()
		for i, n := range w.bucketCounts() {
			if side>>i&1 == 1 && n < before[i]-1 {
				t.Errorf("side %b: the buckets went from %v to %v", side, before, w.bucketCounts())
			}
		}
		w.heal()
		w.settle(t, 5*time.Second)
		w.wantEvenShares(t, "after the repair")
	}
}

// testReleaseJoinsShortLeases lets a director of 0.1.0 join three directors with short leases,
// while one of these dies.
func testReleaseJoinsShortLeases(t *testing.T) {
	for seed := range uint64(4) {
		w := newWorld(seed, 4, faults{adaptive: true, majority: seed%2 == 1}, 0)
		w.run(time.Second)
		old := w.nodes[3]
		old.kill()
		w.settle(t, 2*time.Second)
		w.wantLease(t, "among themselves", shortLease(simLease, 0))
		old.release = release010
		old.start()
		w.after(w.randomDuration(0, 2*simLease), w.nodes[0].kill)
		w.settle(t, 2*time.Second)
		w.wantLease(t, "beside the released version", simLease)
	}
}

// wantEvenShares checks that each director has its part of the buckets.
func (w *world) wantEvenShares(t *testing.T, when string) {
	t.Helper()
	directors := len(w.nodes) - w.faults.witnesses
	for i, n := range w.bucketCounts()[:directors] {
		if n < w.buckets/directors {
			t.Fatalf("%s d%d has %d of %d buckets\n%s", when, i, n, w.buckets, w.dump())
		}
	}
}

// testDeathBesideACut kills d3 while d0 and d1 do not hear each other, under majority. Some
// director must be the master, whichever of them run the release (o) or this version (n).
func testDeathBesideACut(t *testing.T, r *release) {
	for _, versions := range []string{"nnon", "onnn", "nooo"} {
		w := newWorld(7, 4, faults{majority: true, witnesses: 1}, 0)
		for i, v := range versions {
			if v == 'o' {
				w.nodes[i].release = r
			}
		}
		w.settle(t, 4*time.Second)
		// Restarts in this order make the lower numbers the more senior directors.
		for _, n := range w.nodes[1:4] {
			n.kill()
			n.start()
			w.settle(t, 3*time.Second)
		}
		w.cutOff(0, 1)
		w.settle(t, 3*time.Second)
		w.nodes[3].kill()
		if d := w.runMeasuringGaps(5 * time.Second); d > w.maxOutage() || len(w.failures) > 0 {
			t.Errorf("%s: buckets are unserved for %v %v", versions, d, w.failures)
		}
	}
}

// testChangeBeside010 checks that no change of division begins beside a director or witness of
// 0.1.0. If such a director starts in the middle of a change, the others finish it or revert
// it. Later it joins with the new division.
func testChangeBeside010(t *testing.T) {
	restart := func(n *simNode) { n.kill(); n.release = release010; n.start() }
	for _, older := range []int{1, 2} {
		w := settledWorld(t, 2, faults{changingServices: true, majority: true, witnesses: 1})
		restart(w.nodes[older])
		w.settle(t, 3*time.Second)
		w.longestFlowGap = 0
		w.setAllServices(1)
		if w.settle(t, 2*time.Second); w.longestFlowGap > 0 || w.nodes[0].core.Division().Rigid != w.nodes[older].name {
			t.Errorf("beside d%d flows were refused for %v: %+v", older, w.longestFlowGap, w.nodes[0].core.Division())
		}
	}
	for name, f := range quorums {
		for step := StepAble; step <= StepAsksNext; step++ {
			w := settledWorld(t, 3, f)
			w.setAllServices(1)
			w.runUntilStep(w.nodes[0], step)
			w.services[2] = 0
			restart(w.nodes[2])
			if w.settle(t, 3*time.Second); w.longestFlowGap > w.maxOutage() {
				t.Errorf("%s, step %d: flows were refused for %v", name, step, w.longestFlowGap)
			}
			w.services[2] = w.nodes[0].core.cfg.Shape - firstShape
			restart(w.nodes[2])
			w.settle(t, 3*time.Second)
			w.wantEvenShares(t, "after the change")
		}
	}
}

// testChangeBeside020 checks that a node of 0.2.0 takes part in a change of division, so that
// no flow is refused.
func testChangeBeside020(t *testing.T) {
	for name, f := range quorums {
		for _, older := range []int{0, 2} {
			w := settledWorld(t, 3, f)
			n := w.nodes[older]
			n.kill()
			n.release = release020
			n.start()
			w.settle(t, 3*time.Second)
			w.longestFlowGap = 0
			w.setAllServices(1)
			if w.settle(t, 10*time.Second); w.longestFlowGap > gapBound {
				t.Errorf("%s, beside d%d: flows were refused for %v", name, older, w.longestFlowGap)
			}
			for _, n := range w.nodes[:3] {
				if d := n.dividingCore().Division(); d.Shape != firstShape+1 || d.UnderWay {
					t.Errorf("%s, beside d%d: %s has the division %+v", name, older, n.name, d)
				}
			}
		}
	}
}

// testAddressesBesideRelease checks that a change of addresses waits beside a director of a
// release. A director that starts with other addresses stays out, and holds up no move.
func testAddressesBesideRelease(t *testing.T, r *release) {
	w := settledWorld(t, 3, faults{changingAddresses: true})
	a, b, older := w.nodes[0], w.nodes[1], w.nodes[2]
	older.kill()
	older.release = r
	older.start()
	w.settle(t, 5*time.Second)
	w.wantEvenShares(t, "with the same addresses")
	if got := a.core.NodeWithFixedAddresses(); got != older.name {
		t.Errorf("a change waits for %q", got)
	}
	b.kill()
	w.addresses[b.index] = 1
	b.start()
	w.settle(t, 5*time.Second)
	w.wantBucketCounts(t, "after a start with other addresses", 8, 0, 8)
	a.call(func(c *Core, now time.Duration) { c.Drain(now, true) })
	w.settle(t, 5*time.Second)
	w.wantBucketCounts(t, "after a drain", 0, 0, 16)
}
