package membership

import "time"

// This file has faults that last. In other worlds each fault ends soon, and most checks run
// when all is well again. Here one fault follows another after a while, and nothing heals by
// itself. The cluster must serve in between: see checkGaps.

// maxOutage returns for how long a fault may leave a bucket unserved, if some director can
// have the bucket. A silent director is noticed after L_w. The buckets of a director that does
// not answer stay promised to it for another L_w. The remainder is for a tick and for the
// claims.
func (w *world) maxOutage() time.Duration { return 2*LeaseWait(w.lease) + w.interval + gapBound }

// injectLastingFaults causes a fault that lasts, lets the cluster recover, and repeats that
// until end.
func (w *world) injectLastingFaults(end time.Duration) {
	if w.setFaultPeriod(w.now < end); w.now >= end {
		return
	}
	if !w.wasFullyServed {
		w.fail("not all is served before the first fault")
	}
	w.countMinMoves()
	w.recordFaultChange()
	nodes, fault := len(w.nodes), w.IntN(14)
	if w.faults.onlyCutsAndExits {
		nodes, fault = nodes-w.faults.witnesses, []int{0, 7, 8, -1}[fault%4]
	}
	if w.faults.addressConflicts && w.chance(0.1) {
		fault = 14
	}
	if w.faults.drain && w.chance(0.4) {
		fault = 15
	}
	n := w.nodes[w.IntN(nodes)]
	o := w.nodes[(n.index+1+w.IntN(nodes-1))%nodes]
	switch fault {
	case 0, 1:
		w.cutPaths(n, o, w.chance(0.5))
	// The node has to join behind the cut.
	case 2:
		w.cutPaths(n, o, w.chance(0.5))
		n.kill()
		n.start()
	case 3:
		w.logf(n, "hears nobody")
		w.deafen(n.index)
	case 4:
		w.logf(n, "is heard by nobody")
		n.mute = true
		for _, to := range w.nodes {
			w.setPaths(n, to, false)
		}
	case 5:
		w.logf(n, "gets no frames")
		for _, from := range w.nodes {
			w.cut[1][from.index][n.index] = true
		}
	case 6:
		if n.up && !n.witness {
			w.logf(n, "has a carrier: %v", n.noCarrier)
			n.setCarrier(n.noCarrier)
		}
	case 7:
		if n.up {
			n.kill()
		}
	case 8:
		if n.up {
			w.logf(n, "leaves")
			n.call(func(c *Core, now time.Duration) { n.leaving = true; c.Leave(now) })
		}
	case 9:
		if n.up && !n.witness && !n.kernel.frozen {
			d := w.randomDuration(0, 3*w.lease)
			n.freezeMachine(d)
			run := n.run
			w.after(d, func() { n.input(run, func() { n.core.Suspended(n.localTime()) }) })
		}
	case 10:
		n.pingNodes = w.IntN(3)
		w.logf(n, "reaches %d ping nodes", n.pingNodes)
		if w.faults.addressConflicts && w.chance(0.5) {
			w.logf(n, "and so do all others") // the ping nodes are at fault
			for _, o := range w.nodes {
				o.pingNodes = n.pingNodes
			}
		}
	case 11:
		if n.up {
			n.call(func(*Core, time.Duration) { w.causePlannedMove(n) })
		}
	case 15:
		if n.up {
			w.logf(n, "drain %v", !n.core.operator.drainRequested)
			n.call(func(c *Core, now time.Duration) { c.Drain(now, !c.operator.drainRequested) })
		}
	case 14:
		w.injectAddressConflict()
	default:
		w.endLastingFaults()
	}
	w.after(w.randomDuration(w.maxOutage(), 4*w.maxOutage()), func() { w.injectLastingFaults(end) })
}

// injectAddressConflict lets a host without the cluster's key claim a virtual address. As in
// the daemon, a director heeds that only in its first seconds.
func (w *world) injectAddressConflict() {
	w.logf(w.nodes[0], "and all others see an address conflict")
	for _, n := range w.nodes {
		if n.up && !n.witness && !n.noCarrier && w.now-n.startedAt < conflictWindow {
			n.conflictUntil = w.now + conflictingNodeTimeout*102/100
			n.call(func(c *Core, now time.Duration) { c.NoteAddressConflict(now) })
		}
	}
}

// conflictWindow is for how long after its start the daemon heeds address conflicts.
const conflictWindow = 10 * time.Second

// setPaths opens or cuts both paths from one node to another.
func (w *world) setPaths(from, to *simNode, open bool) {
	if from != to {
		w.cut[0][from.index][to.index], w.cut[1][from.index][to.index] = !open, !open
	}
}

// cutPaths cuts the paths from a to b, and those back if both is set.
func (w *world) cutPaths(a, b *simNode, both bool) {
	w.logf(a, "cut to %s, both %v", b.name, both)
	w.setPaths(a, b, false)
	if both {
		w.setPaths(b, a, false)
	}
}

// endLastingFaults heals all cuts, and starts the nodes that are down.
func (w *world) endLastingFaults() {
	w.logf(w.nodes[0], "all cuts heal, and whoever is down starts")
	w.cut = [2][maxSimNodes][maxSimNodes]bool{}
	for _, n := range w.nodes {
		n.pingNodes, n.deaf, n.mute = 2, false, false
		if !n.up {
			n.start()
		} else if n.noCarrier {
			n.setCarrier(true)
		}
	}
}

// setCarrier takes the carrier away from n, or gives it back.
func (n *simNode) setCarrier(up bool) {
	n.noCarrier, n.deaf, n.mute = !up, false, false
	for _, o := range n.w.nodes {
		n.w.setPaths(n, o, up)
		n.w.setPaths(o, n, up)
	}
	if n.up {
		n.call(func(c *Core, now time.Duration) { c.SetLink(now, up) })
	}
}

// pingRegularly pings the ping nodes every third of a lease, as the daemon does.
func (n *simNode) pingRegularly(run int) {
	if run != n.run {
		return
	}
	answers := n.pingReplies()
	if answers == 0 {
		n.lastPinglessAt = n.w.now
	}
	n.call(func(c *Core, now time.Duration) {
		if c.SetReach(now, answers); answers > 0 {
			c.PingOK(now)
		}
	})
	n.w.after(n.w.lease/3, func() { n.pingRegularly(run) })
}

// pingReplies returns how many ping nodes answer n. A cut between two directors does not
// affect their paths to the ping nodes.
func (n *simNode) pingReplies() int {
	if n.deaf || n.mute || n.noCarrier {
		return 0
	}
	return n.pingNodes
}
