package proberules

import (
	"slices"
	"testing"
	"time"
)

// One lossy link of a pair loses the probes of both directors. Chance must not decide which is at fault,
// or the healthy one would hand its clients to the other.
func TestLossyLinkOfPairMovesNoShare(t *testing.T) {
	for _, services := range []int{0, 1} {
		for seed := range uint64(16) {
			w := newWorld(seed, 2)
			w.services = services
			// Under quorum majority a director knows nothing of its link.
			w.losesOwnPackets = seed%8 != 0
			for _, n := range w.nodes {
				shares := 1 + int(seed%4)
				n.watcher = NewScheduler(n.name, shares)
			}
			w.run(20*time.Second, func() {})
			// Three frames of ten are lost each way.
			w.lossRate = 1 - 0.7*0.7
			w.run(5*time.Minute, func() {
				check(t, w, "a share has moved", slices.Equal(w.allowances(), repeated(FullShare, 2)))
			})
		}
	}
}
