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

// A successor cannot hear the claim of an owner that is cut off.
func TestCutOffOwnerWithResourcesStepsDownAfterHalfALease(t *testing.T) {
	w, owner, _ := pairWithWitness(t, 1, true, simLease)
	owner.core.SetResourceClaim(owner.core.now, true)
	owner.stalledUntil = w.now + simLease*3/5
	w.settle(t, 2*simLease)
	if owner.core.stats.Fences > 0 || owner.core.reporting.closeReason != "" {
		t.Fatalf("a stall within the lease has closed the owner: %s", owner.core.reporting.closeReason)
	}
	owner.inbound.loss, owner.outbound.loss = 1, 1
	if w.run(w.now + simLease/2 + 2*quickWrite); owner.kernel.open.Has(0) {
		t.Error("the owner is still open")
	}
}

// Longer and shorter stalls run no script either. In mode single all nodes stall, and otherwise only the MASTER.
func TestStallOfAboutOneLeaseKeepsRoleBesideWitness(t *testing.T) {
	for seed := range uint64(24) {
		isSingle := seed%2 == 0
		w, owner, _ := pairWithWitness(t, seed, isSingle, simLease)
		stall := w.randomDuration(simLease*7/10, simLease*11/10)
		for _, n := range w.nodes {
			if isSingle || n == owner {
				n.stalledUntil = w.now + stall
			}
		}
		w.run(w.now + stall)
		for end := w.now + 6*simLease; w.now < end; {
			w.run(w.now + time.Millisecond)
			if !owner.reportedOpen.Has(0) && owner.localTime() >= owner.core.ProvisionalUntil() {
				t.Errorf("seed %d: the MASTER steps down after a stall of %v", seed, stall)
				break
			}
		}
	}
}
