package membership

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"saru/internal/claim"
	"saru/partition"
	"saru/test/lib/need"
)

// These tests give the rules H10 and H11 a second fault to deal with, such as a weak router.

// A linkPair is a settled pair in mode single, with a router.
type linkPair struct {
	*world
	owner, standby *simNode
}

func newLinkPair(t *testing.T, seed uint64, lease time.Duration, checksLink bool) linkPair {
	t.Helper()
	w := newWorld(seed, 2, faults{router: true, cuts: true, single: true, preference: &Preference{}})
	w.lease, w.interval, w.arm = lease, lease/6, lease/3
	w.faults.quickTicks = lease >= 10*simLease
	w.run(time.Second)
	for _, n := range w.nodes {
		n.core.cfg.ChecksLink = checksLink
	}
	w.settle(t, 10*lease+w.randomDuration(4*time.Second, 5*time.Second))
	if w.nodes[0].kernel.open.Empty() {
		return linkPair{w, w.nodes[1], w.nodes[0]}
	}
	return linkPair{w, w.nodes[0], w.nodes[1]}
}

// replaceRouter installs a router whose answer to each request is decided by answer.
func (p linkPair) replaceRouter(answer func(n *simNode) (lag time.Duration, isAnswered bool)) {
	p.faults.router = false
	for _, n := range p.nodes {
		seen := n.linkChecks
		var poll func()
		poll = func() {
			for ; seen < n.linkChecks; seen++ {
				if lag, isAnswered := answer(n); isAnswered {
					run := n.run
					p.after(lag, func() { n.input(run, func() { n.core.NoteLinkReply(n.localTime()) }) })
				}
			}
			p.after(time.Millisecond, poll)
		}
		poll()
	}
}

// limitRouter makes the router answer each director at most once in the given time.
func (p linkPair) limitRouter(every time.Duration) {
	var answeredAt [2]time.Duration
	p.replaceRouter(func(n *simNode) (time.Duration, bool) {
		if p.now-answeredAt[n.index] < every {
			return 0, false
		}
		answeredAt[n.index] = p.now
		return time.Millisecond, true
	})
}

// checkNoWorse compares the cost of an event with and without the link check.
func checkNoWorse(t *testing.T, lease time.Duration, cost func(p linkPair) time.Duration) {
	t.Helper()
	const seeds, margin = 8, 20 * time.Millisecond
	var longestWith, longestWithout time.Duration
	worse := 0
	for seed := range uint64(seeds) {
		measure := func(checksLink bool) time.Duration {
			p := newLinkPair(t, seed, lease, checksLink)
			d := cost(p)
			if len(p.failures) > 0 {
				t.Fatalf("seed %d: %v", seed, p.failures)
			}
			return d
		}
		with, without := measure(true), measure(false)
		longestWith, longestWithout = max(longestWith, with), max(longestWithout, without)
		if with > without+margin+lease/6 {
			worse++
		}
	}
	result := fmt.Sprintf("worse on %d of %d seeds: up to %v with the link check, %v without", worse, seeds, longestWith, longestWithout)
	if worse > 0 {
		t.Fatal(result)
	}
	t.Log(result)
}

func TestDeathBesideWeakRouter(t *testing.T) {
	for name, weaken := range map[string]func(p linkPair){
		"two answers a second": func(p linkPair) { p.limitRouter(500 * time.Millisecond) },
		"answers after 170 ms": func(p linkPair) {
			p.replaceRouter(func(*simNode) (time.Duration, bool) { return 170 * time.Millisecond, true })
		},
		"drops a third": func(p linkPair) {
			p.replaceRouter(func(*simNode) (time.Duration, bool) { return time.Millisecond, !p.chance(0.33) })
		},
	} {
		t.Run(name+", the standby dies", func(t *testing.T) {
			checkNoWorse(t, simLease, func(p linkPair) time.Duration {
				weaken(p)
				p.run(p.now + 5*time.Second)
				p.standby.kill()
				return p.runMeasuringGaps(5 * time.Second)
			})
		})
		// The standby cannot tell a weak router from a poor link, so it waits as long as VRRP does.
		t.Run(name+", the owner dies", func(t *testing.T) {
			for seed := range uint64(5) {
				p := newLinkPair(t, seed, simLease, true)
				weaken(p)
				p.run(p.now + 5*time.Second)
				p.owner.kill()
				if took := p.runUntilStandbyServes(time.Minute); took > minPoorLinkSilence+simLease {
					t.Errorf("seed %d: the failover takes %v", seed, took)
				}
			}
		})
	}
}

// The router has been gone for a minute when the standby starts, and dies again.
func TestRouterThatDiedLongAgoIsNoEvidence(t *testing.T) {
	checkNoWorse(t, simLease, func(p linkPair) time.Duration {
		p.standby.kill()
		p.run(p.now + 2*time.Second)
		p.faults.router = false
		p.run(p.now + time.Minute)
		p.standby.start()
		p.run(p.now + time.Second)
		p.standby.kill()
		return p.runMeasuringGaps(time.Minute)
	})
}

// "Known limits" allows an outage only if the router and the peer fail within two seconds, or
// one lease and a half.
func TestStandbysDeathSoonAfterRoutersCostsNothing(t *testing.T) {
	for lease, later := range map[time.Duration]time.Duration{simLease: 2 * time.Second, 3 * time.Second: 4500 * time.Millisecond} {
		t.Run(lease.String(), func(t *testing.T) {
			checkNoWorse(t, lease, func(p linkPair) time.Duration {
				p.faults.router = false
				p.run(p.now + later)
				p.standby.kill()
				return p.runMeasuringGaps(time.Minute)
			})
		})
	}
}

// runUntilStandbyServes returns how long it takes until the standby has everything.
func (p linkPair) runUntilStandbyServes(limit time.Duration) time.Duration {
	began := p.now
	for p.now-began < limit && p.standby.kernel.admittedBuckets(p.now) != p.allBuckets {
		p.run(p.now + 5*time.Millisecond)
	}
	return p.now - began
}

func TestUnfitOwnerHandsOverToCongestedStandby(t *testing.T) {
	for name, begin := range map[string]func(c *Core, now time.Duration){
		"degraded": func(c *Core, now time.Duration) { c.SetDegraded(now, true) },
		"tracker":  func(c *Core, now time.Duration) { c.SetTrackerResults(now, 1, false) },
		"drain":    func(c *Core, now time.Duration) { c.Drain(now, true) },
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(3) {
				p := newLinkPair(t, seed, simLease, true)
				p.standby.inbound = linkFault{delay: 120 * time.Millisecond}
				p.run(p.now + 10*time.Second)
				p.owner.call(begin)
				if took := p.runUntilStandbyServes(time.Minute); took > DefaultHysteresis+5*time.Second {
					t.Errorf("seed %d: the standby serves after %v", seed, took)
				}
			}
		})
	}
}

// The operator replugs the cable of a deaf standby, which does not cure it.
func TestRepluggedDeafStandbyStaysOut(t *testing.T) {
	for seed := range uint64(10) {
		p := newLinkPair(t, seed, simLease, true)
		p.standby.inbound.loss = 1
		p.settle(t, 5*time.Second)
		p.standby.call(func(c *Core, now time.Duration) { c.SetLink(now, false) })
		p.settle(t, time.Second)
		p.standby.call(func(c *Core, now time.Duration) { c.SetLink(now, true) })
		p.standby.deaf = true
		if gap := p.runMeasuringGaps(30 * time.Second); gap > 0 || !p.standby.kernel.open.Empty() {
			t.Errorf("seed %d: unserved for %v; the deaf standby has %q; %v", seed, gap, p.standby.kernel.open, p.failures)
		}
	}
}

// The switch forwards nothing for a second, and no carrier is lost.
func TestPauseOfWholeLANMovesNothing(t *testing.T) {
	need.Slow(t)
	pause := func(p linkPair) {
		p.owner.inbound.loss, p.standby.inbound.loss = 1, 1
		p.run(p.now + time.Second)
		p.owner.inbound.loss, p.standby.inbound.loss = 0, 0
	}
	t.Run("gap afterwards", func(t *testing.T) {
		checkNoWorse(t, simLease, func(p linkPair) time.Duration {
			pause(p)
			return p.runMeasuringGaps(5 * time.Second)
		})
	})
	t.Run("owner afterwards", func(t *testing.T) {
		moves := map[bool]int{}
		for _, checksLink := range []bool{true, false} {
			for seed := range uint64(20) {
				p := newLinkPair(t, seed, simLease, checksLink)
				pause(p)
				if p.run(p.now + 10*time.Second); p.owner.kernel.open.Empty() {
					moves[checksLink]++
				}
			}
		}
		if moves[true] > moves[false] {
			t.Errorf("the share moved on %d of 20 seeds with the link check, and on %d without", moves[true], moves[false])
		}
	})
}

// Clients fill the owner's port.
func TestCongestedOwnerWithSecondFault(t *testing.T) {
	congest := func(p linkPair, queue time.Duration) {
		p.owner.inbound = linkFault{delay: queue, since: p.now, fillTime: 2 * time.Second}
		p.run(p.now + 5*time.Second)
	}
	// The packets in the queue were sent before the standby took over, so it has accepted none of them.
	t.Run("stops sending", func(t *testing.T) {
		var longest time.Duration
		for seed := range uint64(10) {
			p := newLinkPair(t, seed, simLease, true)
			congest(p, 3*simLease)
			p.owner.outbound.loss = 1
			longest = max(longest, p.runMeasuringOverlap(3*time.Second))
		}
		if longest > 3*simLease {
			t.Errorf("both accept for %v", longest)
		}
	})
	t.Run("standby dies", func(t *testing.T) {
		var longest time.Duration
		for seed := range uint64(10) {
			p := newLinkPair(t, seed, simLease, true)
			congest(p, 350*time.Millisecond)
			p.standby.kill()
			longest = max(longest, p.runMeasuringGaps(5*time.Second))
		}
		if longest > 0 {
			t.Errorf("unserved for %v", longest)
		}
	})
}

// Switches that inspect ARP commonly disable a port at fifteen frames a second.
func TestLinkChecksAreRareAtShortLeases(t *testing.T) {
	for _, lease := range []time.Duration{60 * time.Millisecond, 150 * time.Millisecond} {
		p := newLinkPair(t, 1, lease, true)
		p.standby.kill()
		p.standby.inbound.loss = 1
		p.standby.start()
		p.run(p.now + 2*time.Second)
		p.owner.linkChecks = 0
		if p.run(p.now + time.Second); p.owner.linkChecks >= 15 {
			t.Errorf("lease %v: the healthy owner sends %d requests a second", lease, p.owner.linkChecks)
		}
	}
}

func TestStopBesideCongestedStandbyLeavesGapOfLessThanALease(t *testing.T) {
	for seed := range uint64(5) {
		p := newLinkPair(t, seed, simLease, true)
		p.standby.inbound = linkFault{delay: 120 * time.Millisecond}
		p.run(p.now + 10*time.Second)
		p.owner.call(func(c *Core, now time.Duration) { c.Leave(now) })
		if gap := p.runMeasuringGaps(5 * time.Second); gap > simLease {
			t.Errorf("seed %d: unserved for %v", seed, gap)
		}
	}
}

func TestSurvivorBesideRateLimitingRouterKeepsServing(t *testing.T) {
	p := newLinkPair(t, 1, simLease, true)
	p.limitRouter(500 * time.Millisecond)
	p.standby.kill()
	p.run(p.now + 20*time.Second)
	if gap := p.runMeasuringGaps(10 * time.Second); gap > 0 || p.owner.core.stats.Fences > 0 {
		t.Errorf("unserved for %v of 10 s, after %d fences", gap, p.owner.core.stats.Fences)
	}
}

// A director that starts deaf knows nobody, and claims everything. It has never answered the healthy
// one, which must go on leading, and must also serve after a restart of its own.
func TestHealthyDirectorIgnoresPeerThatStartedDeaf(t *testing.T) {
	for seed := range uint64(6) {
		w := newWorld(seed, 2+int(seed%2), faults{router: true, cuts: true, single: seed > 3, preference: &Preference{}})
		w.settle(t, 5*time.Second)
		deaf, healthy := w.nodes[0], w.nodes[1:]
		w.deafen(deaf.index)
		w.settle(t, 5*time.Second)
		for _, n := range w.nodes[:2] {
			n.kill()
			n.start()
			w.run(w.now + 3*time.Second)
			hasMaster := slices.ContainsFunc(healthy, func(n *simNode) bool { return n.core.IsMaster() })
			if gap := w.runMeasuringGaps(2 * time.Second); gap > 0 || !hasMaster {
				t.Errorf("seed %d, after the restart of %s: unserved for %v; a healthy master: %v", seed, n.name, gap, hasMaster)
			}
			if slices.ContainsFunc(healthy[0].core.AppendHoldings(nil), func(h Holding) bool { return h.Name == deaf.name }) {
				t.Errorf("seed %d: packets would be forwarded to the deaf director", seed)
			}
			if o := healthy[0].core.reportedOverlap(); !o.Buckets.Empty() {
				t.Errorf("seed %d: no client reaches the deaf director, but %v", seed, o)
			}
		}
	}
}

// The owner is well, and the standby hears it. Only the standby's messages do not arrive.
func TestStandbyThatIsNotHeardStaysOut(t *testing.T) {
	for seed := range uint64(3) {
		p := newLinkPair(t, seed, simLease, true)
		p.standby.kill()
		p.run(p.now + 2*time.Second)
		p.loseFrom(p.standby.index, p.owner.index)
		p.standby.start()
		if both := p.runMeasuringOverlap(5 * time.Second); both > 0 {
			t.Errorf("seed %d: both accept for %v", seed, both)
		}
	}
}

// The notice arrives a second before the takeover, so no known limit applies.
func TestOneWayCutWithLongLeaseAndQueueMakesNoSecondAcceptor(t *testing.T) {
	for _, delay := range []time.Duration{0, 120 * time.Millisecond, 200 * time.Millisecond, 350 * time.Millisecond} {
		var both time.Duration
		for seed := range uint64(4) {
			p := newLinkPair(t, seed, 3*time.Second, true)
			p.standby.outbound = linkFault{delay: delay}
			p.run(p.now + 10*time.Second + p.randomDuration(0, time.Second))
			p.loseFrom(p.owner.index, p.standby.index)
			both = max(both, p.runMeasuringOverlap(8*time.Second))
		}
		if both > 0 {
			t.Errorf("queue %v: both accept for %v", delay, both)
		}
	}
}

func TestRepairOfDirectorThatStartedDeafClosesNothingElsewhere(t *testing.T) {
	for _, restart := range []bool{false, true} {
		lost := 0
		for seed := range uint64(6) {
			w := newWorld(seed, 2, faults{router: true, cuts: true})
			w.settle(t, 5*time.Second)
			deaf, healthy := w.nodes[seed%2], w.nodes[1-seed%2]
			deaf.kill()
			deaf.inbound.loss = 1
			deaf.start()
			w.run(w.now + 5*time.Second)
			if restart {
				healthy.kill()
				healthy.start()
				w.run(w.now + 5*time.Second)
			}
			events := healthy.collectEvents()
			deaf.inbound.loss = 0
			w.run(w.now + 5*time.Second)
			for _, e := range eventsOfKind(*events, Closed) {
				if e.Why != reasonHandedOver {
					lost++
					t.Logf("seed %d: %v", seed, e)
					break
				}
			}
		}
		if lost > 0 {
			t.Errorf("restart %v: the healthy director closes on %d of 6 seeds", restart, lost)
		}
	}
}

func TestEndOfOwnersShortDeafnessLeavesOneAcceptor(t *testing.T) {
	for _, d := range []time.Duration{400 * time.Millisecond, time.Second, 2500 * time.Millisecond} {
		var both, gap time.Duration
		for seed := range uint64(8) {
			p := newLinkPair(t, seed, simLease, true)
			p.owner.inbound.loss = 1
			p.run(p.now + d)
			p.owner.inbound.loss = 0
			if seed%2 == 0 {
				both = max(both, p.runMeasuringOverlap(3*time.Second))
			} else {
				gap = max(gap, p.runMeasuringGaps(3*time.Second))
			}
		}
		if both > overlapBound || gap > gapBound {
			t.Errorf("deaf %v: both %v gap %v", d, both, gap)
		}
	}
}

// checkStartBesideCongestedOwner restarts the standby while a queue delays one direction of the
// owner's link. The owner must keep the share.
func checkStartBesideCongestedOwner(t *testing.T, delay, downtime time.Duration) {
	t.Helper()
	for seed := range uint64(4) {
		p := newLinkPair(t, seed, simLease, true)
		queue := linkFault{delay: delay, since: p.now, fillTime: 2 * time.Second}
		if seed%2 == 0 {
			p.owner.inbound = queue
		} else {
			p.owner.outbound = queue
		}
		p.run(p.now + 3*time.Second)
		p.standby.kill()
		p.run(p.now + downtime)
		events := p.standby.collectEvents()
		p.standby.start()
		gap := p.runMeasuringGaps(6 * time.Second)
		if opened := eventsOfKind(*events, Opened); gap > 0 || len(opened) > 0 || len(p.failures) > 0 {
			t.Errorf("queue %v, seed %d: unserved for %v; the standby: %v; %v", delay, seed, gap, opened, p.failures)
		}
	}
}

func TestCongestedOwnerOutlastsRestartOfStandby(t *testing.T) {
	checkStartBesideCongestedOwner(t, 350*time.Millisecond, 100*time.Millisecond)
}

// An owner that has been alone blames the router for its late replies.
func TestNewcomerDoesNotTakeCongestedOwnerForDeaf(t *testing.T) {
	for _, delay := range []time.Duration{200 * time.Millisecond, 350 * time.Millisecond, 700 * time.Millisecond} {
		checkStartBesideCongestedOwner(t, delay, 4*time.Second)
	}
}

// The standby reboots during the owner's stall, and the router stays silent. The new run's heartbeats
// show that the owner's link works, so the earlier run must time out.
func TestRebootedPeerIsHeardBesideSilentRouter(t *testing.T) {
	for seed := range uint64(8) {
		w, owner, standby := pairWithRouter(t, seed)
		if seed%2 == 0 {
			owner.stalledUntil = w.now + 3*time.Second
		}
		owner.missesRouter, standby.missesRouter = true, true
		standby.kill()
		w.run(w.now + time.Second)
		standby.reboots++
		standby.start()
		if both := w.runMeasuringOverlap(8 * time.Second); both > 0 {
			t.Errorf("seed %d: both accept for %v", seed, both)
		}
		w.checkAllServed()
		if owner.core.peer(standby.id()).incarnation != standby.core.cfg.Incarnation || len(w.failures) > 0 {
			t.Errorf("seed %d: the new run is ignored, or %v", seed, w.failures)
		}
	}
}

// A peer that has given way keeps its buckets. A director that claimed them while the peer seemed deaf
// must not open them without its grant.
func TestBucketsOfPeerThatGaveWayAreNotGainedWithoutItsGrant(t *testing.T) {
	w := settledWorld(t, 2, faults{router: true})
	c := w.nodes[0].core
	p := c.peer(w.nodes[1].id())
	p.heartbeat.Flags |= FlagCut
	p.heartbeat.moreFlags |= moreFlagPoorLink
	sent := c.sentHeartbeatOf(c.holder.RecordHeartbeat(c.now, &claim.Heartbeat{Wanted: p.heartbeat.Open}))
	if gained := c.countLANVotes(sent).Gain; !gained.Empty() {
		t.Errorf("gained %s, which the peer has open", gained)
	}
	p.heartbeat.Open = partition.Set{}
	if gained := c.countLANVotes(sent).Gain; gained.Empty() || gained != sent.Wanted() {
		t.Errorf("gained %s after the peer has closed them, want %s", gained, sent.Wanted())
	}
}

// newPairWithDeafHolder returns an active/active pair in which the successor has taken the deaf holder's buckets.
func newPairWithDeafHolder(t *testing.T, seed uint64, lease time.Duration) (w *world, holder, successor *simNode) {
	t.Helper()
	w = newWorld(seed, 2, faults{router: true, cuts: true, quickTicks: lease >= 10*simLease})
	w.lease, w.interval, w.arm = lease, lease/6, lease/3
	w.settle(t, 10*lease+w.randomDuration(4*time.Second, 5*time.Second))
	holder, successor = w.nodes[seed%2], w.nodes[1-seed%2]
	holder.inbound.loss = 1
	w.run(w.now + 4*lease + 4*time.Second)
	if !holder.core.link.isDeaf() || holder.kernel.open.Empty() || successor.kernel.open != w.allBuckets {
		t.Fatalf("seed %d: the holder has %q, and its successor %q\n%s", seed, holder.kernel.open, successor.kernel.open, w.traceTail(12))
	}
	return w, holder, successor
}

// The successor has lost the router, so the holder can win the conflict although it was deaf.
func TestDeafHolderStaysPausedUntilSuccessorHasClosed(t *testing.T) {
	for seed := range uint64(8) {
		w, holder, successor := newPairWithDeafHolder(t, seed, simLease)
		successor.missesRouter = true
		w.run(w.now + 4*w.lease + w.randomDuration(4*time.Second, 5*time.Second))
		holder.inbound.loss = 0
		if both := w.runMeasuringOverlap(3 * w.lease); both > 0 || len(w.failures) > 0 {
			t.Errorf("seed %d: both accept for %v; %v", seed, both, w.failures)
		}
	}
}

// The successor turns deaf too, so both are paused when the LAN returns. The winner of their conflict must
// not wait for its next tick.
func TestPauseAfterDeafnessEndsWithTheConflict(t *testing.T) {
	for seed := range uint64(8) {
		w, holder, successor := newPairWithDeafHolder(t, seed, convertedLease)
		successor.inbound.loss = 1
		w.run(w.now + 4*w.lease + w.randomDuration(4*time.Second, 5*time.Second))
		holder.inbound.loss, successor.inbound.loss = 0, 0
		for end := w.now + w.lease; holder.core.stats.Conflicts+successor.core.stats.Conflicts == 0; w.run(w.now + time.Millisecond) {
			if w.now > end {
				t.Fatalf("seed %d: the directors notice no conflict", seed)
			}
		}
		if gap := w.runMeasuringGaps(w.lease); gap > gapBound || len(w.failures) > 0 {
			t.Errorf("seed %d: unserved for %v after the conflict began; %v", seed, gap, w.failures)
		}
	}
}
