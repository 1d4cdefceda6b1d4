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
	w := newWorld(seed, 2, f)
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

// A deaf director's last heartbeats say that it steps aside. If both were ready again before those
// have ended, each would take the other for gone. The lease of listening (rule H7) prevents that.
func TestLANThatReturnsAsBothTurnDeafMakesNoSecondAcceptor(t *testing.T) {
	for seed := range uint64(60) {
		p := newConvertedPair(t, seed, false)
		if seed%2 == 0 {
			p.owner.notePingReply()
		}
		p.owner.inbound.loss, p.standby.inbound.loss = 1, 1
		for end := p.now + 3*convertedLease; !p.owner.core.link.isDeaf() || !p.standby.core.link.isDeaf(); p.run(p.now + time.Millisecond) {
			if p.now > end {
				t.Fatalf("seed %d: the directors do not turn deaf", seed)
			}
		}
		p.run(p.now + p.randomDuration(0, p.owner.interval))
		p.owner.inbound.loss, p.standby.inbound.loss = 0, 0
		both := p.runMeasuringOverlap(convertedLease * 4 / 3)
		p.checkAllServed()
		if both > 0 || len(p.failures) > 0 {
			t.Errorf("seed %d: both accept for %v; %v", seed, both, p.failures)
		}
	}
}
