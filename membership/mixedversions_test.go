//go:build released

package membership

import (
	"net/netip"
	"testing"
	"time"
)

func TestMixedVersions(t *testing.T) {
	run := func(name string, test func(*testing.T, *release)) {
		t.Run(name, func(t *testing.T) { test(t, newestRelease) })
	}
	run("drains and deaths", testDrainsAndDeaths)
	run("a split LAN", testSplitLAN)
	run("a death beside a cut", testDeathBesideACut)
	run("a bad link", testBadLinkBesideRelease)
	run("slow moments and random faults", testRandomWorldsBesideRelease)
	run("trackers", testTrackersBesideRelease)
	run("an outage beside a missed ping node", testOutageAndPingLossBesideRelease)
	run("a change of division", testChangeBesideRelease)
	run("a split in mode single", testSplitInSingleModeBesideRelease)
	run("other addresses", testAddressesChangeBesideRelease)
	run("the release's trackers", testTrackersOfRelease)
	run("the standing after a split", testStandingBesideRelease)
	run("the router in the standing", testRouterInStandingBesideRelease)
	run("one path", testOnePathBesideRelease)
	run("priorities", testPrioritiesBesideRelease)
	run("a database's primary", testPrimaryBesideRelease)
}

// testDrainsAndDeaths runs clusters in which half of the nodes are of a release. The directors
// share the buckets evenly under one master. Each can drain without a gap and come back, and
// the others take over when one dies.
func testDrainsAndDeaths(t *testing.T, r *release) {
	for _, f := range []faults{{}, {majority: true, witnesses: 1}, {adaptive: true}} {
		for seed := range uint64(2) {
			directors := 2 + int(seed)
			w := newWorld(seed, directors, f)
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

// testRandomWorldsBesideRelease checks that no bucket is open twice, and that all are served in the end.
func testRandomWorldsBesideRelease(t *testing.T, r *release) {
	first, n := seedRange(t, 1)
	for seed := first; seed < first+n; seed++ {
		for name, kind := range moments {
			kind.release = r
			if w := simulateMoment(seed, kind); len(w.failures) > 0 {
				t.Errorf("%s, seed %d: %v\n%s", name, seed, w.failures, w.traceTail(20))
			}
		}
		for _, name := range []string{"amnesia", "majority", "mmaster", "hung", "sleepy"} {
			f := profiles[name]
			f.release = r
			// The adapter of the released core lacks the input for a replaced table.
			f.flush = false
			if w := simulate(seed, f); len(w.failures) > 0 {
				t.Errorf("%s, seed %d: %v\n%s", name, seed, w.failures, w.traceTail(20))
			}
		}
	}
}

// Each version must see that the other is steady, or both would keep all paths in use.
func testOnePathBesideRelease(t *testing.T, r *release) {
	w := newWorld(1, 3, faults{})
	w.nodes[0].release = r
	w.settle(t, 10*time.Second)
	if got := w.measureOnePathFraction(t, 4*time.Second); got < 0.95 {
		t.Errorf("only %.3f of the messages take one path", got)
	}
}

// testBadLinkBesideRelease gives either director of a mixed pair a bad link, or cuts one way between
// them.
func testBadLinkBesideRelease(t *testing.T, r *release) {
	faultByName := map[string]func(w *world, n *simNode){
		"one-way cut": func(w *world, n *simNode) { w.loseFrom(1-n.index, n.index) },
		"mute":        func(_ *world, n *simNode) { n.outbound.loss = 1 },
		"congested": func(w *world, n *simNode) {
			n.inbound = linkFault{delay: w.randomDuration(simArm, 2*simLease), since: w.now, fillTime: 2 * time.Second}
		},
	}
	for name, begin := range faultByName {
		for seed := range uint64(4) {
			w := newWorld(seed, 2, faults{router: true, cuts: true})
			w.nodes[0].release = r
			w.settle(t, 6*time.Second)
			sick := w.nodes[seed%2]
			begin(w, sick)
			if both := w.runMeasuringOverlap(4 * time.Second); both > 0 {
				t.Errorf("%s at %s: both accept for %v", name, sick.name, both)
			}
			w.heal()
			sick.inbound, sick.outbound = linkFault{}, linkFault{}
			w.settle(t, 15*time.Second)
			w.wantEvenShares(t, "after the repair")
		}
	}
}

// testSplitLAN splits the LAN in every way, with one director of a release. A director on the
// clients' side keeps its buckets, and no bucket is open twice or stays closed.
func testSplitLAN(t *testing.T, r *release) {
	for side := 1; side < 0b111; side++ {
		w := newWorld(uint64(side), 3, faults{splitLAN: true})
		old := w.nodes[0]
		old.release = r
		var survey func()
		survey = func() {
			old.report(func(c reportingCore, now time.Duration) {
				c.SetLANEvidence(now, old.lanEvidence, netip.MustParseAddr("10.9.0.1"))
			})
			w.after(w.interval, survey)
		}
		w.after(time.Second, survey)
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
		w := newWorld(7, 4, faults{majority: true, witnesses: 1})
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

// testChangeBesideRelease checks that a released node takes part in a change of
// division, so that no flow is refused.
func testChangeBesideRelease(t *testing.T, r *release) {
	for name, f := range quorums {
		for _, older := range []int{0, 2} {
			w := settledWorld(t, 3, f)
			n := w.nodes[older]
			n.kill()
			n.release = r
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

// testAddressesChangeBesideRelease checks that a released director goes on serving while the
// others take another list of addresses, and then starts with that list itself.
func testAddressesChangeBesideRelease(t *testing.T, r *release) {
	w := settledWorld(t, 3, faults{changingAddresses: true})
	older := w.nodes[2]
	restart := func() {
		older.kill()
		older.release = r
		older.start()
		w.settle(t, 5*time.Second)
	}
	restart()
	for _, n := range w.nodes[:2] {
		before := n.core.cfg.Shape
		n.reloadAddresses(1)
		if w.settle(t, 3*time.Second); n.core.cfg.Shape == before {
			t.Errorf("the change on %s waits for %q", n.name, n.core.NodeWithFixedAddresses())
		}
		w.wantEvenShares(t, "with differing addresses")
	}
	w.addresses[older.index] = 1
	restart()
	w.wantEvenShares(t, "with the new addresses")
}
