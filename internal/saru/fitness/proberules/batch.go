package proberules

import (
	"slices"
	"time"
)

// The probes of one director are sent in batches, and a batch is assessed as a whole. A failure
// counts against the director only if no SYN of its batch was accepted, and against its service
// only if one was.
const (
	// smallBatchSize is the number of SYNs that follow a first failure, or that test a service
	// which may be failing.
	smallBatchSize = 4
	// burstSize is the least number of SYNs in a batch once a small batch has failed too.
	// burstsToTryAll such batches try every service, and complete failuresForNoRealServerView
	// within minFailureDuration.
	burstSize      = 9
	burstsToTryAll = 3
)

// A batch is the probes for one director that are sent together.
type batch struct {
	probes []Attempt
	// needed is how many of them, from the first on, the director's View depends on. The others
	// are left out when probes are scarce.
	needed int
}

func (b *batch) addSYNs(count int, nextService func() int) {
	for range count {
		b.probes = append(b.probes, Attempt{Kind: SYNProbe, ServiceIndex: nextService()})
	}
}

func (b *batch) addSYNsTo(service, count int) { b.addSYNs(count, func() int { return service }) }

// planBatch returns the next probes for a director.
func (sc *Scheduler) planBatch(now time.Duration, r *peerRecord, d Director, c Cluster) (b batch) {
	if !c.ExpectsSYNACK || c.IsPathUnproven {
		// Bursts would show nothing at a closed port, and a router may log each probe.
		a := Attempt{Kind: ACKProbe, ServiceIndex: r.lastAnsweredService}
		if !d.ResetsUnknownConns || r.batchesSent%2 == 1 {
			a = Attempt{Kind: SYNProbe, ServiceIndex: r.nextInTurn(sc.allServices())}
		}
		b = batch{[]Attempt{a}, 1}
		if !c.IsPathUnproven && r.mayHaveLostProbes() {
			extra := Attempt{Kind: SYNProbe, ServiceIndex: r.lastAnsweredService, isExtra: true}
			b.probes = append(b.probes, slices.Repeat([]Attempt{extra}, smallBatchSize)...)
			b.needed = len(b.probes)
		}
		return b
	}
	if d.ResetsUnknownConns && r.needsACKProbe(now) {
		b.probes = append(b.probes, Attempt{Kind: ACKProbe, ServiceIndex: r.lastAnsweredService})
	}
	if r.consecutiveFailedSYNs > 0 {
		sc.planAfterFailure(now, r, &b)
		// While real servers are dead, failures go on and on. They must not use up the reserve.
		if sc.reported.HasScatteredFailures {
			b.needed = min(b.needed, minBatchBudget-1)
		}
	} else {
		sc.planWhileAnswered(now, r, &b)
	}
	return b
}

// planWhileAnswered adds a SYN for the service that is next in turn, and more for a service that
// may be failing or recovering. A service that may fail is never probed alone.
func (sc *Scheduler) planWhileAnswered(now time.Duration, r *peerRecord, b *batch) {
	likely := sc.likelyServices(r)
	next := r.nextInTurn(sc.allServices())
	addExtra := func(service, count int) {
		b.addSYNsTo(service, count)
		for i := len(b.probes) - count; i < len(b.probes); i++ {
			b.probes[i].isExtra = !likely.Has(service)
		}
	}
	if !likely.Has(next) {
		b.addSYNsTo(likely.firstFrom(r.lastAnsweredService), 1)
	}
	addExtra(next, 1)
	b.needed = len(b.probes)
	if service, ok := sc.findUndecidedService(r); ok {
		addExtra(service, smallBatchSize)
	} else if sc.needsComparison(now) {
		b.addSYNsTo(likely.firstFrom(r.lastAnsweredService), max(1, smallBatchSize/len(sc.recordByDirector)))
	} else if service, ok := sc.findServiceToRecheck(r); ok && service != next {
		addExtra(service, 1)
	}
}

// planAfterFailure adds SYNs that search for any service that works through the director.
func (sc *Scheduler) planAfterFailure(now time.Duration, r *peerRecord, b *batch) {
	likely, untried := sc.likelyServices(r), r.untried
	nextLikely := func() int {
		r.nextLikelyService = likely.firstFrom(r.nextLikelyService + 1)
		return r.nextLikelyService
	}
	nextOther := func() int {
		if untried == 0 {
			return r.nextInTurn(sc.allServices())
		}
		service := r.nextInTurn(untried)
		untried &^= 1 << service
		return service
	}
	switch {
	case r.consecutiveFailedSYNs < smallBatchSize && !r.view.IsFinal():
		b.addSYNs(smallBatchSize, nextLikely)
	case !r.hasFailedEverywhere() && !r.view.IsFinal():
		b.addSYNs(burstSize/3, nextLikely)
		b.addSYNs(max(burstSize-burstSize/3, (len(sc.services)+burstsToTryAll-1)/burstsToTryAll), nextOther)
	default:
		b.addSYNs(1, nextLikely)
		if len(sc.services) > 1 {
			b.addSYNs(1, nextOther)
		}
		b.needed = len(b.probes)
		if sc.IsHurried(now) || sc.reported.HasScatteredFailures || r.awaitsMoreFailures() {
			b.addSYNs(smallBatchSize-1, nextLikely)
		}
		return
	}
	b.needed = len(b.probes)
}

// likelyServices returns the services that are most likely to accept a connection through a
// director. The set is never empty.
func (sc *Scheduler) likelyServices(r *peerRecord) ServiceSet {
	own := r.servicesWhere((*serviceRecord).isAnswered)
	for _, set := range []ServiceSet{own, sc.reported.Answered &^ sc.reported.Failing, sc.reported.Answered, sc.everAnswered} {
		if set != 0 {
			return set
		}
	}
	return sc.allServices()
}

// listUndecidedServices returns the services that deserve more probes. While some real servers are dead,
// there would always be one.
func (sc *Scheduler) listUndecidedServices(r *peerRecord) ServiceSet {
	if sc.reported.HasScatteredFailures {
		return 0
	}
	return r.servicesWhere((*serviceRecord).isUndecided)
}

// findUndecidedService returns a service that may have begun to fail. It stays
// with one service until that is decided, so that the first result comes soon.
func (sc *Scheduler) findUndecidedService(r *peerRecord) (service int, ok bool) {
	undecided := sc.listUndecidedServices(r)
	if undecided == 0 {
		return 0, false
	}
	r.examinedService = undecided.firstFrom(r.examinedService)
	return r.examinedService, true
}

// findServiceToRecheck returns the least recently tried service among those that fail through
// any director. Otherwise a change there would be noticed only at the service's turn.
func (sc *Scheduler) findServiceToRecheck(r *peerRecord) (service int, ok bool) {
	// The results of a service that is both answered and failing may be outdated, so it goes first.
	answered := sc.reported.Answered | r.servicesWhere((*serviceRecord).isAnswered)
	for _, set := range []ServiceSet{sc.reported.Failing & answered, sc.reported.Failing} {
		for i := range r.services {
			last := r.services[i].lastBatch
			isLeastRecent := !ok || last < r.services[service].lastBatch
			if set.Has(i) && last < r.batchesSent-1 && isLeastRecent {
				service, ok = i, true
			}
		}
		if ok {
			break
		}
	}
	return service, ok
}

// nextInTurn returns the member of set that follows the last one that it returned.
func (r *peerRecord) nextInTurn(set ServiceSet) int {
	service := set.firstFrom(r.nextServiceIndex)
	r.nextServiceIndex = service + 1
	return service
}

// needsACKProbe reports whether the next batch must show that the director itself answers.
func (r *peerRecord) needsACKProbe(now time.Duration) bool {
	if r.firewallDropsACKProbes {
		return now-r.ackSentAt >= ackAnswerLifetime/2
	}
	hasTimedOut := r.consecutiveTimeouts+r.ackTimeouts > 0
	lacksRecentAnswer := r.ackAnsweredAt == 0 || now-r.ackAnsweredAt >= ackAnswerLifetime/2
	return hasTimedOut || lacksRecentAnswer
}

// mayHaveLostProbes reports whether a closed port has only just stopped replying. A lossy link drops
// timeoutsForSilentView single probes in a row every few minutes, so extra probes must rule that out.
func (r *peerRecord) mayHaveLostProbes() bool {
	isDropExpected := r.firewallDropsACKProbes && r.synTimeouts == 0
	hasJustFallenSilent := r.consecutiveTimeouts > 0 && r.consecutiveTimeouts <= timeoutsForSilentView
	return r.hasClosedPortReplied && hasJustFallenSilent && !isDropExpected
}
