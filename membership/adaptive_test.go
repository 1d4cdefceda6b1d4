package membership

import (
	"testing"
	"time"
)

// kernelLease returns the two parts of the kernel's lease for an action.
func (n *simNode) kernelLease(a simAction) (armed, confirmed time.Duration) {
	if _, adapts := n.activeCore().(adaptiveCore); adapts && a.lease < n.lease {
		return a.lease / 3, a.lease - a.lease/3
	}
	return n.arm, n.lease - n.arm
}

func (n *simNode) tickEvery() time.Duration {
	if e, adapts := n.activeCore().(adaptiveCore); adapts {
		return e.Interval()
	}
	return n.interval
}

// performPing performs the action Ping.
func (n *simNode) performPing(run int, beat uint64) {
	if w := n.w; w.faults.pings && n.pingReplies() > 0 {
		w.after(w.randomDuration(0, time.Millisecond), func() { n.input(run, func() { n.activeCore().(adaptiveCore).Pinged(n.localTime(), beat) }) })
	}
}

func (w *world) wantLease(t *testing.T, when string, want time.Duration) {
	t.Helper()
	for _, n := range w.nodes {
		if n.up && n.core.adaptiveLease.currentLease != want {
			t.Fatalf("%s: %s has a lease of %v, want %v\n%s", when, n.name, n.core.adaptiveLease.currentLease, want, w.traceTail(20))
		}
	}
}

func TestLateTickLengthensAdaptiveLease(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ late, atOnce, later time.Duration }{
		{15 * ms, 60 * ms, 60 * ms},
		{25 * ms, 90 * ms, 60 * ms},
		{35 * ms, 120 * ms, 60 * ms},
		{50 * ms, 180 * ms, 60 * ms},
		{65 * ms, 300 * ms, 90 * ms},
		{150 * ms, 300 * ms, 180 * ms},
	} {
		w := settledWorld(t, 3, faults{adaptive: true})
		w.wantLease(t, "punctual", 60*ms)
		n := w.nodes[1]
		n.core.cfg.TrustAfter = time.Hour
		w.run(n.nextTickAt - ms)
		n.stalledUntil = n.nextTickAt + c.late
		w.run(n.stalledUntil + ms)
		atOnce := n.core.adaptiveLease.currentLease
		w.settle(t, 2*time.Second)
		if later := n.core.adaptiveLease.currentLease; atOnce != c.atOnce || later != c.later {
			t.Errorf("%v late: a lease of %v, later %v; want %v and %v", c.late, atOnce, later, c.atOnce, c.later)
		}
	}
}

// The lease must not flap: each change is an event, and each return to a lease that is too
// short causes another pause.
func TestLeaseDoesNotFlap(t *testing.T) {
	w := settledWorld(t, 3, faults{adaptive: true})
	n, returns := w.nodes[1], 0
	n.core.cfg.TrustAfter = time.Hour
	for range 10 {
		n.stalledUntil = n.nextTickAt + 25*time.Millisecond
		if w.settle(t, 600*time.Millisecond); n.core.adaptiveLease.currentLease == shortLease(simLease, 0) {
			returns++
		}
	}
	// The shortest lease returns after backoffs of 200 and 400 ms.
	if returns != 2 {
		t.Errorf("the shortest lease came back %d times", returns)
	}
}

func TestTwoDirectorsAloneNeverUseShortLease(t *testing.T) {
	settledWorld(t, 2, faults{adaptive: true, pings: true}).wantLease(t, "without a third party", simLease)
}

func TestPeerWithFixedLeaseKeepsAllLeasesLong(t *testing.T) {
	w := settledWorld(t, 3, faults{adaptive: true})
	w.nodes[2].kill()
	w.nodes[2].start()
	w.nodes[2].core.cfg.Adaptive = false
	w.settle(t, 5*time.Second)
	w.wantLease(t, "beside a fixed lease", simLease)
}

// deathWhileShortening kills a director between its first short heartbeat and the answers. Its
// kernel still has the long lease.
func deathWhileShortening(_ *testing.T, seed uint64) *world {
	w := newWorld(seed, 3, faults{adaptive: true})
	n := w.nodes[0]
	for w.run(time.Second); n.core.adaptiveLease.currentLease == simLease && len(w.failures) == 0; w.run(w.now + 20*time.Microsecond) {
		if w.now > 10*time.Second {
			w.fail("the lease stays long")
		}
	}
	n.kill()
	w.run(w.now + time.Second)
	return w
}

// splitBriefly cuts one or two directors off from the others, for less than the long lease.
// With a fixed lease that never leads to an overlap, so no overlap is excused.
func splitBriefly(_ *testing.T, seed uint64) *world {
	w := newWorld(seed, 4, faults{adaptive: true})
	w.run(4 * time.Second)
	side := 1 + int(seed%2)
	w.lose = func(from, to *simNode, _ []byte) bool { return (from.index < side) != (to.index < side) }
	w.run(w.now + simLease*2/3)
	w.lose = nil
	w.run(w.now + 4*time.Second)
	w.checkAllServed()
	return w
}

// directorChangesSides cuts one director off until it is replaced. Then a second director
// joins its side, with promises that have lapsed. All this happens within the long lease.
func directorChangesSides(_ *testing.T, seed uint64) *world {
	w := newWorld(seed, 4, faults{adaptive: true, single: true, preference: &Preference{Order: []string{"d0", "d3"}, Failback: true}})
	w.run(6 * time.Second)
	for _, sides := range [][4]int{{1, 0, 0, 0}, {1, 2, 0, 0}, {1, 1, 0, 0}} {
		w.lose = func(from, to *simNode, _ []byte) bool {
			return sides[from.index] != sides[to.index] && (from.index != 1 || to.index != 0)
		}
		w.run(w.now + 95*time.Millisecond)
	}
	w.lose = nil
	w.run(w.now + time.Second)
	return w
}

// switchStopsBriefly stops the switch between two directors. Their ping node answers again
// before they hear each other.
func switchStopsBriefly(_ *testing.T, seed uint64) *world {
	w := newWorld(seed, 2, faults{adaptive: true, pings: true, trustPing: true})
	w.run(4 * time.Second)
	w.lose = func(_, _ *simNode, _ []byte) bool { return true }
	for _, answers := range []int{0, 2} {
		w.nodes[0].pingNodes, w.nodes[1].pingNodes = answers, answers
		w.run(w.now + 80*time.Millisecond)
	}
	w.lose = nil
	w.run(w.now + time.Second)
	w.checkAllServed()
	return w
}
