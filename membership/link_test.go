package membership

import (
	"testing"
	"time"
)

// pairWithRouter returns a settled pair in mode single, with its owner and its standby. The seed
// shifts the present moment against the ticks.
func pairWithRouter(t *testing.T, seed uint64) (w *world, owner, standby *simNode) {
	t.Helper()
	w = newWorld(seed, 2, faults{router: true, cuts: true, single: true, preference: &Preference{}})
	w.after(0, w.monitor)
	w.settle(t, w.randomDuration(4*time.Second, 5*time.Second))
	if w.nodes[0].kernel.open.Empty() {
		return w, w.nodes[1], w.nodes[0]
	}
	return w, w.nodes[0], w.nodes[1]
}

// oneWayCutWithRouter stops the owner's messages to the standby, while both reach the router. The
// standby takes over, and the owner must have closed by then.
func oneWayCutWithRouter(t *testing.T, seed uint64) *world {
	w, owner, standby := pairWithRouter(t, seed)
	w.loseFrom(owner.index, standby.index)
	if both := w.runMeasuringOverlap(3 * time.Second); both > 0 {
		w.fail("both accept for %v", both)
	}
	w.checkAllServed()
	return w
}

// rivalClaimsBehindQueues gives two directors assignments that contradict each other, while the
// messages of both take longer than a lease.
func rivalClaimsBehindQueues(t *testing.T, seed uint64) *world {
	w := newWorld(seed, 2, faults{router: true, queues: true, rogueMaster: true, skew: time.Millisecond})
	w.after(0, w.monitor)
	w.settle(t, 3*time.Second)
	for _, n := range w.nodes {
		n.outbound = linkFault{delay: w.randomDuration(simLease, 2*simLease), since: w.now, fillTime: 4 * simLease}
	}
	w.runRogueMaster(w.now+5*time.Second, Epoch{})
	w.run(w.now + 5*time.Second)
	return w
}

func TestRivalClaimsBehindQueuesMakeNoSecondAcceptor(t *testing.T) {
	for seed := range uint64(3) {
		if w := rivalClaimsBehindQueues(t, seed); len(w.failures) > 0 {
			t.Errorf("seed %d: %v", seed, w.failures)
		}
	}
}

// standbyTurnsDeaf is a world of TestOneDirectorsTroubleCostsOnlyItsOwnClients, for the mutants.
func standbyTurnsDeaf(_ *testing.T, seed uint64) *world {
	return simulateTrouble(seed, troubles["deaf"])
}

func TestOneWayCutWithRouterMakesNoSecondAcceptor(t *testing.T) {
	for seed := range uint64(20) {
		if w := oneWayCutWithRouter(t, seed); len(w.failures) > 0 {
			t.Errorf("seed %d: %v", seed, w.failures)
		}
	}
}

// This is the overlap that rule H11 adds: the owner has renewed its lease without an ack, and its
// daemon dies before the standby's notice can make it close.
func TestUnbackedLeaseOverlapsForLessThanALease(t *testing.T) {
	var longest time.Duration
	for seed := range uint64(30) {
		w, owner, standby := pairWithRouter(t, seed)
		w.loseFrom(owner.index, standby.index)
		w.run(w.now + w.randomDuration(0, simLease))
		owner.kill()
		longest = max(longest, w.runMeasuringOverlap(2*time.Second))
	}
	if longest > simLease/2 {
		t.Errorf("both accept for %v", longest)
	}
}

// notePingReply makes n a director whose ping node has answered.
func (n *simNode) notePingReply() { n.call(func(c *Core, now time.Duration) { c.PingOK(now) }) }

// With ping nodes, an owner that hears nobody must not stay the primary of a database for long.
func TestCutOffOwnerWithPingNodesStepsAside(t *testing.T) {
	for seed := range uint64(20) {
		w, owner, _ := pairWithRouter(t, seed)
		owner.notePingReply()
		owner.inbound.loss, owner.outbound.loss = 1, 1
		if w.run(w.now + minPoorLinkSilence + simLease); !owner.kernel.open.Empty() {
			t.Errorf("seed %d: the owner still has the share", seed)
		}
		w.checkAllServed()
		if len(w.failures) > 0 || owner.core.Why() != reasonHearsNobody {
			t.Errorf("seed %d: %v; the former owner says %q", seed, w.failures, owner.core.Why())
		}
	}
}

func TestRouterDoesNotDelayFailover(t *testing.T) {
	for name, routerDiesBefore := range map[string]time.Duration{"answering": 0, "dead for two seconds": 2 * time.Second} {
		for seed := range uint64(10) {
			w, owner, _ := pairWithRouter(t, seed)
			w.faults.router = routerDiesBefore == 0
			w.settle(t, routerDiesBefore)
			owner.kill()
			w.run(w.now + LeaseWait(simLease) + 15*time.Millisecond)
			if w.checkAllServed(); len(w.failures) > 0 {
				t.Errorf("router %s, seed %d: %v", name, seed, w.failures)
			}
		}
	}
}

// The last director needs no router, however long it is alone.
func TestLoneDirectorServesWithoutRouter(t *testing.T) {
	w, owner, standby := pairWithRouter(t, 1)
	standby.kill()
	w.settle(t, time.Second)
	w.faults.router = false
	if gap := w.runMeasuringGaps(5 * time.Second); gap > 0 || owner.core.stats.Fences > 0 {
		t.Errorf("unserved for %v, after %d fences", gap, owner.core.stats.Fences)
	}
}

// If the owner and every known host die together, the standby cannot tell that from its own
// deafness. It takes over once any host answers.
func TestStandbyTakesOverWhenRouterReturns(t *testing.T) {
	w, owner, standby := pairWithRouter(t, 1)
	w.faults.router = false
	owner.kill()
	if w.run(w.now + 20*time.Second); !standby.kernel.open.Empty() {
		t.Fatal("the standby took over although it heard nobody")
	}
	w.faults.router = true
	w.settle(t, deafLinkCheckInterval+(linkRecoveryLeases+1)*simLease)
}

func TestPairRecoversFromOutageOfWholeLAN(t *testing.T) {
	for seed := range uint64(10) {
		w, _, _ := pairWithRouter(t, seed)
		for _, n := range w.nodes {
			n.inbound.loss = 1
		}
		w.run(w.now + w.randomDuration(time.Second, 8*time.Second))
		for _, n := range w.nodes {
			n.inbound.loss = 0
		}
		if gap := w.runMeasuringGaps(3 * time.Second); gap > time.Second || len(w.failures) > 0 {
			t.Errorf("seed %d: unserved for %v; %v", seed, gap, w.failures)
		}
	}
}

// Clients may fill the owner's own port. A move would only take that load along.
func TestCongestedOwnerKeepsShare(t *testing.T) {
	for seed := range uint64(20) {
		w, owner, standby := pairWithRouter(t, seed)
		queue := linkFault{delay: w.randomDuration(simArm, 3*simLease), since: w.now, fillTime: 2 * time.Second}
		if seed%2 == 0 {
			owner.inbound = queue
		} else {
			owner.outbound = queue
		}
		if gap := w.runMeasuringGaps(10 * time.Second); gap > 0 || !standby.kernel.open.Empty() || len(w.failures) > 0 {
			t.Errorf("seed %d: unserved for %v, and the standby has %q; %v", seed, gap, standby.kernel.open, w.failures)
		}
	}
}

// This is the overlap of a silent link in "Known limits". Its bound is a round trip and one interval.
func TestQueueThatFillsAtOnceOverlapsForOneRoundTrip(t *testing.T) {
	const delay = 375 * time.Millisecond
	for seed := range uint64(10) {
		w := newWorld(seed, 2, faults{router: true})
		w.settle(t, w.randomDuration(5*time.Second, 6*time.Second))
		w.nodes[seed%2].inbound = linkFault{delay: delay}
		if both := w.runMeasuringOverlap(LeaseWait(simLease) - simInterval); both > 0 {
			t.Errorf("seed %d: both accept before a lease of silence", seed)
		}
		if both := w.runMeasuringOverlap(3 * time.Second); both == 0 || both > delay+overlapBound {
			t.Errorf("seed %d: both accept for %v", seed, both)
		}
	}
}

// Switches that inspect ARP disable a port that sends too many requests.
func TestLinkChecksAreRare(t *testing.T) {
	w, owner, standby := pairWithRouter(t, 1)
	checkRate := func(when string, atLeast, atMost int) {
		t.Helper()
		const seconds = 10
		owner.linkChecks = 0
		w.run(w.now + seconds*time.Second)
		if got := owner.linkChecks; got < atLeast || got > atMost {
			t.Errorf("%s: %d requests in %d seconds, want %d to %d", when, got, seconds, atLeast, atMost)
		}
	}
	checkRate("in a steady pair", 9, 10)
	w.loseFrom(owner.index, standby.index)
	checkRate("beside a peer that never answers", 90, 102)
	standby.kill()
	w.run(w.now + time.Second)
	checkRate("alone", 9, 10)
}

// Two directors behind a dead uplink have had no clients, although they are the larger side.
func TestSideWithRouterKeepsItsBucketsAfterSplit(t *testing.T) {
	for seed := range uint64(10) {
		w := newWorld(seed, 3, faults{router: true, cuts: true, syncedTicks: true})
		w.after(0, w.monitor)
		w.settle(t, w.randomDuration(5*time.Second, 6*time.Second))
		serving := w.nodes[seed%3]
		setSplit := func(on bool) {
			for _, n := range w.nodes {
				w.setCut(serving, n, on)
				n.missesRouter = on && n != serving
			}
		}
		setSplit(true)
		w.settle(t, 5*time.Second)
		events := serving.collectEvents()
		// One director's heartbeats cross a tick before the other's, whose buckets it refuses.
		last := w.nodes[(seed+1)%3]
		setSplit(false)
		w.setCut(serving, last, true)
		w.run(w.now - w.now%simInterval + simInterval*3/2)
		w.setCut(serving, last, false)
		w.settle(t, 5*time.Second)
		for _, e := range eventsOfKind(*events, Closed) {
			if e.Why != reasonHandedOver {
				t.Errorf("seed %d: %v", seed, e)
			}
		}
	}
}

// Each reply then arrives just after a later request.
func TestQueueAsLongAsTheRequestsIntervalKeepsTheLinkPoor(t *testing.T) {
	for delay := routineLinkCheckInterval; delay < routineLinkCheckInterval+3*simInterval; delay += simInterval / 2 {
		w := newWorld(1, 2, faults{router: true})
		w.run(8 * time.Second)
		sick := w.nodes[1]
		sick.inbound = linkFault{delay: delay, since: w.now, fillTime: 4 * time.Second}
		w.run(w.now + 5*time.Second)
		for end := w.now + 3*minLinkMissMemory; w.now < end; w.run(w.now + w.lease) {
			if !sick.core.HasPoorLink() || !w.nodes[0].core.IsMaster() {
				t.Fatalf("behind a queue of %v the link no longer counts as poor, or nobody leads:\n%s", delay, w.traceTail(5))
			}
		}
	}
}

// The router's first reply leaves a long queue just ahead of the owner's heartbeat.
func TestEndOfStandbysSilenceDoesNotCloseOwner(t *testing.T) {
	if w := simulateTrouble(704, troubles["congested in"]); len(w.failures) > 0 {
		t.Error(w.failures)
	}
}

func TestRoutersDeathAfterCongestionDoesNotCloseSurvivor(t *testing.T) {
	w, owner, standby := pairWithRouter(t, 1)
	for range 2 {
		standby.inbound = linkFault{delay: simLease, since: w.now, fillTime: time.Second}
		w.run(w.now + 3*time.Second)
		standby.inbound = linkFault{}
		w.run(w.now + 2*time.Second)
	}
	w.faults.router = false
	w.run(w.now + 3*time.Second)
	owner.kill()
	w.settle(t, time.Second)
}

func TestLateAckOfDirectorThatGaveWayDelaysNoMove(t *testing.T) {
	if w := simulateTrouble(195, troubles["congested both"]); len(w.failures) > 0 {
		t.Error(w.failures)
	}
}

// In 223 a director restarts during the other's stall. In 270 both restart, and the first one is
// silent for a lease.
func TestPairsBehindQueuesOverlapOnlyWithinKnownLimits(t *testing.T) {
	f := profiles["queues"]
	f.nodes = 2
	for _, seed := range []uint64{223, 270} {
		if w := simulate(seed, f); len(w.failures) > 0 {
			t.Errorf("seed %d: %v", seed, w.failures)
		}
	}
}

// Uploads fill the queues of both directors within a tick, so that neither hears anything for a while.
func TestQueuesThatFillTogetherCloseNoOwner(t *testing.T) {
	for seed := range uint64(20) {
		w, owner, _ := pairWithRouter(t, seed)
		events := owner.collectEvents()
		for _, n := range w.nodes {
			n.inbound = linkFault{delay: 500 * time.Millisecond, since: w.now, fillTime: simInterval}
		}
		w.run(w.now + 5*time.Second)
		if closed := eventsOfKind(*events, Closed); len(closed) > 0 || len(w.failures) > 0 {
			t.Errorf("seed %d: %v %v", seed, closed, w.failures)
		}
	}
}
