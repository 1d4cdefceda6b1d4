package proberules

import (
	"slices"
	"time"
)

// A Kind is a type of probe.
type Kind uint8

// The kinds of probes.
const (
	// ACKProbe belongs to no connection, so the probed director resets it.
	ACKProbe Kind = iota
	// SYNProbe opens a connection to a virtual service.
	SYNProbe
)

// An Outcome is the result of a probe.
type Outcome uint8

// The outcomes.
const (
	// OutcomeInconclusive means that the bucket moved, or that the probe was not sent.
	OutcomeInconclusive Outcome = iota
	// OutcomeNoReply means that nothing came within ReplyTimeout.
	OutcomeNoReply
	// ResetByDirector means that the probed director itself sent a reset.
	ResetByDirector
	// ResetByServer means that a real server or an unknown sender sent a reset.
	ResetByServer
	// OutcomeAccepted means a SYN-ACK, or any reply from a port that is not known to be open.
	OutcomeAccepted
)

func (o Outcome) String() string {
	return [...]string{"void", "silence", "reset", "declined", "accepted"}[o]
}

// A View is what one director concludes from its recent probes through another: whether that
// director serves clients, and if not, how it fails.
type View uint8

// The views.
const (
	// ViewUnknown means that the director was not probed recently.
	ViewUnknown View = iota
	// ViewServing means that connections are accepted.
	ViewServing
	// ViewDoubtful means that some of the last probes failed, and some did not.
	ViewDoubtful
	// ViewUnclear means that the last connections were not accepted, which need not be the
	// director's fault.
	ViewUnclear
	// ViewNoRealServer means that none of many connections was accepted, so the director reaches
	// no real server.
	ViewNoRealServer
	// ViewRefusing means that the director has none of the services.
	ViewRefusing
	// ViewSilent means that nothing comes back.
	ViewSilent
)

func (v View) String() string {
	switch v {
	case ViewServing:
		return "answered"
	case ViewDoubtful:
		return "sometimes answered"
	case ViewUnclear:
		return "unclear"
	case ViewNoRealServer:
		return "answered by no real server"
	case ViewRefusing:
		return "refused"
	case ViewSilent:
		return "not answered"
	}
	return "not tried"
}

// IsFailing reports whether the last connections were not accepted, whatever the cause.
func (v View) IsFailing() bool { return v >= ViewUnclear }

// IsFinal reports whether more failed probes would add nothing to the view.
func (v View) IsFinal() bool { return v >= ViewNoRealServer }

// When something that all directors need comes back, such as the router, their probes succeed
// again one after another. So a director that has just recovered is reported as ViewDoubtful
// for some rounds. Otherwise it would make the others look faulty by comparison.
const (
	doubtfulRoundsAfterRecovery = 3
	// The wait is longer while the director serves only a part of its connections, because one of
	// ten real servers may come back long before the others.
	doubtfulRoundsAfterPartialRecovery = 15
)

// A director's scatter counts failures between accepted connections. Such a failure adds failureWeight,
// and an accepted connection subtracts 1. So the scatter sinks while fewer than one in thirteen fail. It
// reaches scatterForDoubt at two failures close together, and scatterForDeadServers at three.
const (
	failureWeight         = 12
	scatterForDoubt       = failureWeight * 3 / 2
	scatterForDeadServers = 2*failureWeight + 1
	maxScatter            = 40
)

// maxOwnLossesInRow is the longest run of failed SYNs that the prober's own lossy link explains.
const maxOwnLossesInRow = 12

// viewRules are the thresholds that depend on the cluster.
type viewRules struct {
	expectsSYNACK bool
	// losesOwnPackets is set on a standby with Cluster.LosesOwnPackets, whose loss harms no client.
	losesOwnPackets bool
	// timeoutsForSilence is timeoutsForSilentView, or more if the prober's link loses packets.
	timeoutsForSilence int
	// lacksACKProbes is set if the closed port is probed by SYNs alone, because the director
	// resets unknown connections in none of its buckets. That can last for long with local servers.
	lacksACKProbes bool
	// failuresForNoRealServer is 0 if no number of failures shows that the director reaches no real
	// server.
	failuresForNoRealServer int
	// doubtAfterRecovery is for how long a director that has recovered is reported as ViewDoubtful.
	doubtAfterRecovery time.Duration
}

// A result is a probe with its outcome.
type result struct {
	Attempt
	outcome Outcome
}

// A peerRecord holds the recent probe results and the probe schedule for one director.
type peerRecord struct {
	view View
	// reportDoubtfulUntil is the time before which ViewServing is reported as ViewDoubtful,
	// because the director has only just recovered.
	reportDoubtfulUntil time.Duration

	// hasBuckets means that the director has buckets to send probes into.
	hasBuckets bool
	// nextProbeAt is when the next probe is due.
	nextProbeAt time.Duration
	// rules applied when the last batch was sent, at batchSentAt.
	rules       viewRules
	batchSentAt time.Duration
	batchesSent int
	// awaited counts the probes of the last batch that have no outcome yet, and results has the
	// others.
	awaited int
	results []result

	// services has a record for each service, by index.
	services []serviceRecord
	// nextServiceIndex, nextLikelyService and examinedService are where the searches for the next
	// SYN's service continue.
	nextServiceIndex, nextLikelyService, examinedService int
	// scatter rises with each failure of a service that worked, while other SYNs are accepted.
	scatter int
	// lastAnsweredService is the service that replied last. ACK probes go there.
	lastAnsweredService int
	// lastOutcomeAt is when a probe last had an outcome.
	lastOutcomeAt         time.Duration
	lastAcceptedSYNSentAt time.Duration

	// consecutiveTimeouts counts the probes in a row without a reply.
	consecutiveTimeouts int
	// firstTimeoutSentAt is when the first of the consecutive unanswered probes was sent.
	firstTimeoutSentAt time.Duration
	// synTimeouts counts the SYNs among the consecutive unanswered probes.
	synTimeouts int

	// consecutiveFailedSYNs counts the SYNs in a row that no real server accepted. The first of
	// them was sent at firstFailedSYNSentAt, and untried has the services that none of them went to.
	consecutiveFailedSYNs int
	firstFailedSYNSentAt  time.Duration
	untried               ServiceSet
	// synsResetByServer counts those of them that a real server refused.
	synsResetByServer int
	// synsResetByDirector counts the recent SYNs in a row that the director itself reset,
	// rather than a real server.
	synsResetByDirector int
	// firstResetSYNSentAt is when the first of the reset SYNs was sent.
	firstResetSYNSentAt time.Duration

	// hasClosedPortReplied means that a closed port once replied, so no firewall hid it then.
	hasClosedPortReplied bool

	// ackSentAt is when an ACK probe was last sent.
	ackSentAt time.Duration
	// ackAnsweredAt is when an ACK probe was last answered, or 0.
	ackAnsweredAt time.Duration
	// ackTimeouts counts the ACK probes in a row without a reply.
	ackTimeouts int
	// firewallDropsACKProbes means that the director serves, but a firewall drops the ACK probes.
	firewallDropsACKProbes bool
}

// addBatch updates the director's View and its services with the outcomes of a whole batch.
func (r *peerRecord) addBatch(now time.Duration, results []result) {
	accepted := slices.IndexFunc(results, func(p result) bool { return p.Kind == SYNProbe && p.outcome == OutcomeAccepted })
	r.addServiceResults(results, accepted >= 0)
	for _, p := range results {
		if p.Kind == ACKProbe {
			r.addOutcome(now, p.Attempt, p.outcome)
		}
	}
	if accepted >= 0 {
		r.addOutcome(now, results[accepted].Attempt, OutcomeAccepted)
		return
	}
	if r.consecutiveFailedSYNs == 0 {
		r.firstFailedSYNSentAt = r.batchSentAt
		r.untried = firstServices(len(r.services))
		r.synsResetByServer = 0
	}
	for _, p := range results {
		if p.Kind == SYNProbe && !p.isExtra {
			// A service counts as tried even if no source port leads from it to this director.
			r.untried &^= 1 << p.ServiceIndex
			r.addOutcome(now, p.Attempt, p.outcome)
		}
	}
}

// addServiceResults adds a batch to the records of the services. If the director accepted no SYN
// of the batch, it may be at fault itself. Then only the first failure counts, which is too little
// for a result, but leads to more probes of that service.
func (r *peerRecord) addServiceResults(results []result, wasAnyAccepted bool) {
	worked := r.servicesWhere((*serviceRecord).isAnswered)
	for _, p := range results {
		if p.Kind == SYNProbe && p.outcome == OutcomeAccepted {
			worked |= 1 << p.ServiceIndex
		}
	}
	isFirstFailure := r.consecutiveFailedSYNs == 0
	for _, p := range results {
		if p.Kind != SYNProbe || p.outcome == OutcomeInconclusive || !r.rules.expectsSYNACK {
			continue
		}
		s := &r.services[p.ServiceIndex]
		s.wasLastAccepted = p.outcome == OutcomeAccepted
		switch {
		case s.wasLastAccepted:
			s.failures = 0
			r.scatter = max(0, r.scatter-1)
		case wasAnyAccepted:
			s.failures++
			if worked.Has(p.ServiceIndex) {
				r.scatter = min(r.scatter+failureWeight, maxScatter)
			}
		case isFirstFailure && !p.isExtra:
			s.failures++
			isFirstFailure = false
		}
	}
}

// servicesWhere returns the services whose records satisfy a condition.
func (r *peerRecord) servicesWhere(holds func(*serviceRecord) bool) (set ServiceSet) {
	for i := range r.services {
		if holds(&r.services[i]) {
			set |= 1 << i
		}
	}
	return set
}

// addOutcome updates the counters and the director's View with the outcome of one probe.
func (r *peerRecord) addOutcome(now time.Duration, a Attempt, o Outcome) {
	if o == OutcomeInconclusive {
		return
	}
	r.lastOutcomeAt = now
	if r.view.IsFailing() {
		r.reportDoubtfulUntil = now + r.rules.doubtAfterRecovery
	}
	if o == OutcomeNoReply {
		r.addTimeout(now, a)
		return
	}
	r.consecutiveTimeouts = 0
	r.synTimeouts = 0
	r.lastAnsweredService = a.ServiceIndex
	switch {
	case a.Kind == ACKProbe:
		r.addAnsweredACK(now)
	case o == OutcomeAccepted:
		r.addAcceptedSYN()
	default:
		r.addResetSYN(now, o)
	}
}

func (r *peerRecord) addAnsweredACK(now time.Duration) {
	r.ackTimeouts = 0
	r.firewallDropsACKProbes = false
	r.ackAnsweredAt = now
	// The director is back, but whether it serves is not known yet.
	if r.view == ViewSilent {
		r.view = ViewUnknown
	}
}

func (r *peerRecord) addAcceptedSYN() {
	if r.ackTimeouts >= minTimeoutsOfKind {
		r.firewallDropsACKProbes = true
	}
	r.consecutiveFailedSYNs = 0
	r.synsResetByDirector = 0
	r.hasClosedPortReplied = !r.rules.expectsSYNACK
	r.lastAcceptedSYNSentAt = r.batchSentAt
	r.view = ViewServing
}

func (r *peerRecord) addResetSYN(now time.Duration, o Outcome) {
	r.consecutiveFailedSYNs++
	if o != ResetByDirector {
		r.synsResetByServer++
		r.synsResetByDirector = 0
	} else {
		r.synsResetByDirector++
	}
	if r.synsResetByDirector == 1 {
		r.firstResetSYNSentAt = r.batchSentAt
	}
	switch {
	case r.isRefusing(now):
		r.view = ViewRefusing
	case r.mayServersFail():
		r.view = r.viewAfterFailedSYNs(now)
	}
}

// isRefusing reports whether the director itself keeps resetting SYNs, and all services were tried.
func (r *peerRecord) isRefusing(now time.Duration) bool {
	hasLasted := now-r.firstResetSYNSentAt >= minFailureDuration
	return r.synsResetByDirector >= resetsForRefusingView && r.untried == 0 && hasLasted
}

// mayServersFail reports whether several SYNs in a row have failed, and not by the director's resets.
func (r *peerRecord) mayServersFail() bool {
	return r.consecutiveFailedSYNs >= resetsForRefusingView && r.synsResetByDirector == 0
}

// viewAfterFailedSYNs returns the view after several SYNs that no real server accepted.
func (r *peerRecord) viewAfterFailedSYNs(now time.Duration) View {
	needed := r.rules.failuresForNoRealServer
	duration := minFailureDuration
	areMostRefused := 5*r.synsResetByServer >= 4*r.consecutiveFailedSYNs
	if areMostRefused {
		duration = minRefusalDuration
	}
	hasEnoughFailures := needed > 0 && r.consecutiveFailedSYNs >= needed
	hasLasted := now-r.firstFailedSYNSentAt >= duration
	if hasEnoughFailures && r.untried == 0 && hasLasted {
		return ViewNoRealServer
	}
	return ViewUnclear
}

// hasFailedEverywhere reports whether many SYNs in a row have failed, at all services.
func (r *peerRecord) hasFailedEverywhere() bool {
	return r.consecutiveFailedSYNs >= failuresForNoRealServerView && r.untried == 0
}

// awaitsMoreFailures reports whether the last SYNs failed, and more failures would change the View.
func (r *peerRecord) awaitsMoreFailures() bool {
	switch {
	case r.consecutiveFailedSYNs == 0 || r.view.IsFinal():
		return false
	case r.view == ViewUnclear && r.rules.failuresForNoRealServer == 0:
		// No number of failures blames the director, but the search for a working service goes on.
		return r.rules.expectsSYNACK && !r.hasFailedEverywhere()
	}
	return true
}

// addTimeout records that a probe got no reply. An unanswered SYN may be a real server's
// fault. So the director counts as ViewSilent only if it does not reset ACK probes either.
func (r *peerRecord) addTimeout(now time.Duration, a Attempt) {
	r.consecutiveTimeouts++
	if r.consecutiveTimeouts == 1 {
		r.firstTimeoutSentAt = r.batchSentAt
	}
	if a.Kind == ACKProbe {
		r.ackTimeouts++
	} else {
		r.synTimeouts++
		r.consecutiveFailedSYNs++
		// One timeout may be a lost packet, so it does not end the run of resets. A silent
		// real server causes timeouts again and again.
		r.synsResetByDirector = max(0, r.synsResetByDirector-1)
	}
	expectsReply := r.rules.expectsSYNACK || r.hasClosedPortReplied
	isSilenceTelling := expectsReply && !r.firewallDropsACKProbes
	switch {
	case isSilenceTelling && r.isSilent(now):
		r.view = ViewSilent
	case isSilenceTelling && r.ackTimeouts != 0:
		// The director may be falling silent, so the real servers get no blame yet.
	case r.mayServersFail():
		r.view = r.viewAfterFailedSYNs(now)
	}
}

// isSilent reports whether probes of both kinds have gone unanswered for long enough.
func (r *peerRecord) isSilent(now time.Duration) bool {
	ignoresACKs := r.ackTimeouts >= minTimeoutsOfKind || r.rules.lacksACKProbes
	ignoresSYNs := r.synTimeouts >= minTimeoutsOfKind
	hasLasted := r.consecutiveTimeouts >= r.rules.timeoutsForSilence && now-r.firstTimeoutSentAt >= minFailureDuration
	return ignoresACKs && ignoresSYNs && hasLasted
}

// reportedView returns the view to report.
func (r *peerRecord) reportedView(now time.Duration) View {
	switch r.view {
	case ViewServing:
		hasFailedLately := max(r.consecutiveTimeouts, r.consecutiveFailedSYNs) >= failuresForDoubtfulView
		if hasFailedLately || now < r.reportDoubtfulUntil {
			return ViewDoubtful
		}
	case ViewUnclear:
		mayBeOwnLoss := r.rules.losesOwnPackets && r.consecutiveFailedSYNs <= maxOwnLossesInRow
		if r.rules.expectsSYNACK && mayBeOwnLoss {
			return ViewDoubtful
		}
	}
	return r.view
}

// needsQuickRetry reports whether the next batch should be sent early, because the last probes
// failed but are not yet enough for a final View.
func (r *peerRecord) needsQuickRetry() bool {
	hasBegunToTimeOut := !r.view.IsFailing() && r.consecutiveTimeouts > 0
	return r.awaitsMoreFailures() || hasBegunToTimeOut
}
