package membership

import (
	"testing"
	"time"
)

// convertedLease is the lease of a pair that was converted from keepalived's defaults.
const convertedLease = 3400 * time.Millisecond

// newConvertedPair returns a settled pair in mode single, with the daemon's pace for that lease.
func newConvertedPair(t *testing.T, seed uint64, hasOwnNetwork bool) linkPair {
	t.Helper()
	f := faults{router: true, cuts: true, single: true, quickTicks: true, splitLAN: hasOwnNetwork, preference: &Preference{}}
	w := newWorld(seed, 2, f, 0)
	w.lease, w.interval, w.arm = convertedLease, convertedLease/6, convertedLease/3
	w.settle(t, 10*w.lease+w.randomDuration(0, time.Second))
	if w.nodes[0].kernel.open.Empty() {
		return linkPair{w, w.nodes[1], w.nodes[0]}
	}
	return linkPair{w, w.nodes[0], w.nodes[1]}
}

func TestConvertedOwnerOutlastsStallOfThreeAdverts(t *testing.T) {
	for seed := range uint64(20) {
		p := newConvertedPair(t, seed, false)
		events := p.owner.collectEvents()
		p.owner.stalledUntil = p.now + 3*time.Second
		p.run(p.now + 3*convertedLease)
		if closed := eventsOfKind(*events, Closed); len(closed) > 0 {
			t.Errorf("seed %d: %v", seed, closed)
		}
	}
}

// The standby's notice of its takeover waits in the queue.
func TestOneWayCutBehindQueueMakesNoSecondAcceptorUnderLongLease(t *testing.T) {
	for seed := range uint64(10) {
		p := newConvertedPair(t, seed, false)
		p.standby.outbound = linkFault{delay: 500 * time.Millisecond, since: p.now, fillTime: 5 * time.Second}
		p.run(p.now + 20*time.Second + p.randomDuration(0, time.Second))
		p.loseFrom(p.owner.index, p.standby.index)
		if both := p.runMeasuringOverlap(3 * convertedLease); both > 0 {
			t.Errorf("seed %d: both accept for %v", seed, both)
		}
	}
}

func TestDeafOwnerBesideOwnNetworkClosesAfterOneLongLease(t *testing.T) {
	for seed := range uint64(8) {
		p := newConvertedPair(t, seed, true)
		p.replaceRouter(func(n *simNode) (time.Duration, bool) { return time.Millisecond, n != p.owner })
		p.owner.lanEvidence = HearsNobody
		p.cut[1][p.standby.index][p.owner.index] = true
		if took := p.runUntilStandbyServes(time.Minute); took > convertedLease+time.Second {
			t.Errorf("seed %d: the standby serves after %v", seed, took)
		}
	}
}

func TestRouterThatIsLongDeadDoesNotHelpMuteStandbyToCloseOwner(t *testing.T) {
	for seed := range uint64(5) {
		p := newConvertedPair(t, seed, true)
		p.faults.router = false
		p.run(p.now + time.Minute)
		p.owner.lanEvidence, p.standby.lanEvidence = HearsNeighbours, HearsNeighbours
		p.cut[1][p.standby.index][p.owner.index] = true
		p.run(p.now + 6*time.Second)
		if p.owner.core.stats.Fences > 0 {
			t.Errorf("seed %d: the healthy owner closed: %s", seed, p.owner.core.reporting.fenceReason)
		}
	}
}

func TestEndedCongestionDoesNotDelayFailoverUnderLongLease(t *testing.T) {
	for seed := range uint64(8) {
		p := newConvertedPair(t, seed, false)
		p.standby.inbound = linkFault{delay: 2 * time.Second, since: p.now, fillTime: time.Second}
		p.run(p.now + 15*time.Second)
		p.standby.inbound = linkFault{}
		p.run(p.now + 3*time.Second)
		p.owner.kill()
		if took := p.runUntilStandbyServes(time.Minute); took > LeaseWait(convertedLease)+p.standby.interval {
			t.Errorf("seed %d: the standby serves after %v", seed, took)
		}
	}
}

// A pause of more than two leases makes both directors close. They need not listen for a third.
func TestConvertedPairServesSoonAfterPauseOfWholeLAN(t *testing.T) {
	for seed := range uint64(60) {
		p := newConvertedPair(t, seed, false)
		pause := 7200*time.Millisecond + time.Duration(seed)*100*time.Millisecond
		p.owner.inbound.loss, p.standby.inbound.loss = 1, 1
		p.run(p.now + pause)
		p.owner.inbound.loss, p.standby.inbound.loss = 0, 0
		if gap := p.runMeasuringGaps(4 * convertedLease); gap > convertedLease/2 || len(p.failures) > 0 {
			t.Errorf("after a pause of %v: unserved for %v; %v", pause, gap, p.failures)
		}
	}
}
