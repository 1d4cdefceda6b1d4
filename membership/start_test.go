package membership

import (
	"fmt"
	"testing"
	"time"

	"saru/partition"
)

// startBound is how long a cold start may take: the initial silence, a join, and the
// first assignment.
const startBound = 3 * simLease

// runUntilServed runs the world until all buckets are served, and returns how long that took.
func (w *world) runUntilServed(t *testing.T, within time.Duration) time.Duration {
	t.Helper()
	for start := w.now; ; w.run(w.now + time.Millisecond) {
		var all partition.Set
		for _, n := range w.nodes {
			all = all.Union(n.kernel.admittedBuckets(w.now))
		}
		switch {
		case len(w.failures) > 0 || w.now-start > within:
			t.Fatalf("not all is served after %v: %v %v\n%s", w.now-start, w.bucketCounts(), w.failures, w.dump())
		case all == w.allBuckets:
			return w.now - start
		}
	}
}

// All nodes start at once, as after a power failure. None waits for a serving
// director.
func TestClusterServesSoonAfterColdStart(t *testing.T) {
	for name, f := range map[string]faults{"lan": {}, "majority": {majority: true, witnesses: 1}} {
		for _, directors := range []int{1, 2, 5} {
			w := settledWorld(t, directors, f)
			for _, n := range w.nodes {
				n.kill()
			}
			w.run(w.now + time.Minute)
			for _, n := range w.nodes {
				n.start()
			}
			took := w.runUntilServed(t, startBound)
			t.Logf("%s, %d directors: all is served after %v", name, directors, took)
			w.settle(t, 5*time.Second)
			for i, n := range w.bucketCounts()[:directors] {
				if n < w.buckets/directors {
					t.Errorf("%s: d%d has %d of %d buckets", name, i, n, w.buckets)
				}
			}
		}
	}
}

// A sole director serves at once after a restart, even if its syncd is not synced.
// Beside a serving director it waits for syncd.
func TestNewcomerWaitsForSyncdOnlyIfAnotherServes(t *testing.T) {
	w := settledWorld(t, 1, faults{})
	n := w.nodes[0]
	n.neverSynced = true
	n.kill()
	w.run(w.now + time.Second)
	n.start()
	t.Logf("a sole director serves %v after its restart", w.runUntilServed(t, startBound))

	w = settledWorld(t, 2, faults{})
	n = w.nodes[0]
	n.neverSynced = true
	n.kill()
	w.settle(t, time.Second)
	n.start()
	w.settle(t, 10*time.Second)
	w.wantBucketCounts(t, "one without the connections, beside one that serves", 0, 16)
	if s := n.core.Snapshot(n.localTime()); s.State != Joining || s.Why == "" {
		t.Errorf("it is %v because %q", s.State, s.Why)
	}
	w.nodes[1].kill()
	t.Logf("it serves %v after the other's death", w.runUntilServed(t, startBound))
}

// rollingRestart lets one node after another leave and start again. It calls beforeStart
// before each start. No flow may notice.
func (w *world) rollingRestart(t *testing.T, beforeStart func(n *simNode)) {
	t.Helper()
	for _, n := range w.nodes {
		n.call(func(c *Core, now time.Duration) { c.Leave(now) })
		for end := w.now + 10*time.Second; !n.core.HasLeft(); w.run(w.now + time.Millisecond) {
			if w.now > end {
				t.Fatalf("%s does not leave\n%s", n.name, w.dump())
			}
		}
		n.kill()
		w.settle(t, 500*time.Millisecond)
		beforeStart(n)
		n.start()
		w.settle(t, 4*time.Second)
	}
	if w.longestGap > gapBound {
		t.Errorf("a move left a bucket without an acceptor for %v", w.longestGap)
	}
}

// A cluster is upgraded to the next version, one node after another, under both quorums. All
// buckets are served all the time.
func TestRollingUpgradeLeavesNoGap(t *testing.T) {
	for _, f := range []faults{{plannedOnly: true}, {plannedOnly: true, majority: true, witnesses: 1}} {
		w := settledWorld(t, 3, f)
		w.rollingRestart(t, func(n *simNode) { n.upgradeAtStart = true })
		for i, n := range w.nodes {
			if open := w.bucketCounts()[i]; !n.nextVersion || n.witness != (open == 0) {
				t.Errorf("%s: newer %v, with %d buckets", n.name, n.nextVersion, open)
			}
		}
	}
}

// One voter is added, and then another is removed, on one node after another. Any two
// majorities always share a voter, and a majority is always available.
func TestVotersChangeOneAtATime(t *testing.T) {
	w := newWorld(3, 3, faults{majority: true, witnesses: 1, plannedOnly: true})
	lists := [][]NodeID{
		{ID("d0"), ID("d1"), ID("d2")},
		{ID("d0"), ID("d1"), ID("d2"), ID("d3")}, // the witness is added
		{ID("d1"), ID("d2"), ID("d3")},           // a director does not vote any more
	}
	w.voterList = lists[0]
	w.after(0, w.monitor)
	w.settle(t, 5*time.Second)
	for _, list := range lists[1:] {
		w.rollingRestart(t, func(*simNode) { w.voterList = list })
		for i, n := range w.bucketCounts()[:3] {
			if n < 5 {
				t.Errorf("voters %v: d%d has %d buckets", list, i, n)
			}
		}
	}
	if s := w.nodes[0].core.Snapshot(w.nodes[0].localTime()); s.Have != 3 || s.Need != 2 {
		t.Errorf("%d of %d voters are heard", s.Have, s.Need)
	}
}

// A machine dies, and another takes its name. The new machine serves as the same director once
// the promises to the dead one have lapsed.
func TestReplacementMachineServesUnderTheSameName(t *testing.T) {
	for _, f := range []faults{{clone: true}, {clone: true, majority: true}} {
		w := newWorld(5, 3, f)
		spare := w.nodes[2]
		// The spare machine has a name of its own until it is needed.
		spare.name = "d9"
		w.voterList = nil
		if f.majority {
			w.voterList = []NodeID{ID("d0"), ID("d1"), ID("d9")}
		}
		w.after(0, w.monitor)
		w.settle(t, 5*time.Second)
		dead := w.nodes[0]
		dead.kill()
		spare.kill()
		// The promises to the dead director are still in force after this time.
		w.run(w.now + 100*time.Millisecond)
		spare.name = dead.name
		spare.start()
		w.run(w.now + 5*time.Second)
		if len(w.failures) > 0 {
			t.Fatal(w.failures)
		}
		w.checkAllServed()
		w.wantBucketCounts(t, "a new machine under the old name", 0, 8, 8)
		if s := spare.core.Snapshot(spare.localTime()); s.Stats.OwnName != 0 {
			t.Errorf("it takes the dead one for a clone: %+v", s.Stats)
		}
	}
}

// An interface that is put into a bridge still sends, but receives nothing. Of two
// directors, the sound one would conclude that nobody hears it, and close.
func TestSendOnlyInterfaceDoesNotCloseHealthyPeer(t *testing.T) {
	for directors := 2; directors <= 3; directors++ {
		for phase := time.Duration(0); phase < simLease/3; phase += simLease / 20 {
			t.Run(fmt.Sprint(directors, "/", phase), func(t *testing.T) {
				w := settledWorld(t, directors, faults{})
				w.run(w.now + phase)
				broken, sound := w.nodes[0], w.nodes[1]
				kept := sound.kernel.admittedBuckets(w.now)
				broken.setCarrier(false)
				for _, n := range w.nodes {
					w.setPaths(broken, n, true)
				}
				for end := w.now + 2*simLease; w.now < end; w.run(w.now + time.Millisecond) {
					if lost := kept.Minus(sound.kernel.admittedBuckets(w.now)); !lost.Empty() {
						t.Fatalf("the sound director closed %v\n%s", lost, w.dump())
					}
				}
				w.settle(t, 0)
				broken.setCarrier(true)
				if w.settle(t, 5*time.Second); w.bucketCounts()[0] == 0 {
					t.Errorf("shares after the repair: %v", w.bucketCounts())
				}
			})
		}
	}
}

// The restarted owner may not vote for a lease wait. The standby must not have to wait for that.
func TestQuickRestartOfOwnerDoesNotDelayTakeover(t *testing.T) {
	for seed := range uint64(5) {
		p := newLinkPair(t, seed, 10*simLease, true)
		p.owner.kill()
		p.after(p.lease/3, p.owner.start)
		if took := p.runUntilStandbyServes(time.Minute); took > LeaseWait(p.lease)*101/100+gapBound {
			t.Errorf("seed %d: the takeover needs %v", seed, took)
		}
	}
}

// A conversion promises that a stall of four fifths of its long lease runs no script.
func TestOwnerKeepsShareThroughStallOfFourFifthsOfLongLease(t *testing.T) {
	for seed := range uint64(20) {
		p := newLinkPair(t, seed, 3400*time.Millisecond, true)
		events := p.owner.collectEvents()
		p.owner.stalledUntil = p.now + p.lease*4/5*99/100
		p.settle(t, 3*p.lease)
		if closed := eventsOfKind(*events, Closed); len(closed) > 0 {
			t.Errorf("seed %d: %v", seed, closed)
		}
	}
}

// restartStandbyFirst restarts a pair whose preferred director is d1, and starts that one late.
// configure gets each director right after its start.
func restartStandbyFirst(t *testing.T, lateBy time.Duration, configure func(n *simNode)) (w *world, standbyEvents *[]Event) {
	t.Helper()
	w = newConvertedPair(t, 1, false).world
	w.faults.preference = &Preference{Order: []string{"d1"}, Failback: true}
	standby, preferred := w.nodes[0], w.nodes[1]
	standby.kill()
	preferred.kill()
	w.run(w.now + time.Minute)
	standby.start()
	configure(standby)
	standbyEvents = standby.collectEvents()
	w.run(w.now + lateBy)
	preferred.start()
	configure(preferred)
	return w, standbyEvents
}

// The standby's script for MASTER may promote a database, which a failback does not undo.
func TestStandbyDoesNotOwnShareForAMomentAtCommonStart(t *testing.T) {
	for _, priorities := range [][]int{nil, {101, 100}} {
		for _, lateBy := range []time.Duration{200 * time.Millisecond, time.Second, 2 * time.Second} {
			w, events := restartStandbyFirst(t, lateBy, func(n *simNode) {
				n.call(func(c *Core, now time.Duration) { c.SetPriorities(now, priorities) })
			})
			w.runUntilServed(t, 2*convertedLease)
			w.settle(t, 3*convertedLease)
			w.wantBucketCounts(t, "after the start", 0, simBuckets)
			if opened := eventsOfKind(*events, Opened); len(opened) > 0 {
				t.Errorf("priorities %v, %v late: the standby had the share: %v", priorities, lateBy, opened)
			}
		}
	}
}

func TestStandbyServesIfPreferredDirectorNeverFinishesJoining(t *testing.T) {
	w, _ := restartStandbyFirst(t, time.Second, func(n *simNode) {
		if n.name == "d1" {
			n.core.join.addressConflictAt = n.localTime() + time.Hour
		}
	})
	w.runUntilServed(t, 3*convertedLease)
	w.wantBucketCounts(t, "beside a director that keeps joining", simBuckets, 0)
}
