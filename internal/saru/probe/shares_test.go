package probe

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// withShares runs f in healthy worlds that are one of many shares. Their watchers take
// turns of several seconds, out of step with each other.
func withShares(t *testing.T, f func(t *testing.T, w *world)) {
	for _, shares := range []int{4, 8, 16} {
		t.Run(fmt.Sprint(shares, " shares"), func(t *testing.T) {
			for seed := range uint64(12) {
				w := newWorld(seed, 2+int(seed%3))
				each(w, func(n *simNode) {
					n.watcher = NewWatcher(n.name, shares)
					w.run(time.Duration(w.rand.IntN(60))*step, func() {})
				})
				w.run(30*time.Second, func() {})
				f(t, w)
			}
		})
	}
}

// A view from before the repair does not end a trial.
func TestReturnWithManyShares(t *testing.T) {
	withShares(t, func(t *testing.T, w *world) {
		bad := w.nodes[0]
		bad.ill = mute
		w.run(15*time.Second, func() {
			if bad.standing.Part() == None {
				bad.ill = well
			}
		})
		check(t, w, "it is found", bad.ill == well)
		w.run(10*time.Second, func() {})
		check(t, w, "it is back", slices.Equal(w.parts(), all(Whole, len(w.nodes))))
	})
}

// A view from before a failure of all is no proof against the director that is probed first.
func TestAllFailWithManyShares(t *testing.T) {
	withShares(t, func(t *testing.T, w *world) {
		each(w, func(n *simNode) { n.ill = mute })
		w.run(20*time.Second, func() {
			check(t, w, "nobody loses a share", slices.Equal(w.parts(), all(Whole, len(w.nodes))))
		})
	})
}
