package membership

import (
	"time"
)

// endFaults ends all faults, and withdraws the operator's requests.
func (w *world) endFaults() {
	w.faults.drop, w.faults.dup, w.faults.delay = 0, 0, 0
	w.faults.stalls, w.faults.slowFilter, w.faults.faultsInChanges = false, false, false
	w.cut = [2][maxSimNodes][maxSimNodes]bool{}
	w.recordFaultChange()
	for _, n := range w.nodes {
		if !n.up {
			continue
		}
		n.input(n.run, func() {
			n.core.Drain(n.localTime(), false)
			n.core.Freeze(n.localTime(), false)
			n.core.SetDegraded(n.localTime(), false)
		})
	}
}

// injectFaults causes a random fault from time to time, until end.
func (w *world) injectFaults(end time.Duration) {
	if w.setFaultPeriod(w.now < end); w.now >= end {
		w.endFaults()
		return
	}
	w.countMinMoves()
	if w.faults.voterRestarts && w.faults.mixedLeases {
		w.restartVoterOfCutHolder(w.nodes[w.IntN(len(w.nodes))], end)
		// The long wait lets only one voter restart at a time.
		w.after(w.randomDuration(3*w.lease, 5*w.lease), func() { w.injectFaults(end) })
		return
	}
	n := w.nodes[w.IntN(len(w.nodes))]
	run := n.run
	fault := w.IntN(9)
	if w.faults.voterRestarts && w.chance(0.3) {
		w.restartVoterOfCutHolder(n, end)
		fault = -1
	}
	switch fault {
	case 0:
		if w.faults.kills && n.up {
			n.kill()
			back := w.randomDuration(time.Millisecond, 1500*time.Millisecond)
			if w.chance(0.5) {
				back = w.randomDuration(time.Millisecond, 20*time.Millisecond)
			}
			w.after(back, n.start)
		}
	case 1:
		if w.faults.drain && n.up {
			on := w.chance(0.5)
			w.logf(n, "drain %v", on)
			n.input(run, func() { n.core.Drain(n.localTime(), on) })
		}
	case 2:
		if w.faults.flush {
			w.flushRuleset(n)
		}
	case 3, 4:
		w.cutAtRandom(n)
	case 5:
		if w.faults.drain && n.up && !n.leaving && w.chance(0.3) && (!w.faults.plannedOnly || w.canSpare(n)) {
			w.logf(n, "leaves")
			n.input(run, func() { n.leaving = true; n.core.Leave(n.localTime()) })
		}
	case 6:
		if w.faults.freezeMachines && n.up && !n.kernel.frozen {
			n.freezeMachine(w.randomDuration(0, 2*time.Second))
		}
	case 7, 8:
		if w.faults.moves && n.up {
			n.input(run, func() { w.causePlannedMove(n) })
		}
	}
	w.after(w.randomDuration(50*time.Millisecond, 700*time.Millisecond), func() { w.injectFaults(end) })
}

// restartVoterOfCutHolder cuts a holder off from one node for a long time. It then cuts the
// holder off from all nodes and stalls it. At that moment it restarts a voter, which forgets
// its promises to the holder.
func (w *world) restartVoterOfCutHolder(holder *simNode, end time.Duration) {
	k := len(w.nodes)
	taker := w.nodes[(holder.index+1+w.IntN(k-1))%k]
	voter := w.nodes[(holder.index+1+w.IntN(k-1))%k]
	w.logf(holder, "is cut from %s, then %s forgets it", taker.name, voter.name)
	w.setCut(holder, taker, true)
	w.after(w.randomDuration(w.lease*4/3, 2*w.lease), func() {
		holder.stalledUntil = max(holder.stalledUntil, w.now+w.randomDuration(0, w.lease*10/3))
		for _, o := range w.nodes {
			w.setCut(holder, o, true)
		}
		if voter != taker && voter.up && w.now < end {
			voter.kill()
			w.after(w.randomDuration(time.Millisecond, 5*time.Millisecond), voter.start)
		}
	})
	w.after(w.randomDuration(w.lease*10/3, w.lease*20/3), func() {
		for _, o := range w.nodes {
			w.setCut(holder, o, false)
		}
	})
}

// causePlannedMove changes a pin, a weight, a degradation or the freeze at n.
func (w *world) causePlannedMove(n *simNode) {
	if w.faults.single && w.chance(0.5) {
		to := w.nodes[w.IntN(len(w.nodes))]
		w.logf(n, "pins %s", to.name)
		n.core.Pin(n.localTime(), to.id())
		return
	}
	switch on := w.chance(0.4); w.IntN(3) {
	case 0:
		n.core.SetWeight(n.localTime(), uint16(1+w.IntN(200)))
	case 1:
		n.core.SetDegraded(n.localTime(), on)
	case 2:
		n.core.Freeze(n.localTime(), on)
		w.logf(n, "freeze %v", on)
	}
}

// canSpare reports whether all other nodes are active, so that n can leave without a gap.
func (w *world) canSpare(n *simNode) bool {
	for _, o := range w.nodes {
		if s := o.core.state; o != n && (!o.up || o.leaving || !s.isActive()) {
			return false
		}
	}
	return !n.witness
}

// runRogueMaster sends random assignments until end, each to some of the nodes.
func (w *world) runRogueMaster(end time.Duration, e Epoch) {
	if w.now >= end {
		return
	}
	e.Term += w.Uint32N(2)
	for _, n := range w.nodes {
		own, _ := n.core.currentEpoch()
		e.Term = max(e.Term, own.Term)
	}
	e.Counter, e.Issuer = e.Counter+1, 99
	for _, n := range w.nodes {
		if !n.up || !w.chance(0.8) {
			continue
		}
		a := &Assignment{Header: w.nodes[0].core.newHeader(), Epoch: e, Shape: n.core.cfg.Shape, Buckets: w.buckets, Owner: make([]uint8, w.buckets)}
		a.From = 1
		for _, n := range w.nodes {
			a.Seats = append(a.Seats, Seat{ID(n.name), n.core.cfg.Incarnation, Epoch{Term: 1}, 100})
		}
		// Each node even gets different owners for the same epoch.
		for b := range a.Owner {
			a.Owner[b] = uint8(w.IntN(len(a.Seats)))
		}
		a.Hash = a.contentHash()
		run := n.run
		w.after(w.randomDuration(0, 20*time.Millisecond), func() {
			n.input(run, func() { n.core.Receive(n.localTime(), a) })
		})
	}
	d := w.randomDuration(0, 30*time.Millisecond)
	if w.chance(0.2) {
		d = w.randomDuration(0, 500*time.Millisecond)
	}
	w.after(d, func() { w.runRogueMaster(end, e) })
}
