package membership

import (
	"net/netip"
	"time"
)

// This file splits the clients' LAN. Datagrams still pass, as on a network of the cluster's own.

// splitLAN stops the frames between the nodes in the bit set side and the others. It gives each
// side its evidence.
func (w *world) splitLAN(side int, ofSide, ofOthers LANEvidence) {
	w.logf(w.nodes[0], "and the others see the LAN split %b, with evidence %d and %d", side, ofSide, ofOthers)
	for a, n := range w.nodes {
		if n.lanEvidence = ofOthers; side>>a&1 == 1 {
			n.lanEvidence = ofSide
		}
		for b := range w.nodes {
			w.cut[1][a][b] = side>>a&1 != side>>b&1
		}
	}
	w.recordFaultChange()
}

// splitLANAtRandom splits the LAN anew, or heals it. Some nodes get evidence that is wrong, which
// must never open a bucket twice.
func (w *world) splitLANAtRandom() {
	random := func() LANEvidence { return HearsNobody + LANEvidence(w.IntN(int(HearsAllDirectors))) }
	w.splitLAN(w.IntN(1<<len(w.nodes)), random(), random())
	if w.chance(0.3) {
		w.nodes[w.IntN(len(w.nodes))].lanEvidence = random()
	}
}

// surveyRegularly passes the node's evidence to its Core, as the daemon does.
func (n *simNode) surveyRegularly(run int) {
	if run != n.run || n.releasedCore != nil {
		return
	}
	n.call(func(c *Core, now time.Duration) {
		c.SetLANEvidence(now, n.lanEvidence, netip.MustParseAddr("10.9.0.1"))
	})
	n.w.after(n.interval, func() { n.surveyRegularly(run) })
}
