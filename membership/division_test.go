package membership

import (
	"encoding/hex"
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"saru/partition"
)

var quorums = map[string]faults{
	"lan":      {services: true, skew: 9 * time.Millisecond},
	"majority": {services: true, skew: 9 * time.Millisecond, majority: true},
}

// wishAll gives all directors the same services.
func (w *world) wishAll(wish uint64) {
	for i := range w.wish {
		w.wish[i] = wish
	}
}

// reach runs the world until n has just taken a step, or a later one.
func (w *world) reach(n *simNode, step Step) {
	for end := w.now + 10*time.Second; n.core.division.step < step && len(w.bad) == 0; w.run(w.now + 10*time.Microsecond) {
		if w.now > end {
			w.fail("%s does not reach step %d", n.name, step)
		}
	}
}

func (w *world) wantDivided(t *testing.T, within time.Duration) {
	t.Helper()
	w.run(w.now + within)
	w.divided()
	w.settle(t, 0)
}

func TestChangeWaitsForAllAndForAThaw(t *testing.T) {
	for name, f := range quorums {
		f.steady = true
		w := calm(t, 3, f)
		w.worstFlow, w.wish[0], w.wish[1] = 0, 1, 1
		w.settle(t, time.Second)
		w.nodes[0].does(func(c *Core, now time.Duration) { c.Freeze(now, true) })
		w.wishAll(1)
		if w.settle(t, time.Second); w.worstFlow > 0 {
			t.Errorf("%s: the change began too soon", name)
		}
		w.nodes[0].does(func(c *Core, now time.Duration) { c.Freeze(now, false) })
		if w.wantDivided(t, time.Second); w.worstFlow == 0 || w.worstFlow > 20*time.Millisecond {
			t.Errorf("%s: flows of the changed service were refused for %v", name, w.worstFlow)
		}
	}
}

// A death at any step refuses no flow for longer than a death without a change.
func TestDeathInAChange(t *testing.T) {
	for name, f := range quorums {
		for step := StepPrepared; step <= StepAsksNext; step++ {
			for victim := range 3 {
				w := calm(t, 3, f)
				w.wishAll(1)
				w.reach(w.nodes[0], step)
				w.nodes[victim].kill()
				if w.wantDivided(t, 5*time.Second); w.worstFlow > LeaseWait(w.lease)+w.interval+gapBound {
					t.Errorf("%s, d%d dies at step %d: flows were refused for %v", name, victim, step, w.worstFlow)
				}
			}
		}
	}
}

// A director that stalls at any step may come back with a division that the others have given
// up. That costs them no bucket.
func TestStallInAChange(t *testing.T) {
	first, n := seeds(t, 36)
	for seed := first; seed < first+n; seed++ {
		w := newWorld(seed, 3, faults{services: true, adaptive: seed%4 != 0, majority: seed%3 == 0, skew: time.Millisecond}, 0)
		w.settle(t, 4*time.Second)
		w.wishAll(1)
		for _, n := range w.nodes {
			n.core.cfg.BarrierWait = 250 * time.Millisecond // some are never answered
		}
		w.reach(w.nodes[0], StepAble+Step(w.IntN(3)))
		w.nodes[0].stalled = w.now + w.between(0, w.lease*3/2)
		w.wantDivided(t, 2*time.Second+DefaultLinger)
		for _, o := range w.nodes[1:] {
			if s := o.core.stats; s.LostGrants+s.Fences > 0 {
				t.Errorf("seed %d: %s lost %d buckets, and was fenced %d times\n%s", seed, o.name, s.LostGrants, s.Fences, w.latest(60))
			}
		}
	}
}

// A director restarts with other services. It stays out until either side's services change.
func TestNewcomerWithOtherServices(t *testing.T) {
	for name, f := range quorums {
		for wish := range uint64(3) {
			w := calm(t, 3, f)
			n := w.nodes[2]
			n.kill()
			w.wish[n.i] = 1
			n.start()
			w.settle(t, 2*time.Second)
			if w.want(t, name, 8, 8, 0); n.core.Why() != reasonOtherDivision {
				t.Errorf("%s: it stays out because %q", name, n.core.Why())
			}
			w.wishAll(wish)
			if w.wantDivided(t, 5*time.Second); slices.Contains(w.shares(), 0) {
				t.Errorf("%s: the shares are %v with equal services", name, w.shares())
			}
		}
	}
}

// Directors that only a witness connects could not end a change, so they do not begin one.
func TestChangeWaitsForACutToHeal(t *testing.T) {
	w := calm(t, 2, faults{services: true, majority: true, witnesses: 1})
	w.isolate(w.nodes[0], w.nodes[1], true)
	w.settle(t, 3*time.Second)
	w.worstFlow = 0
	w.wishAll(1)
	if w.settle(t, 2*time.Second); w.worstFlow > 0 || !w.nodes[0].core.Division().Cut {
		t.Errorf("flows were refused for %v; %+v", w.worstFlow, w.nodes[0].core.Division())
	}
	w.isolate(w.nodes[0], w.nodes[1], false)
	w.wantDivided(t, 5*time.Second)
}

func TestChangeOnTheWire(t *testing.T) {
	hb, ack := samples()["heartbeat"].(*Heartbeat), samples()["ack"].(*Ack)
	hb.Flags, hb.Change, ack.Consent = FlagChange, Change{1, 2, StepAsksBack}, Objects
	for end, m := range map[string]Message{"0000000000000001000000000000000205": hb, golden["ack"] + "02": ack} {
		b := m.Append(nil)
		if back, err := Decode(b); err != nil || !reflect.DeepEqual(back, m) || hex.EncodeToString(b[len(b)-len(end)/2:]) != end {
			t.Errorf("%x decodes to %+v, %v; want %+v, ending in %s", b, back, err, m, end)
		}
	}
	hb.Change.Step++
	b := hb.Append(nil)
	if _, err := Decode(b); !errors.Is(err, ErrMalformed) || len(b) != hb.size() {
		t.Errorf("an unknown step: %v; %d bytes, counted as %d", err, len(b), hb.size())
	}
}

// keptApart restarts a director with other services, where only a witness hears both.
func keptApart(_ *testing.T, seed uint64, mut mutant) *world {
	w := newWorld(seed, 2, faults{services: true, majority: true, witnesses: 1}, mut)
	w.run(3 * time.Second)
	n := w.nodes[1]
	w.isolate(w.nodes[0], n, true)
	n.kill()
	w.wish[n.i] = 1
	n.start()
	w.after(0, func() { w.adversary(6*time.Second, Epoch{}) })
	w.run(6 * time.Second)
	return w
}

// fickle parts two directors that have both divisions, and has each change its mind every few
// milliseconds. Only the witness keeps them from going different ways.
func fickle(_ *testing.T, seed uint64, mut mutant) *world {
	w := newWorld(seed, 2, faults{services: true, majority: true, witnesses: 1, skew: time.Millisecond}, mut)
	w.after(0, w.watch)
	w.run(3 * time.Second)
	w.wishAll(1)
	a, b := w.nodes[0], w.nodes[1]
	w.reach(a, StepAsksNext)
	w.reach(b, StepAsksNext)
	w.lose = func(from, to *simNode, _ []byte) bool { return !from.witness && !to.witness }
	for _, n := range []*simNode{a, b} { // as if the other's pledge had lapsed here
		n.core.voter.divisionPromises = nil
	}
	w.f.slow = 0.3
	for range 40 {
		w.nodes[w.IntN(2)].does(func(c *Core, now time.Duration) {
			if c.division.stage == partition.Both {
				c.division.stageRequestedAt -= 2 * c.maxLeaseWait
				c.Wake(now)
			}
		})
		w.run(w.now + w.between(0, 6*time.Millisecond))
	}
	w.f.slow = 0
	w.run(w.now + time.Second)
	w.lose = nil
	w.run(w.now + 12*time.Second)
	w.divided()
	return w
}
