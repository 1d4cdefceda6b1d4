package membership

import "time"

// Faults that last. In the other worlds each ends soon, and most are judged when
// all is well again. Here one fault follows another at some distance, nothing heals
// by itself, and the cluster must serve in between, see watchService.

// outage is for how long a fault may leave a bucket without an acceptor, if a
// director is there that can have it: a silent director is noticed after L_w, and
// the buckets of one that does not answer are promised to it for L_w more. The rest
// is for a tick and for the claims.
func (w *world) outage() time.Duration { return 2*LeaseWait(w.lease) + w.interval + gapBound }

// hardships makes a fault that lasts, lets the cluster find its order, and goes on
// until end.
func (w *world) hardships(end time.Duration) {
	if w.hard(w.now < end); w.now >= end {
		return
	}
	if !w.covered {
		w.fail("not all is served before the first fault")
	}
	w.count()
	w.disturb()
	nodes, fault := len(w.nodes), w.IntN(14)
	if w.f.apart {
		nodes, fault = nodes-w.f.witnesses, []int{0, 7, 8, -1}[fault%4]
	}
	if w.f.strangers && w.chance(0.1) {
		fault = 14
	}
	if w.f.drain && w.chance(0.4) {
		fault = 15
	}
	n := w.nodes[w.IntN(nodes)]
	o := w.nodes[(n.i+1+w.IntN(nodes-1))%nodes]
	switch fault {
	case 0, 1:
		w.sever(n, o, w.chance(0.5))
	case 2: // it has to join behind the cut
		w.sever(n, o, w.chance(0.5))
		n.kill()
		n.start()
	case 3:
		w.logf(n, "hears nobody")
		w.deafen(n.i)
	case 4:
		w.logf(n, "is heard by nobody")
		n.mute = true
		for _, to := range w.nodes {
			w.way(n, to, false)
		}
	case 5:
		w.logf(n, "gets no frames")
		for _, from := range w.nodes {
			w.cut[1][from.i][n.i] = true
		}
	case 6:
		if n.up && !n.witness {
			w.logf(n, "has a carrier: %v", n.unlinked)
			n.link(n.unlinked)
		}
	case 7:
		if n.up {
			n.kill()
		}
	case 8:
		if n.up {
			w.logf(n, "leaves")
			n.does(func(c *Core, now time.Duration) { n.leaving = true; c.Leave(now) })
		}
	case 9:
		if n.up && !n.witness && !n.kernel.frozen {
			d := w.between(0, 3*w.lease)
			n.freeze(d)
			life := n.life
			w.after(d, func() { n.input(life, func() { n.core.Suspended(n.local()) }) })
		}
	case 10:
		n.answers = w.IntN(3)
		w.logf(n, "reaches %d ping nodes", n.answers)
		if w.f.strangers && w.chance(0.5) {
			w.logf(n, "and so do all others") // the ping nodes are at fault
			for _, o := range w.nodes {
				o.answers = n.answers
			}
		}
	case 11:
		if n.up {
			n.does(func(*Core, time.Duration) { w.move(n) })
		}
	case 15:
		if n.up {
			w.logf(n, "drain %v", !n.core.operator.drain)
			n.does(func(c *Core, now time.Duration) { c.Drain(now, !c.operator.drain) })
		}
	case 14:
		w.strange()
	default:
		w.restore()
	}
	w.after(w.between(w.outage(), 4*w.outage()), func() { w.hardships(end) })
}

// strange has somebody without the cluster's key claim a virtual address. A director
// believes that only in its first seconds, as the daemon does.
func (w *world) strange() {
	w.logf(w.nodes[0], "and all others see a stranger")
	for _, n := range w.nodes {
		if n.up && !n.witness && !n.unlinked && w.now-n.born < strangersDelay {
			n.barred = w.now + foreignTimeout*102/100
			n.does(func(c *Core, now time.Duration) { c.NoteAddressConflict(now) })
		}
	}
}

// strangersDelay is how long the daemon believes strangers after its start.
const strangersDelay = 10 * time.Second

// way opens or closes the way from one node to another.
func (w *world) way(from, to *simNode, open bool) {
	if from != to {
		w.cut[0][from.i][to.i], w.cut[1][from.i][to.i] = !open, !open
	}
}

// sever cuts the ways from a to b, and back.
func (w *world) sever(a, b *simNode, both bool) {
	w.logf(a, "cut to %s, both %v", b.name, both)
	w.way(a, b, false)
	if both {
		w.way(b, a, false)
	}
}

// restore ends all that lasts.
func (w *world) restore() {
	w.logf(w.nodes[0], "all cuts heal, and whoever is down starts")
	w.cut = [2][maxSim][maxSim]bool{}
	for _, n := range w.nodes {
		n.answers, n.deaf, n.mute = 2, false, false
		if !n.up {
			n.start()
		} else if n.unlinked {
			n.link(true)
		}
	}
}

// link takes the carrier away from n, or gives it back.
func (n *simNode) link(up bool) {
	n.unlinked, n.deaf, n.mute = !up, false, false
	for _, o := range n.w.nodes {
		n.w.way(n, o, up)
		n.w.way(o, n, up)
	}
	if n.up {
		n.does(func(c *Core, now time.Duration) { c.SetLink(now, up) })
	}
}

// ping asks the ping nodes, as the daemon does.
func (n *simNode) ping(life int) {
	if life != n.life {
		return
	}
	answers := n.pinged()
	if answers == 0 {
		n.pingless = n.w.now
	}
	n.does(func(c *Core, now time.Duration) {
		if c.SetReach(now, answers); answers > 0 {
			c.PingOK(now)
		}
	})
	n.w.after(n.w.lease/3, func() { n.ping(life) })
}

// pinged returns how many ping nodes answer n. A way that is cut between two directors
// says nothing of those to others.
func (n *simNode) pinged() int {
	if n.deaf || n.mute || n.unlinked {
		return 0
	}
	return n.answers
}
