package proberules

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

const (
	// MaxProbesPerSecond is the most probes that a director sends in a second, on average. Several
	// shares divide it among them, but each gets at least minProbesPerSecond.
	MaxProbesPerSecond = 9
	minProbesPerSecond = 2
	// MaxSavedProbes is how many probes a director saves up, for the bursts that follow a failure.
	// Several shares divide it too, but each gets at least minSavedProbes. Half of them are
	// reserved for probes on which a View depends.
	MaxSavedProbes = 180
	minSavedProbes = 80

	// hurryDuration is for how long all directors are probed more often after a View got worse.
	hurryDuration = 3 * time.Second

	// ackAnswerLifetime is how long an answered ACK probe counts for Report.WasACKProbeAnswered.
	ackAnswerLifetime = time.Minute

	// freshAnswerBatches is for how many batches an answer counts, if the service fails through some director.
	freshAnswerBatches = 3

	// probersPerDirector is how many reporting directors probe each director.
	probersPerDirector = 3
	// After roundsUntilViewExpires rounds of probes without an outcome, a director's View
	// becomes ViewUnknown.
	roundsUntilViewExpires = 5
)

// ReplyTimeout returns a probe's timeout. A long lease means that the machines may stall, so
// replies may be late.
//
// Blaming a silent director takes at least two timeouts. It takes five or more at a closed port,
// if the director has only just got its share, or if its firewall drops ACK probes.
func ReplyTimeout(lease time.Duration) time.Duration {
	return min(max(MinReplyTimeout, lease/2), MaxReplyTimeout)
}

// A Cluster tells a Scheduler which directors and services there are to probe.
type Cluster struct {
	// Directors lists the directors that are heard, including this one, in any order.
	Directors []Director
	// Services lists up to MaxServices virtual services to probe, in the same order on all directors.
	Services []Service
	// ExpectsSYNACK means that real servers accept connections to those services. Otherwise
	// the targets are closed ports.
	ExpectsSYNACK bool
	// IsPathUnproven means that the path may carry no probes at all, so they are sent one by one.
	IsPathUnproven bool
	// HasSingleOwner means that one director at a time has all buckets.
	HasSingleOwner bool
	// LosesOwnPackets means that this director has lately lost packets to other hosts.
	LosesOwnPackets bool
}

// A Director describes one director of the share to a Scheduler.
type Director struct {
	Name string
	// SendsReports means that the director probes others and reports the results.
	SendsReports bool
	// HasBuckets means that the director has had some buckets open for long enough that a
	// probe can be sent into them.
	HasBuckets bool
	// ResetsUnknownConns means that the director resets unknown connections in some of its buckets.
	// It does not for some time after a move.
	ResetsUnknownConns bool
}

// An Attempt is one probe that is to be sent.
type Attempt struct {
	ToDirector string
	Kind       Kind
	// ServiceIndex is the index of the virtual service in Cluster.Services.
	ServiceIndex int

	// isExtra means that the service may well fail, which would show nothing about the director.
	isExtra bool
}

// A Scheduler schedules one director's probes and keeps their results. It is not safe for
// concurrent use.
type Scheduler struct {
	ownName string
	// roundInterval is the time between two batches for one director, while all is well.
	roundInterval    time.Duration
	recordByDirector map[string]*peerRecord
	budget           budget

	services []Service
	listID   uint16
	// everAnswered has the services that any director has ever found to work.
	everAnswered ServiceSet
	// answeredAt is when each service was last reported to work.
	answeredAt [MaxServices]time.Duration

	// The remaining fields follow from the reports that NoteReports got last.
	reports map[string]Report
	// reported is the union of their results for the services.
	reported ServiceResults
	// doubtedAt is the result of noteDoubts.
	doubtedAt map[viewKey]time.Duration
	// hurryUntil is when the haste ends that a worse View has caused.
	hurryUntil time.Duration
}

// NewScheduler returns the Scheduler of the director called self for one share. shares is how
// many shares that director has, since they divide the probe rate among them.
func NewScheduler(self string, shares int) *Scheduler {
	return &Scheduler{
		ownName: self, recordByDirector: map[string]*peerRecord{}, listID: listIDOf(nil),
		roundInterval: time.Second * time.Duration((probersPerDirector*shares+MaxProbesPerSecond-1)/MaxProbesPerSecond),
		budget:        budget{cost: time.Second / time.Duration(max(minProbesPerSecond, MaxProbesPerSecond/shares)), capacity: max(minSavedProbes, MaxSavedProbes/shares)},
	}
}

// DirectorsProbedBy returns the directors that self probes. The directors form a ring, sorted by
// name. Each is probed by the three reporting directors before it.
func DirectorsProbedBy(self string, all []Director) (names []string) {
	ring := slices.SortedFunc(slices.Values(all), func(a, b Director) int { return cmp.Compare(a.Name, b.Name) })
	at := slices.IndexFunc(ring, func(d Director) bool { return d.Name == self })
	if at < 0 {
		return nil
	}
	// This counts the reporting directors between self and the one at i.
	between := 0
	for i := 1; i < len(ring) && between < probersPerDirector; i++ {
		d := ring[(at+i)%len(ring)]
		names = append(names, d.Name)
		if d.SendsReports {
			between++
		}
	}
	return names
}

// minBatchBudget is enough for an ACK and two SYNs, which every batch needs at most, except bursts.
const minBatchBudget = 3

// maxRoundDelay is how late a batch may be without delaying the following ones.
const maxRoundDelay = 20 * time.Millisecond

// DueProbes returns the probes that are due. The caller must pass the outcome of each to
// RecordOutcome, soon after MaxReplyTimeout at the latest. Call DueProbes about every 100 ms.
func (sc *Scheduler) DueProbes(now time.Duration, c Cluster) (due []Attempt) {
	if len(c.Services) == 0 {
		// The searches in a ServiceSet need a member.
		c.Services = make([]Service, 1)
	}
	sc.setServices(c.Services)
	watched := DirectorsProbedBy(sc.ownName, c.Directors)
	maps.DeleteFunc(sc.recordByDirector, func(name string, _ *peerRecord) bool { return !slices.Contains(watched, name) })
	for _, name := range watched {
		if sc.recordByDirector[name] == nil {
			sc.recordByDirector[name] = &peerRecord{nextProbeAt: now, lastOutcomeAt: now, services: make([]serviceRecord, len(sc.services))}
		}
	}
	// If the budget does not allow all probes, the most overdue go first.
	slices.SortStableFunc(watched, func(a, b string) int {
		return cmp.Compare(sc.recordByDirector[a].nextProbeAt, sc.recordByDirector[b].nextProbeAt)
	})
	for _, name := range watched {
		r := sc.recordByDirector[name]
		d := c.Directors[slices.IndexFunc(c.Directors, func(d Director) bool { return d.Name == name })]
		sc.forgetOldResults(now, r, d, &c)
		r.hasBuckets = d.HasBuckets
		isDue := d.HasBuckets && r.awaited == 0 && now >= r.nextProbeAt
		if !isDue || sc.budget.available(now) < minBatchBudget {
			continue
		}
		r.rules = sc.rulesFor(d, c)
		b := sc.planBatch(now, r, d, c)
		probes := b.probes[:min(len(b.probes), max(b.needed, sc.budget.spare(now)), sc.budget.available(now))]
		sc.budget.spend(now, len(probes))
		r.batchesSent++
		r.awaited = len(probes)
		r.batchSentAt = now
		// Rounds keep their beat, so that they share their wake-ups with the daemon's other tasks.
		if now-r.nextProbeAt > maxRoundDelay {
			r.nextProbeAt = now
		}
		// A director that watches many others probes each of them less often.
		r.nextProbeAt += sc.roundInterval * time.Duration(1+(len(watched)-1)/MaxProbesPerSecond)
		for _, a := range probes {
			a.ToDirector = name
			if a.Kind == ACKProbe {
				r.ackSentAt = now
			} else {
				r.services[a.ServiceIndex].lastBatch = r.batchesSent
			}
			due = append(due, a)
		}
	}
	return due
}

// forgetOldResults makes a director's View unknown if no probe has had an outcome for long.
func (sc *Scheduler) forgetOldResults(now time.Duration, r *peerRecord, d Director, c *Cluster) {
	lifetime := roundsUntilViewExpires * sc.roundInterval
	switch {
	case d.HasBuckets:
	case c.HasSingleOwner && !c.IsPathUnproven:
		// A former owner may be repaired and get the share back at any moment. On an unproven path
		// the owner lacks buckets too, during the pauses between the probes.
		lifetime = 0
	default:
		// Forget the old result before a director without buckets gets some back as a trial,
		// however long a round of probes is.
		lifetime = delayBeforeTrial - time.Second
	}
	if now-r.lastOutcomeAt >= lifetime && r.awaited == 0 {
		// A trial is too short to find the failed services again, so they must pass it.
		services := make([]serviceRecord, len(sc.services))
		for i, s := range r.services {
			if s.isUnanswered() && !c.HasSingleOwner {
				services[i] = s
			}
		}
		*r = peerRecord{
			nextProbeAt: r.nextProbeAt, batchesSent: r.batchesSent, nextServiceIndex: r.nextServiceIndex, lastOutcomeAt: now, services: services,
			firewallDropsACKProbes: r.firewallDropsACKProbes, hasClosedPortReplied: r.hasClosedPortReplied,
			// The director answers no ACK probe for some seconds after its return.
			ackAnsweredAt: r.ackAnsweredAt,
		}
	}
}

// setServices adopts a list of services. Those that were in the old list keep their results.
func (sc *Scheduler) setServices(services []Service) {
	old := sc.services
	sc.services = services
	if slices.EqualFunc(old, services, func(a, b Service) bool { return a.Addr == b.Addr }) {
		// A health check has probably taken the dead real server out, which the batches under way may have met.
		if !slices.Equal(old, services) {
			for _, r := range sc.recordByDirector {
				r.scatter = 0
				r.awaited = 0
				r.results = nil
			}
		}
		return
	}
	oldIndex := make([]int, len(services))
	everAnswered := ServiceSet(0)
	for i, s := range services {
		oldIndex[i] = slices.IndexFunc(old, func(o Service) bool { return o.Addr == s.Addr })
		if oldIndex[i] >= 0 && sc.everAnswered.Has(oldIndex[i]) {
			everAnswered |= 1 << i
		}
	}
	sc.listID = listIDOf(services)
	sc.everAnswered = everAnswered
	sc.reported = ServiceResults{}
	for _, r := range sc.recordByDirector {
		records := make([]serviceRecord, len(services))
		for i, from := range oldIndex {
			if from >= 0 {
				records[i] = r.services[from]
			}
		}
		// The outcomes of a batch that is under way are dropped, since its indexes are outdated.
		r.services = records
		r.untried = sc.allServices()
		r.lastAnsweredService = 0
		r.awaited = 0
		r.results = nil
	}
}

func (sc *Scheduler) allServices() ServiceSet { return firstServices(len(sc.services)) }

// pinningServices returns the services that give all of this director's probes to one real server.
func (sc *Scheduler) pinningServices() (set ServiceSet) {
	for i, s := range sc.services {
		if s.PinsProbesToOneServer {
			set |= 1 << i
		}
	}
	return set
}

// rulesFor returns the thresholds for the View of a director.
func (sc *Scheduler) rulesFor(probed Director, c Cluster) viewRules {
	rules := viewRules{
		expectsSYNACK:           c.ExpectsSYNACK,
		lacksACKProbes:          !c.ExpectsSYNACK && !probed.ResetsUnknownConns,
		timeoutsForSilence:      timeoutsForSilentView,
		failuresForNoRealServer: failuresForNoRealServerView,
		doubtAfterRecovery:      doubtfulRoundsAfterRecovery * sc.roundInterval,
	}
	isStandby := slices.ContainsFunc(c.Directors, func(d Director) bool { return d.Name == sc.ownName && !d.HasBuckets })
	rules.losesOwnPackets = c.LosesOwnPackets && isStandby
	if c.LosesOwnPackets && c.ExpectsSYNACK {
		// Bursts reach this number anyway, unless the losses have used up the budget.
		rules.timeoutsForSilence = 2 * maxOwnLossesInRow
	}
	isOnlyProber := !slices.ContainsFunc(c.Directors, func(d Director) bool {
		return d.SendsReports && d.Name != probed.Name && d.Name != sc.ownName
	})
	theirs, hasReported := sc.reports[probed.Name]
	working := cmp.Or(sc.reported.Answered, sc.allServices())
	switch {
	case !c.ExpectsSYNACK:
		// A closed port has no real server.
		rules.failuresForNoRealServer = 0
	case hasReported && theirs.Services.ListID == 0 && len(theirs.ViewByDirector) > 0:
		// Release 0.2.0 notices too late that the real servers are dead for its peers too.
		rules.failuresForNoRealServer = 0
	case isOnlyProber && working&^sc.pinningServices() == 0:
		// This director's own address may lead to a dead real server, and
		// nobody can compare that with the same address through another director.
		rules.failuresForNoRealServer = 0
	case sc.reported.HasScatteredFailures:
		rules.failuresForNoRealServer = failuresBesideDeadServers
	}
	return rules
}

// NoteReports takes the latest reports of all directors, including this one. When a View gets
// worse or begins to recover, all directors are probed more often for a while, since only a
// newer success shows that another director is better.
func (sc *Scheduler) NoteReports(now time.Duration, reports map[string]Report) {
	sc.reported = ServiceResults{ListID: sc.listID}
	for by, report := range reports {
		for of, v := range report.ViewByDirector {
			if v >= ViewDoubtful && v != sc.reports[by].ViewByDirector[of] {
				sc.hurryUntil = now + hurryDuration
			}
		}
		results := report.Services
		sc.reported.HasScatteredFailures = sc.reported.HasScatteredFailures || results.HasScatteredFailures
		if results.ListID == sc.listID {
			sc.reported.Answered |= results.Answered & sc.allServices()
			sc.reported.Failing |= results.Failing & sc.allServices()
		}
	}
	sc.noteDoubts(now, reports)
	sc.reports = reports
	sc.everAnswered |= sc.reported.Answered
	var answeredAgain ServiceSet
	for i := range sc.services {
		if sc.reported.Answered.Has(i) {
			// One lost probe is no outage.
			if now-sc.answeredAt[i] > minServiceFaultDuration {
				answeredAgain |= 1 << i
			}
			sc.answeredAt[i] = now
		}
	}
	for _, r := range sc.recordByDirector {
		r.doubtFailures(answeredAgain)
		sc.bringNextBatchForward(now, r)
	}
}

// ProbeInterval returns the usual time between two probes of one director.
func (sc *Scheduler) ProbeInterval() time.Duration { return sc.roundInterval }

// IsHurried reports whether a View has changed lately, so that a director may be about to be found
// at fault.
func (sc *Scheduler) IsHurried(now time.Duration) bool { return now < sc.hurryUntil }

// needsComparison reports whether more probes should show if a failure is common to all directors.
// They are not needed once some real servers are known to be dead.
func (sc *Scheduler) needsComparison(now time.Duration) bool {
	return sc.IsHurried(now) && !sc.reported.HasScatteredFailures
}

// ServiceResults returns the union of all directors' results for the services, and the services
// that were ever answered.
func (sc *Scheduler) ServiceResults() (services []Service, results ServiceResults, everAnswered ServiceSet) {
	return sc.services, sc.reported, sc.everAnswered
}

// bringNextBatchForward shortens the wait for a director's next batch while results are needed.
func (sc *Scheduler) bringNextBatchForward(now time.Duration, r *peerRecord) {
	// After inconclusive probes, more of the same would not help.
	if r.awaited > 0 || r.lastOutcomeAt < r.batchSentAt {
		return
	}
	switch {
	case r.needsQuickRetry() || sc.shouldSpendSpareProbes(now, r):
		r.nextProbeAt = min(r.nextProbeAt, max(now, r.batchSentAt+MinReplyTimeout))
	case sc.IsHurried(now):
		r.nextProbeAt = min(r.nextProbeAt, r.lastOutcomeAt+time.Second)
	}
}

// shouldSpendSpareProbes reports whether an early batch is affordable, and would help a decision.
func (sc *Scheduler) shouldSpendSpareProbes(now time.Duration, r *peerRecord) bool {
	switch {
	case !r.rules.expectsSYNACK || sc.budget.spare(now) <= smallBatchSize:
		return false
	case r.consecutiveFailedSYNs > 0:
		return sc.IsHurried(now) || sc.reported.HasScatteredFailures
	}
	return sc.needsComparison(now) || sc.listUndecidedServices(r) != 0
}

// RecordOutcome records the outcome of a probe.
func (sc *Scheduler) RecordOutcome(now time.Duration, a Attempt, o Outcome) {
	r := sc.recordByDirector[a.ToDirector]
	if r == nil || r.awaited == 0 || a.ServiceIndex >= len(r.services) {
		// The director is not watched any more, or the services have changed.
		return
	}
	r.results = append(r.results, result{a, o})
	r.awaited--
	if r.awaited == 0 {
		r.addBatch(now, r.results)
		r.results = r.results[:0]
		sc.bringNextBatchForward(now, r)
	}
}

// NextDueAt returns the earliest time at which DueProbes returns a probe, if nothing else
// changes.
func (sc *Scheduler) NextDueAt() time.Duration {
	next := time.Duration(math.MaxInt64)
	for _, r := range sc.recordByDirector {
		if r.hasBuckets && r.awaited == 0 {
			next = min(next, r.nextProbeAt)
		}
	}
	return max(next, sc.budget.availableAt(minBatchBudget))
}

// Report returns this director's probe results. The caller sets LANReach, HasReducedShare and
// RouterID.
func (sc *Scheduler) Report(now time.Duration) Report {
	r := Report{ViewByDirector: map[string]View{}, Services: ServiceResults{ListID: sc.listID}}
	for name, record := range sc.recordByDirector {
		v := record.reportedView(now)
		if v == ViewServing && (sc.isSuccessOutdated(name) || sc.isUnfitForComparison(now, record)) {
			v = ViewDoubtful
		}
		if v != ViewUnknown {
			r.ViewByDirector[name] = v
		}
		if record.ackAnsweredAt != 0 && now-record.ackAnsweredAt < ackAnswerLifetime {
			r.WasACKProbeAnswered = true
		}
		if record.hasBuckets && !record.view.IsFinal() {
			sc.addServiceResults(&r, name, record)
		}
	}
	return r
}

// addServiceResults adds what the probes through one director show about the services.
func (sc *Scheduler) addServiceResults(report *Report, name string, r *peerRecord) {
	unanswered := r.servicesWhere((*serviceRecord).isUnanswered)
	if r.view != ViewUnknown {
		// A service that pins the probes may have given those of this director to a dead real server.
		report.setFailedServices(name, unanswered&sc.reported.Answered&^sc.pinningServices())
	}
	if sc.reports[name].HasReducedShare {
		return
	}
	// An old answer is no evidence against a director that fails now.
	stale := r.servicesWhere(func(s *serviceRecord) bool { return r.batchesSent-s.lastBatch > freshAnswerBatches })
	results := &report.Services
	results.Answered |= r.servicesWhere((*serviceRecord).isAnswered) &^ (stale & sc.reported.Failing)
	results.Failing |= unanswered
	results.HasScatteredFailures = results.HasScatteredFailures || r.scatter >= scatterForDeadServers
}

// isUnfitForComparison reports whether a director that serves only a part of its connections must
// not be the evidence against one that seems to reach no real server. The probers of that director
// may not have heard of the dead real servers yet, or not have found the few that are back.
func (sc *Scheduler) isUnfitForComparison(now time.Duration, r *peerRecord) bool {
	hasJustRecovered := now < r.reportDoubtfulUntil+doubtfulRoundsAfterPartialRecovery*sc.roundInterval
	mayReportsLag := sc.IsHurried(now) || hasJustRecovered
	return r.scatter >= scatterForDoubt && mayReportsLag && sc.isAnyViewReported(func(v View) bool { return v == ViewNoRealServer })
}

// HasDoubts reports whether some of the last probes through any director have failed.
func (sc *Scheduler) HasDoubts() bool {
	return sc.isAnyViewReported(func(v View) bool { return v >= ViewDoubtful })
}

func (sc *Scheduler) isAnyViewReported(matches func(View) bool) bool {
	for _, r := range sc.reports {
		for _, v := range r.ViewByDirector {
			if matches(v) {
				return true
			}
		}
	}
	return false
}

// ForgetResults discards the results of all probes so far.
func (sc *Scheduler) ForgetResults() { clear(sc.recordByDirector) }
