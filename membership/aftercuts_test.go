package membership

import (
	"testing"
	"time"

	"saru/partition"
)

// dark lets time pass, and returns for how much of it some bucket had no acceptor that
// clients reach.
func (w *world) dark(d time.Duration) (dark time.Duration) {
	const step = 5 * time.Millisecond
	for end := w.now + d; w.now < end; {
		w.run(w.now + step)
		var open partition.Set
		for _, n := range w.nodes {
			if !n.deaf {
				open = open.Union(n.kernel.accepts(w.now))
			}
		}
		if open != w.all {
			dark += step
		}
	}
	return dark
}

func (w *world) deafen(i int) {
	w.nodes[i].deaf = true
	for _, from := range w.nodes {
		w.way(from, w.nodes[i], false)
	}
}

func (w *world) drains(i int, on bool) {
	w.nodes[i].does(func(c *Core, now time.Duration) { c.Drain(now, on) })
}

// Nothing reaches d0, no client either. The others take its buckets.
func TestDeafDirectorIsReplaced(t *testing.T) {
	for _, nodes := range []int{2, 3, 4, 16} {
		w := calm(t, nodes, faults{cuts: true, pings: true})
		w.deafen(0)
		if d := w.dark(3 * time.Second); d > w.outage() || len(w.bad) > 0 {
			t.Errorf("%d directors: unserved for %v, shares %v %v", nodes, d, w.shares(), w.bad)
		}
	}
}

// d0 drained before d1, and stays empty through a cut in which d1 keeps its quorum.
func TestEmptiedStaysEmpty(t *testing.T) {
	for seed := range uint64(4) {
		w := newWorld(seed+5, 2, faults{majority: true, witnesses: 1}, 0)
		w.after(0, w.watch)
		w.settle(t, 5*time.Second)
		for i := range 2 {
			w.drains(i, true)
			w.settle(t, 5*time.Second)
		}
		w.loseFrom(1, 0)
		w.settle(t, 5*time.Second)
		w.heal()
		if w.settle(t, 5*time.Second); w.shares()[0] != 0 {
			t.Errorf("seed %d: shares %v", seed+5, w.shares())
		}
	}
}

// frozenSplit makes a world in which a drained director is cut off for a second while
// planned moves are frozen. It takes the whole share, and gives it back.
func frozenSplit(t *testing.T, seed uint64, mut mutant) *world {
	w := newWorld(seed, 2+int(seed%2), faults{cuts: true}, mut)
	w.after(0, w.watch)
	w.settle(t, 5*time.Second)
	w.drains(0, true)
	w.settle(t, 5*time.Second)
	w.nodes[1].does(func(c *Core, now time.Duration) { c.Freeze(now, true) })
	w.settle(t, time.Second)
	for _, n := range w.nodes[1:] {
		w.cutOff(0, n.i)
	}
	w.settle(t, time.Second)
	w.heal()
	if w.settle(t, 5*time.Second); w.shares()[0] != 0 {
		w.fail("d0 is drained, and the shares are %v", w.shares())
	}
	return w
}

// shortened makes a world in which one director after another gets a shorter lease. Then a
// death beside a cut is answered as fast as the short lease allows.
func shortened(t *testing.T, seed uint64, mut mutant) *world {
	const long = 3 * time.Second
	w := newWorld(seed, 4, faults{cuts: true}, mut)
	for _, n := range w.nodes {
		n.lease, n.interval, n.arm = long, long/6, long/3
	}
	w.settle(t, 4*long)
	for _, n := range w.nodes {
		n.kill()
		n.lease = 0
		n.start()
		w.run(w.now + 3*long)
	}
	w.cutOff(0, 1)
	w.settle(t, time.Second)
	w.nodes[3].kill()
	if d := w.dark(long); d > w.outage() {
		w.fail("buckets are unserved for %v", d)
	}
	return w
}
