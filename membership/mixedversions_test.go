//go:build released

package membership

import (
	"testing"
	"time"
)

func TestMixedVersions(t *testing.T) {
	for name, r := range map[string]*release{"0.1.0": release010, "0.2.0": release020} {
		t.Run("drains and deaths beside "+name, func(t *testing.T) { drainsAndDeaths(t, r) })
		t.Run("a death beside a cut and "+name, func(t *testing.T) { deathBesideACut(t, r) })
	}
	t.Run("short leases beside 0.1.0", releasedJoinsShortLeases)
	t.Run("a change of division beside 0.1.0", changeBeside010)
	t.Run("a change of division beside 0.2.0", changeBeside020)
}

// Half of the nodes are of a release. They share evenly under one master,
// each can drain without a gap and come back, and the others take over when one dies.
func drainsAndDeaths(t *testing.T, r *release) {
	for _, f := range []faults{{}, {majority: true, witnesses: 1}, {adaptive: true}} {
		for seed := range uint64(2) {
			directors := 2 + int(seed)
			w := newWorld(seed, directors, f, 0)
			for i, n := range w.nodes {
				if i%2 == int(seed) {
					n.older = r
				}
			}
			w.after(0, w.watch)
			w.settle(t, 6*time.Second)
			w.even(t, "at the start")
			w.f.steady = true
			for _, n := range w.nodes[:directors] {
				drain := func(on bool) {
					n.input(n.life, func() { n.runs().Drain(n.local(), on) })
					w.settle(t, 5*time.Second)
				}
				if drain(true); w.shares()[n.i] != 0 {
					t.Errorf("%s drains: %v", n.name, w.shares())
				}
				drain(false)
				w.even(t, "when it is back")
			}
			if w.worstGap > gapBound {
				t.Errorf("a move left a bucket without an acceptor for %v", w.worstGap)
			}
			w.f.steady = false
			for _, n := range w.nodes[:directors] {
				n.kill()
				w.settle(t, w.outage())
				w.alive()
				n.start()
				w.settle(t, 5*time.Second)
				w.even(t, "after a death")
			}
		}
	}
}

// A director of 0.1.0 joins three whose lease is short, as one of them dies.
func releasedJoinsShortLeases(t *testing.T) {
	for seed := range uint64(4) {
		w := newWorld(seed, 4, faults{adaptive: true, majority: seed%2 == 1}, 0)
		w.run(time.Second)
		old := w.nodes[3]
		old.kill()
		w.settle(t, 2*time.Second)
		w.wantLease(t, "among themselves", shortLease(simLease, 0))
		old.older = release010
		old.start()
		w.after(w.between(0, 2*simLease), w.nodes[0].kill)
		w.settle(t, 2*time.Second)
		w.wantLease(t, "beside the released version", simLease)
	}
}

// even sees that all directors have their part.
func (w *world) even(t *testing.T, when string) {
	t.Helper()
	directors := len(w.nodes) - w.f.witnesses
	for i, n := range w.shares()[:directors] {
		if n < w.buckets/directors {
			t.Fatalf("%s d%d has %d of %d buckets\n%s", when, i, n, w.buckets, w.dump())
		}
	}
}

// Under majority d0 and d1 do not hear each other, and d3 dies. Somebody leads, whichever of
// them are of the release (o) and of this one (n).
func deathBesideACut(t *testing.T, r *release) {
	for _, versions := range []string{"nnon", "onnn", "nooo"} {
		w := newWorld(7, 4, faults{majority: true, witnesses: 1}, 0)
		for i, v := range versions {
			if v == 'o' {
				w.nodes[i].older = r
			}
		}
		w.settle(t, 4*time.Second)
		for _, n := range w.nodes[1:4] { // the lower the number, the more senior
			n.kill()
			n.start()
			w.settle(t, 3*time.Second)
		}
		w.cutOff(0, 1)
		w.settle(t, 3*time.Second)
		w.nodes[3].kill()
		if d := w.dark(5 * time.Second); d > w.outage() || len(w.bad) > 0 {
			t.Errorf("%s: buckets are unserved for %v %v", versions, d, w.bad)
		}
	}
}

// No change begins beside a director or witness of 0.1.0. If such a director comes up in the
// middle of one, the others end it one way or the other. Later it joins with the new division.
func changeBeside010(t *testing.T) {
	restart := func(n *simNode) { n.kill(); n.older = release010; n.start() }
	for _, older := range []int{1, 2} {
		w := calm(t, 2, faults{services: true, majority: true, witnesses: 1})
		restart(w.nodes[older])
		w.settle(t, 3*time.Second)
		w.worstFlow = 0
		w.wishAll(1)
		if w.settle(t, 2*time.Second); w.worstFlow > 0 || w.nodes[0].core.Division().Rigid != w.nodes[older].name {
			t.Errorf("beside d%d flows were refused for %v: %+v", older, w.worstFlow, w.nodes[0].core.Division())
		}
	}
	for name, f := range quorums {
		for step := StepAble; step <= StepAsksNext; step++ {
			w := calm(t, 3, f)
			w.wishAll(1)
			w.reach(w.nodes[0], step)
			w.wish[2] = 0
			restart(w.nodes[2])
			if w.settle(t, 3*time.Second); w.worstFlow > w.outage() {
				t.Errorf("%s, step %d: flows were refused for %v", name, step, w.worstFlow)
			}
			w.wish[2] = w.nodes[0].core.cfg.Shape - firstShape
			restart(w.nodes[2])
			w.settle(t, 3*time.Second)
			w.even(t, "after the change")
		}
	}
}

// A node of 0.2.0 takes part in a change of division, so no flow is refused.
func changeBeside020(t *testing.T) {
	for name, f := range quorums {
		for _, older := range []int{0, 2} {
			w := calm(t, 3, f)
			n := w.nodes[older]
			n.kill()
			n.older = release020
			n.start()
			w.settle(t, 3*time.Second)
			w.worstFlow = 0
			w.wishAll(1)
			if w.settle(t, 10*time.Second); w.worstFlow > gapBound {
				t.Errorf("%s, beside d%d: flows were refused for %v", name, older, w.worstFlow)
			}
			for _, n := range w.nodes[:3] {
				if d := n.divider().Division(); d.Shape != firstShape+1 || d.UnderWay {
					t.Errorf("%s, beside d%d: %s has the division %+v", name, older, n.name, d)
				}
			}
		}
	}
}
