package probe

import (
	"slices"
	"testing"
	"time"
)

// One lossy link of a pair loses the probes of both directors. Chance must not decide which is at fault,
// or the healthy one would hand its clients to the other.
func TestLossyLinkOfPairMovesNoShare(t *testing.T) {
	for _, services := range []int{0, 1} {
		for seed := range uint64(4) {
			w := newWorld(seed, 2)
			w.services = services
			w.run(20*time.Second, func() {})
			// A quarter of the frames is lost each way.
			w.lossRate = 1 - 0.75*0.75
			w.run(5*time.Minute, func() {
				check(t, w, "a share has moved", slices.Equal(w.allowances(), repeated(FullShare, 2)))
			})
		}
	}
}
