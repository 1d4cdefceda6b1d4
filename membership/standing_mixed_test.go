//go:build released

package membership

import (
	"testing"
	"time"
)

// testSplitInSingleModeBesideRelease has a released director.
// Wherever it is, and whichever side has the clients, one owner remains at once.
func testSplitInSingleModeBesideRelease(t *testing.T, r *release) {
	for variant := range 36 {
		directors := 2 + variant%2
		w := splitWorld(uint64(variant), directors, "d0", false)
		w.nodes[variant/2%directors].release = r
		w.run(4 * time.Second)
		lone, reached := w.nodes[variant/6%directors], w.nodes[variant/18]
		for _, n := range w.nodes {
			w.setCut(lone, n, n != lone)
		}
		w.recordFaultChange()
		if reached.release == nil {
			w.runWithClientsAt(3*time.Second, reached)
		} else {
			w.runWithClientsAt(3 * time.Second)
		}
		w.heal()
		w.recordFaultChange()
		w.settle(t, 3*time.Second)
		if w.longestOverlap > overlapBound {
			t.Errorf("variant %d: two accepted for %v after the split had healed", variant, w.longestOverlap)
		}
	}
}

// testStandingBesideRelease checks that the director which had the clients during a split stays the
// owner, whichever of the two runs the release.
func testStandingBesideRelease(t *testing.T, r *release) {
	for variant := range 4 {
		w := splitWorld(uint64(variant), 2, "d0", false)
		w.nodes[variant%2].release = r
		w.run(4 * time.Second)
		reached := w.nodes[variant/2]
		w.setCut(w.nodes[0], w.nodes[1], true)
		w.recordFaultChange()
		for range 6 {
			w.run(w.now + time.Second)
			reached.report(reportingCore.NoteClientPackets)
		}
		w.healAndWantOwner(t, reached)
	}
}

// testRouterInStandingBesideRelease checks that the release accepts the rank which today's owner gives
// itself for the router, and that a router which both sides reach favours neither version.
func testRouterInStandingBesideRelease(t *testing.T, r *release) {
	for variant := range 18 {
		w := routerWorld(uint64(variant))
		w.nodes[variant%3].release = r
		owner, lone := splitBesideRouter(w)
		served := []*simNode{owner, lone, lone}[variant/3%3]
		if isOwnerCutOff := variant/3%3 == 2 && owner.release == nil; isOwnerCutOff {
			w.setMissesRouter(true, lone)
			w.runWithProbesAt(2*time.Second, owner)
			lone.report(reportingCore.NoteClientPackets)
			w.runWithProbesAt(8*time.Second, owner)
		} else {
			for range 6 {
				w.run(w.now + time.Second)
				served.report(reportingCore.NoteClientPackets)
			}
		}
		w.healWithRouter(t, served)
	}
}
