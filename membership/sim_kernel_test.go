package membership

import (
	"time"

	"saru/internal/claim"
	"saru/partition"
)

// A simKernel is one director's kernel. Its state alone decides which packets are admitted.
type simKernel struct {
	open, established partition.Set
	// leaseEndsAt is the true time at which the lease ends.
	leaseEndsAt time.Duration
	// armedUntil has the true time until which each heartbeat can be confirmed.
	armedUntil map[uint64]time.Duration
	// clockRate is the rate of the kernel's clock.
	clockRate float64
	frozen    bool
	// overdueLeaseEndsAt is when the lease has ended that a frozen machine kept for too long.
	overdueLeaseEndsAt time.Duration
	// accountedUntil is the time up to which lastAdmittedAt is correct.
	accountedUntil time.Duration
	// lastAdmittedAt is when each bucket was last admitted.
	lastAdmittedAt [MaxBuckets]time.Duration
	simDivisions
}

func (k *simKernel) admittedBuckets(now time.Duration) partition.Set {
	if k.leaseEndsAt <= now || k.frozen {
		return partition.Set{}
	}
	return k.open
}

func (k *simKernel) establishedBuckets(now time.Duration) partition.Set {
	if k.leaseEndsAt <= now || k.frozen {
		return partition.Set{}
	}
	return k.established
}

// updateAdmitTimes records until when buckets were admitted. Call it before any change of the
// kernel.
func (k *simKernel) updateAdmitTimes(now time.Duration) {
	if until := min(now, k.leaseEndsAt); until > k.accountedUntil && !k.frozen {
		for b := range k.open.All() {
			k.lastAdmittedAt[b] = until
		}
		k.updateFlowAdmitTimes(until)
	}
	k.accountedUntil = now
}

// freezeMachine stops the whole machine for d, including its kernel and its clocks.
func (n *simNode) freezeMachine(d time.Duration) {
	w, k := n.w, &n.kernel
	w.logf(n, "machine frozen for %v", d)
	w.recordFaultChange()
	k.updateAdmitTimes(w.now)
	k.frozen, n.stalledUntil = true, max(n.stalledUntil, w.now+d)
	run := n.run
	w.after(d, func() {
		k.updateAdmitTimes(w.now)
		k.frozen = false
		w.recordFaultChange()
		if run != n.run {
			return
		}
		n.clockLag += time.Duration(float64(d) * n.clockRate)
		// The daemon's timers now expire later.
		n.wakeAt = never
		k.leaseEndsAt += d
		for m := range k.armedUntil {
			k.armedUntil[m] += d
		}
		k.overdueLeaseEndsAt = w.now + n.w.lease + claim.MaxTimerLateness
		w.checkNoOverlap(n, partition.Set{})
	})
}

func (n *simNode) perform(run int, a simAction) {
	w, k := n.w, &n.kernel
	jiffies := func() time.Duration { return w.randomDuration(0, claim.MaxTimerLateness/2) }
	armed, confirmed := n.kernelLease(a)
	switch a.kind {
	case Arm:
		k.armedUntil[a.n] = w.now + trueDuration(armed, k.clockRate) + jiffies()
		for m, t := range k.armedUntil {
			if t < w.now {
				delete(k.armedUntil, m)
			}
		}
	case Send:
		n.transmit(a)
	case Confirm:
		k.updateAdmitTimes(w.now)
		was := k.admittedBuckets(w.now)
		if k.armedUntil[a.n] >= w.now {
			k.leaseEndsAt = w.now + trueDuration(confirmed, k.clockRate) + jiffies()
		}
		w.checkNoOverlap(n, was)
	case Apply:
		n.performApply(run, a.action)
	case Ping:
		n.performPing(run, a.n)
	case CheckLink:
		n.performLinkCheck(run)
	case Enter:
		n.performEnter(run, a.action)
	case Barrier:
		n.performBarrier(run, a.action)
	}
}

// quickWrite is how long a transaction takes if no other program delays it.
const quickWrite = 2 * time.Millisecond

func (n *simNode) performApply(run int, a *Action) {
	w, k := n.w, &n.kernel
	d := w.randomDuration(200*time.Microsecond, quickWrite)
	commits, known := true, true
	if w.faults.slowFilter {
		if w.chance(0.1) {
			d = w.randomDuration(0, 2500*time.Millisecond)
		}
		commits = !w.chance(0.05)
		known = !w.chance(0.05)
	}
	if !a.Rest.Contains(a.Open) {
		w.fail("%s opens %s with rest %s", n.name, a.Open, a.Rest)
	}
	var unheard []*simNode
	if d <= quickWrite {
		unheard = w.holdersAcrossSplit(n, a.Open)
	}
	w.after(d, func() {
		if run != n.run {
			return
		}
		if commits {
			w.logf(n, "kernel open %s rest %s", a.Open, a.Rest)
			w.checkBarrier(n, a.Rest.Minus(k.established).Union(a.Open.Minus(k.open)))
			k.updateAdmitTimes(w.now)
			w.checkLinger(n, k.established.Minus(a.Rest))
			was := k.admittedBuckets(w.now)
			k.open, k.established = a.Open, a.Rest
			w.checkNoOverlap(n, was, unheard...)
		}
		open, rest := k.open, k.established
		w.after(w.randomDuration(0, time.Millisecond), func() {
			n.input(run, func() { n.activeCore().Applied(n.localTime(), open, rest, known) })
		})
	})
}

// flushRuleset empties n's kernel as another program would. The daemon notices within a
// second.
func (w *world) flushRuleset(n *simNode) {
	w.logf(n, "flushed")
	k := &n.kernel
	k.updateAdmitTimes(w.now)
	k.open, k.established, k.leaseEndsAt = partition.Set{}, partition.Set{}, 0
	clear(k.armedUntil)
	run := n.run
	w.after(w.randomDuration(0, time.Second), func() {
		if run == n.run && !n.core.holder.IsApplying() {
			k.updateAdmitTimes(w.now)
			k.open, k.established = partition.Set{}, partition.Set{}
			n.input(run, func() { n.core.NoteTableReplaced(n.localTime()) })
		}
	})
}
