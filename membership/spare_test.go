package membership

import (
	"testing"
	"time"
)

// Beside a cut, a drained or degraded director serves only the buckets that no fitter
// one can take.

// d0 and d1 do not hear each other, and keep their buckets. d2, which hears both, gets
// none back.
func TestCutMovesNothingToTheUnfit(t *testing.T) {
	for what, do := range map[string]func(c *Core, now time.Duration){
		"drains":      func(c *Core, now time.Duration) { c.Drain(now, true) },
		"is degraded": func(c *Core, now time.Duration) { c.SetDegraded(now, true) },
	} {
		w := calm(t, 3, faults{cuts: true})
		w.nodes[2].does(do)
		w.settle(t, DefaultHysteresis+5*time.Second)
		w.want(t, "d2 "+what, 8, 8, 0)
		w.cutOff(0, 1)
		w.settle(t, 5*time.Second)
		w.want(t, "d2 "+what+", beside a cut", 8, 8, 0)
	}
}

// d3 dies, and d0 and d1 can gain nothing. d2 takes exactly d3's buckets, even if it
// drains, or has no seat under a freeze.
func TestUnfitHelpsBesideACut(t *testing.T) {
	for _, frozen := range []bool{false, true} {
		w := calm(t, 4, faults{cuts: true})
		w.nodes[2].does(func(c *Core, now time.Duration) { c.Drain(now, true) })
		w.settle(t, 8*time.Second)
		if frozen {
			w.nodes[2].does(func(c *Core, now time.Duration) { c.Freeze(now, true); c.Drain(now, false) })
		}
		had := w.shares()
		w.cutOff(0, 1)
		w.settle(t, 3*time.Second)
		w.want(t, "before the death", had...)
		w.nodes[3].kill()
		w.settle(t, 20*time.Second)
		w.want(t, "after it", had[0], had[1], had[3], 0)
		if n := w.nodes[2].core.stats.AssignmentsMade; n > 3 {
			t.Errorf("frozen %v: d2 made %d assignments", frozen, n)
		}
		if frozen {
			continue
		}
		w.heal()
		w.settle(t, DefaultHysteresis+5*time.Second)
		w.want(t, "when all hear each other again", 8, 8, 0, 0)
	}
}
