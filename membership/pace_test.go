package membership

import (
	"testing"
	"time"
)

// kernelLease returns the two parts of the kernel's lease for an action.
func (n *simNode) kernelLease(a simAction) (armed, confirmed time.Duration) {
	if _, adapts := n.runs().(adaptiveEngine); adapts && a.lease < n.lease {
		return a.lease / 3, a.lease - a.lease/3
	}
	return n.arm, n.lease - n.arm
}

func (n *simNode) tickEvery() time.Duration {
	if e, adapts := n.runs().(adaptiveEngine); adapts {
		return e.Interval()
	}
	return n.interval
}

// pingNow performs the action Ping.
func (n *simNode) pingNow(life int, beat uint64) {
	if w := n.w; w.f.pings && n.pinged() > 0 {
		w.after(w.between(0, time.Millisecond), func() { n.input(life, func() { n.runs().(adaptiveEngine).Pinged(n.local(), beat) }) })
	}
}

func (w *world) wantLease(t *testing.T, when string, want time.Duration) {
	t.Helper()
	for _, n := range w.nodes {
		if n.up && n.core.adaptive.lease != want {
			t.Fatalf("%s: %s has a lease of %v, want %v\n%s", when, n.name, n.core.adaptive.lease, want, w.latest(20))
		}
	}
}

func TestLeaseFollowsLateness(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ late, atOnce, later time.Duration }{
		{15 * ms, 60 * ms, 60 * ms},
		{25 * ms, 90 * ms, 60 * ms},
		{35 * ms, 120 * ms, 60 * ms},
		{50 * ms, 180 * ms, 60 * ms},
		{65 * ms, 300 * ms, 90 * ms},
		{150 * ms, 300 * ms, 180 * ms},
	} {
		w := calm(t, 3, faults{adaptive: true})
		w.wantLease(t, "punctual", 60*ms)
		n := w.nodes[1]
		n.core.cfg.TrustAfter = time.Hour
		w.run(n.nextDue - ms)
		n.stalled = n.nextDue + c.late
		w.run(n.stalled + ms)
		atOnce := n.core.adaptive.lease
		w.settle(t, 2*time.Second)
		if later := n.core.adaptive.lease; atOnce != c.atOnce || later != c.later {
			t.Errorf("%v late: a lease of %v, later %v; want %v and %v", c.late, atOnce, later, c.atOnce, c.later)
		}
	}
}

// Each change is an event, and each return of a lease that is too short another pause.
func TestLeaseDoesNotFlap(t *testing.T) {
	w := calm(t, 3, faults{adaptive: true})
	n, returns := w.nodes[1], 0
	n.core.cfg.TrustAfter = time.Hour
	for range 10 {
		n.stalled = n.nextDue + 25*time.Millisecond
		if w.settle(t, 600*time.Millisecond); n.core.adaptive.lease == shortLease(simLease, 0) {
			returns++
		}
	}
	if returns != 2 { // after 200 and 400 ms
		t.Errorf("the shortest lease came back %d times", returns)
	}
}

func TestTwoAloneKeepTheLongLease(t *testing.T) {
	calm(t, 2, faults{adaptive: true, pings: true}).wantLease(t, "without a third party", simLease)
}

func TestAFixedLeaseKeepsAllLong(t *testing.T) {
	w := calm(t, 3, faults{adaptive: true})
	w.nodes[2].kill()
	w.nodes[2].start()
	w.nodes[2].core.cfg.Adaptive = false
	w.settle(t, 5*time.Second)
	w.wantLease(t, "beside a fixed lease", simLease)
}

// diesShortening kills a director between its first short heartbeat and the answers. Its
// kernel still has the long lease.
func diesShortening(_ *testing.T, seed uint64, mut mutant) *world {
	w := newWorld(seed, 3, faults{adaptive: true}, mut)
	n := w.nodes[0]
	for w.run(time.Second); n.core.adaptive.lease == simLease && len(w.bad) == 0; w.run(w.now + 20*time.Microsecond) {
		if w.now > 10*time.Second {
			w.fail("the lease stays long")
		}
	}
	n.kill()
	w.run(w.now + time.Second)
	return w
}

// briefSplit parts one or two directors from the others, for less than the long lease. That
// never leads to two acceptors with a fixed lease, so nothing is excused.
func briefSplit(_ *testing.T, seed uint64, mut mutant) *world {
	w := newWorld(seed, 4, faults{adaptive: true}, mut)
	w.run(4 * time.Second)
	side := 1 + int(seed%2)
	w.lose = func(from, to *simNode, _ []byte) bool { return (from.i < side) != (to.i < side) }
	w.run(w.now + simLease*2/3)
	w.lose = nil
	w.run(w.now + 4*time.Second)
	w.alive()
	return w
}

// changesSides cuts one director off until it is replaced. Then a second director joins its
// side, with promises that have lapsed. All is over within the long lease.
func changesSides(_ *testing.T, seed uint64, mut mutant) *world {
	w := newWorld(seed, 4, faults{adaptive: true, single: true, prefer: &Preference{Order: []string{"d0", "d3"}, Failback: true}}, mut)
	w.run(6 * time.Second)
	for _, sides := range [][4]int{{1, 0, 0, 0}, {1, 2, 0, 0}, {1, 1, 0, 0}} {
		w.lose = func(from, to *simNode, _ []byte) bool {
			return sides[from.i] != sides[to.i] && (from.i != 1 || to.i != 0)
		}
		w.run(w.now + 95*time.Millisecond)
	}
	w.lose = nil
	w.run(w.now + time.Second)
	return w
}

// linkFlaps stops the switch between two directors. Their ping node is back before they hear
// each other.
func linkFlaps(_ *testing.T, seed uint64, mut mutant) *world {
	w := newWorld(seed, 2, faults{adaptive: true, pings: true, trustPing: true}, mut)
	w.run(4 * time.Second)
	w.lose = func(_, _ *simNode, _ []byte) bool { return true }
	for _, answers := range []int{0, 2} {
		w.nodes[0].answers, w.nodes[1].answers = answers, answers
		w.run(w.now + 80*time.Millisecond)
	}
	w.lose = nil
	w.run(w.now + time.Second)
	w.alive()
	return w
}
