//go:build released

package membership

import (
	"testing"
	"time"
)

// testSplitInSingleModeBeside020 has a director that announces no standing. Wherever it is, and whichever
// side has the clients, one owner remains at once.
func testSplitInSingleModeBeside020(t *testing.T) {
	for variant := range 36 {
		directors := 2 + variant%2
		w := splitWorld(uint64(variant), directors, "d0", false)
		w.nodes[variant/2%directors].release = release020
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
