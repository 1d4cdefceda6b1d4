package membership

import (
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
