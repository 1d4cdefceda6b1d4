package membership

import (
	"testing"
	"time"
)

// Cuts that last. The worlds of TestSimulation judge a cluster after its
// network has healed; here it must serve while the cut goes on.

// cutOff cuts a node off from others, both ways, for good.
func (w *world) cutOff(a int, others ...int) {
	for _, b := range others {
		w.isolate(w.nodes[a], w.nodes[b], true)
	}
}

// loseFrom loses everything that one node sends to another, for good.
func (w *world) loseFrom(from, to int) {
	for p := range w.cut {
		w.cut[p][from][to] = true
	}
}

// heal ends all cuts.
func (w *world) heal() { w.cut = [2][maxSim][maxSim]bool{} }

// together lets time pass, and returns for how much of it d0 and d1 both accepted
// some bucket.
func (w *world) together(d time.Duration) (both time.Duration) {
	const step = time.Millisecond
	for end := w.now + d; w.now < end; {
		w.run(w.now + step)
		if two := w.nodes[0].kernel.accepts(w.now).Intersect(w.nodes[1].kernel.accepts(w.now)); !two.Empty() {
			both += step
		}
	}
	return both
}

// d0 hears d1, but no majority of the voters. Its share goes to d1, also while
// planned moves are frozen.
func TestNoShareWithoutAQuorum(t *testing.T) {
	for _, frozen := range []bool{false, true} {
		w := calm(t, 2, faults{majority: true, witnesses: 3})
		w.nodes[0].does(func(c *Core, now time.Duration) { c.Freeze(now, frozen) })
		w.settle(t, time.Second)
		w.cutOff(0, 2, 3, 4)
		w.run(w.now + 30*time.Second)
		w.want(t, "d0 has no quorum", 0, 16, 0, 0, 0)
	}
}

// d0 and d1 do not hear each other; the witnesses hear both. They split the votes for
// d2's buckets, and one must yield.
func TestSplitVotesEnd(t *testing.T) {
	for seed := range uint64(20) {
		w := newWorld(seed, 3, faults{majority: true, witnesses: 2}, 0)
		w.after(0, w.watch)
		w.settle(t, 6*time.Second)
		w.cutOff(0, 1)
		w.settle(t, 3*time.Second)
		w.nodes[2].kill()
		w.run(w.now + 5*time.Second)
		if n := w.shares(); n[0]+n[1] < w.buckets {
			t.Errorf("seed %d: 5 s after a death two directors have %v of %d buckets", seed, n, w.buckets)
		}
	}
}

// Under lan d0 and d1, which do not hear each other, can gain nothing. d3's buckets go
// to d2, which hears both.
func TestDeathBesideACut(t *testing.T) {
	for _, nodes := range []int{4, 5, 8} {
		w := calm(t, nodes, faults{cuts: true})
		w.cutOff(0, 1)
		w.settle(t, 3*time.Second)
		w.nodes[nodes-1].kill()
		w.settle(t, 2*time.Second)
		w.alive()
		if len(w.bad) > 0 {
			t.Errorf("%d directors: %v", nodes, w.bad)
		}
	}
}

// A claim that stays refused is repeated with the ticks, not at once.
func TestRefusedClaimsAreFew(t *testing.T) {
	for name, f := range map[string]faults{"majority": {majority: true, witnesses: 1}, "lan": {cuts: true}} {
		t.Run(name, func(t *testing.T) {
			w := calm(t, 3-f.witnesses, f)
			w.cutOff(0, 1)
			w.settle(t, time.Second)
			before := w.nodes[0].core.lease.lastSent
			w.settle(t, 10*time.Second)
			if perSecond := (w.nodes[0].core.lease.lastSent - before) / 10; perSecond > 25 {
				t.Errorf("%d heartbeats a second, with 20 ticks", perSecond)
			}
		})
	}
}

// All messages from d0 to d1 are lost, and d2, which hears both, leaves. d1 waits
// until d0's lease has ended. d0 does not renew on d2's earlier answers.
func TestThirdDirectorGoes(t *testing.T) {
	for how, goes := range map[string]func(*simNode){
		"leaves":      func(n *simNode) { n.does(func(c *Core, now time.Duration) { c.Leave(now) }) },
		"steps aside": func(n *simNode) { n.stalled = n.w.now + 2*simLease },
		"dies":        (*simNode).kill,
	} {
		t.Run(how, func(t *testing.T) {
			for seed := range uint64(6) {
				w := newWorld(seed, 3, faults{cuts: true}, 0)
				w.after(0, w.watch)
				w.settle(t, 6*time.Second)
				w.loseFrom(0, 1)
				w.settle(t, 2*time.Second)
				goes(w.nodes[2])
				if both := w.together(12 * time.Second); both > 0 {
					t.Errorf("seed %d: both accept a bucket for %v", seed, both)
				}
			}
		})
	}
}

// Some directors do not hear each other, and one dies. Its buckets soon have an owner
// if some director hears all survivors. The shares are even again once the network
// heals.
func TestWhoeverCanTakesOver(t *testing.T) {
	for seed := range uint64(12) {
		w := newWorld(seed, 4+int(seed%4), faults{cuts: true}, 0)
		w.after(0, w.watch)
		w.settle(t, 6*time.Second)
		for range 1 + w.IntN(3) {
			a := 1 + w.IntN(len(w.nodes)-1)
			b := 1 + (a+w.IntN(len(w.nodes)-2))%(len(w.nodes)-1)
			if w.chance(0.5) {
				w.cutOff(a, b)
			} else {
				w.loseFrom(a, b)
			}
		}
		w.settle(t, 3*time.Second)
		dead := w.nodes[1+w.IntN(len(w.nodes)-1)]
		dead.kill()
		w.settle(t, 5*time.Second)
		if w.alive(); len(w.bad) > 0 {
			t.Fatalf("seed %d: d%d is dead, d0 hears all others: %v", seed, dead.i, w.bad)
		}
		w.heal()
		w.settle(t, DefaultHysteresis+2*time.Second)
		for i, n := range w.shares() {
			if part := w.buckets / (len(w.nodes) - 1); w.nodes[i].up && n != part && n != part+1 {
				t.Errorf("seed %d: shares %v long after the cuts, of %d buckets", seed, w.shares(), w.buckets)
				break
			}
		}
	}
}

// d0 and d2 do not hear d1, and d2 does not hear d3 either, which alone says that it
// hears d1. d3 leaves: d2 cannot know that, and waits until d1's lease has ended.
func TestFarewellThatOnlyOneHears(t *testing.T) {
	for seed := range uint64(4) {
		for wait := LeaseWait(simLease) / 2; wait < 2*LeaseWait(simLease); wait += LeaseWait(simLease) / 2 {
			w := newWorld(seed, 4, faults{cuts: true}, 0)
			w.after(0, w.watch)
			w.settle(t, 6*time.Second)
			w.nodes[3].does(func(c *Core, now time.Duration) { c.Drain(now, true) })
			w.settle(t, 6*time.Second)
			w.loseFrom(1, 0)
			w.loseFrom(1, 2)
			w.loseFrom(3, 2)
			w.run(w.now + wait)
			w.nodes[3].does(func(c *Core, now time.Duration) { c.Leave(now) })
			if w.run(w.now + 2*time.Second); len(w.bad) > 0 {
				t.Errorf("seed %d, %v after the cuts: %v", seed, wait, w.bad)
			}
		}
	}
}

// Two directors do not hear each other, and the voters hear both. They agree on the
// master at once.
func TestMastersDoNotAlternate(t *testing.T) {
	for _, witnesses := range []int{1, 2} {
		w := calm(t, 3, faults{majority: true, witnesses: witnesses})
		made := func() (n uint64) {
			for _, node := range w.nodes {
				n += node.core.stats.AssignmentsMade
			}
			return n
		}
		before := made()
		w.cutOff(0, 1)
		w.settle(t, 10*time.Second)
		if n := made() - before; n > 2 {
			t.Errorf("%d witnesses: %d assignments after a cut that moves nothing", witnesses, n)
		}
	}
}

// Everything from d0 to d1 is lost, so d1 has all. When it dies d0 is alone, and takes
// over as soon as it would without the cut.
func TestDeathOfWhoWasDeaf(t *testing.T) {
	for seed := range uint64(3) {
		w := newWorld(seed, 2, faults{cuts: true}, 0)
		w.after(0, w.watch)
		w.settle(t, 6*time.Second)
		w.loseFrom(0, 1)
		w.settle(t, 3*time.Second)
		w.nodes[1].kill()
		if w.settle(t, LeaseWait(simLease)+2*simInterval); w.shares()[0] != w.buckets {
			t.Errorf("seed %d: d0 has %d of %d buckets", seed, w.shares()[0], w.buckets)
		}
	}
}
