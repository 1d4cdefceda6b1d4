package membership

import (
	"testing"
	"time"
)

// pairWithWitness returns a settled pair under quorum majority, with the holder of bucket 0 and the other director.
func pairWithWitness(t *testing.T, seed uint64, isSingle bool, lease time.Duration) (w *world, owner, standby *simNode) {
	t.Helper()
	w = newWorld(seed, 2, faults{majority: true, witnesses: 1, single: isSingle, preference: &Preference{}})
	w.lease, w.interval, w.arm = lease, lease/6, lease/3
	w.faults.quickTicks = lease > simLease
	w.settle(t, 5*time.Second+w.randomDuration(10*lease, 12*lease))
	if w.nodes[0].kernel.open.Has(0) {
		return w, w.nodes[0], w.nodes[1]
	}
	return w, w.nodes[1], w.nodes[0]
}

// Each stall makes the standby miss its majority for one tick.
func TestShortStallsOfAVoterDoNotPreventFailover(t *testing.T) {
	for _, who := range []string{"witness", "standby"} {
		for seed := range uint64(5) {
			w, owner, slow := pairWithWitness(t, seed, true, simLease)
			standby := slow
			if who == "witness" {
				slow = w.nodes[2]
			}
			var stall func()
			stall = func() {
				slow.stalledUntil = w.now + simLease/2
				w.after(simLease, stall)
			}
			stall()
			w.run(w.now + time.Second)
			owner.kill()
			if w.run(w.now + 10*time.Second); !standby.kernel.open.Has(0) {
				t.Errorf("slow %s, seed %d: nobody serves 10 s after the owner's death", who, seed)
			}
		}
	}
}

// A tick that is late by much less than a lease does not keep a MASTER from stepping down in time.
func TestCutOffMasterStepsDownFirstDespiteALateTick(t *testing.T) {
	for _, lease := range []time.Duration{simLease, 3400 * time.Millisecond} {
		for _, isSingle := range []bool{true, false} {
			w, owner, standby := pairWithWitness(t, 1, isSingle, lease)
			owner.inbound.loss, owner.outbound.loss = 1, 1
			closesAt := w.now + owner.core.leaseBackedSince() + owner.core.maxHoldWithoutRenewal() - owner.localTime()
			w.run(closesAt - owner.interval*5/2)
			owner.stalledUntil = w.now + owner.interval*9/4
			for !standby.kernel.open.Has(0) {
				w.run(w.now + time.Millisecond)
			}
			if left := owner.core.ProvisionalUntil() - owner.localTime(); left > 0 && standby.core.ProvisionalUntil() <= standby.localTime() {
				t.Errorf("lease %v, mode single %t: both are MASTER for %v", lease, isSingle, left)
			}
		}
	}
}

// docs/notify.md says that the wait of 3 s does not apply under quorum majority.
func TestNewMasterDoesNotWaitUnderMajority(t *testing.T) {
	w, owner, standby := pairWithWitness(t, 1, false, simLease)
	owner.kill()
	w.settle(t, w.maxOutage())
	if left := standby.core.ProvisionalUntil() - standby.localTime(); left > 0 {
		t.Errorf("the role MASTER waits for another %v", left)
	}
}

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
