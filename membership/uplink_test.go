package membership

import (
	"slices"
	"testing"
	"time"
)

// A rack loses its power, with a standby and the active router. The other router needs 5 s.
func TestDeathOfStandbyAndRouterDoesNotCloseOwner(t *testing.T) {
	for _, directors := range []int{2, 3} {
		w := newWorld(1, directors, faults{router: true, single: true, preference: &Preference{}})
		w.settle(t, 6*time.Second)
		owner := w.nodes[0]
		for _, n := range w.nodes {
			if n.kernel.open.Has(0) {
				owner = n
			}
		}
		events := owner.collectEvents()
		w.nodes[(owner.index+1)%directors].kill()
		w.faults.router = false
		w.run(w.now + 5*time.Second)
		w.faults.router = true
		gap := w.runMeasuringGaps(5 * time.Second)
		if closed := eventsOfKind(*events, Closed); len(closed) > 0 || gap > 0 {
			t.Errorf("%d directors: %v; nobody serves for %v after the router's return", directors, closed, gap)
		}
	}
}

// Routers limit the ARP requests that reach their CPU, and all survivors ask at once.
func TestRouterThatLimitsARPDoesNotDelayFailover(t *testing.T) {
	const perSecond, burst = 20, 10
	for seed := range uint64(4) {
		w := newWorld(seed, 16, faults{router: true})
		tokens, filledAt := float64(burst), time.Duration(0)
		w.routerReply = func() (time.Duration, bool) {
			tokens = min(burst, tokens+perSecond*(w.now-filledAt).Seconds())
			filledAt = w.now
			if tokens < 1 {
				return 0, false
			}
			tokens--
			return 0, true
		}
		w.settle(t, w.randomDuration(6*time.Second, 7*time.Second))
		w.nodes[seed].kill()
		if gap := w.runMeasuringGaps(5 * time.Second); gap > simLease {
			t.Errorf("seed %d: unserved for %v after the end of the lease", seed, gap)
		}
	}
}

// singleOwner returns a settled cluster in mode single, and its owner.
func singleOwner(t *testing.T, seed uint64, directors int) (*world, *simNode) {
	t.Helper()
	w := newWorld(seed, directors, faults{router: true, single: true, preference: &Preference{}})
	w.settle(t, w.randomDuration(6*time.Second, 7*time.Second))
	return w, w.nodes[slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.kernel.open.Has(0) })]
}

// The directors ask only twice a second by then, so a standby may hear the router well before the owner.
func TestReturnOfRouterDoesNotCloseOwner(t *testing.T) {
	for seed := range uint64(40) {
		directors := 3 + int(seed%2)
		w, owner := singleOwner(t, seed, directors)
		events := owner.collectEvents()
		w.nodes[(owner.index+1)%directors].kill()
		w.faults.router = false
		w.run(w.now + w.randomDuration(5*time.Second, 7*time.Second))
		w.faults.router = true
		w.settle(t, 3*time.Second)
		if closed := eventsOfKind(*events, Closed); len(closed) > 0 {
			t.Errorf("seed %d: %v", seed, closed)
		}
	}
}

// The caller postpones gratuitous ARP by HearsNothing. It would draw the clients away from the successor.
func TestReplacedOwnerBehindOneWayUplinkHearsNothing(t *testing.T) {
	w, owner := singleOwner(t, 1, 3)
	w.faults.cuts = true
	successor, neighbour := w.nodes[(owner.index+1)%3], w.nodes[(owner.index+2)%3]
	if owner.core.HearsNothing() {
		t.Fatal("a healthy owner hears nothing")
	}
	m := momentWatch{world: w}
	m.setTrunk([]*simNode{successor}, []*simNode{owner, neighbour}, false, true)
	w.run(w.now + 2*minPoorLinkSilence)
	if !successor.kernel.open.Has(0) {
		t.Fatalf("the director with the router has not taken over: %v", w.failures)
	}
	if owner.core.OwnsUntil() > owner.localTime() && !owner.core.HearsNothing() {
		t.Error("the replaced owner goes on announcing the addresses")
	}
}
