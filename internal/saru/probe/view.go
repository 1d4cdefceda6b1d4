package probe

import "time"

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

// When something that all directors need comes back, such as the router, their probes succeed
// again one after another. So a director that has just recovered is reported as ViewDoubtful
// for some rounds. Otherwise it would make the others look faulty by comparison.
const (
	doubtfulRoundsAfterRecovery = 3
	// After ViewNoRealServer the wait is longer, because one of ten real servers may come back
	// long before the others.
	doubtfulRoundsAfterServerRecovery = 15
)

// These thresholds determine after how many failed probes a director's View gets worse.
const (
	// After failuresForDoubtfulView failed probes in a row the director may still serve, but
	// it is no evidence that clients are served.
	failuresForDoubtfulView = 2
	// timeoutsForSilentView is the number of probes in a row without a reply.
	timeoutsForSilentView = 5
	// resetsForRefusingView is the least number of SYNs in a row that the director must reset. It
	// must also reset one for each service, up to maxResetsForRefusingView.
	resetsForRefusingView    = 3
	maxResetsForRefusingView = 8
	// failuresForNoRealServerView is the number of failed SYNs in a row. It is high, because nine
	// of ten real servers may be dead.
	failuresForNoRealServerView = 30
	// minFailureDuration is how long the timeouts or resets must have lasted before the View
	// becomes ViewSilent or ViewRefusing.
	minFailureDuration = 2 * time.Second
)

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
	awaitsReply bool
	// probesSent counts the probes, to alternate between their kinds.
	probesSent int
	// nextServiceIndex is the service for the next SYN.
	nextServiceIndex int
	// lastAnsweredService is the service that replied last. ACK probes go there.
	lastAnsweredService int
	// lastOutcomeAt is when a probe last had an outcome.
	lastOutcomeAt time.Duration

	// consecutiveTimeouts counts the probes in a row without a reply.
	consecutiveTimeouts int
	// firstTimeoutSentAt is when the first of the consecutive unanswered probes was sent.
	firstTimeoutSentAt time.Duration
	// synTimeouts counts the SYNs among the consecutive unanswered probes.
	synTimeouts int

	// expectsSYNACK means that real servers should accept the SYNs.
	expectsSYNACK bool
	// consecutiveFailedSYNs counts the SYNs in a row that no real server accepted.
	consecutiveFailedSYNs int
	// synsResetByDirector counts the recent SYNs in a row that the director itself reset,
	// rather than a real server.
	synsResetByDirector int
	// firstResetSYNSentAt is when the first of the reset SYNs was sent.
	firstResetSYNSentAt time.Duration

	// hasClosedPortReplied means that a closed port once replied, so no firewall hid it then.
	hasClosedPortReplied bool

	// ackAnsweredAt is when an ACK probe was last answered, or 0.
	ackAnsweredAt time.Duration
	// ackTimeouts counts the ACK probes in a row without a reply.
	ackTimeouts int
	// firewallDropsACKProbes means that the director serves, but a firewall drops the ACK probes.
	firewallDropsACKProbes bool
}

// addOutcome updates the counters and the director's View with the outcome of one probe.
func (r *peerRecord) addOutcome(now time.Duration, a Attempt, o Outcome) {
	if o == OutcomeInconclusive {
		return
	}
	r.lastOutcomeAt, r.expectsSYNACK = now, a.expectsSYNACK
	if r.view == ViewNoRealServer {
		r.reportDoubtfulUntil = now + doubtfulRoundsAfterServerRecovery*a.roundInterval
	} else if r.view.IsFailing() {
		r.reportDoubtfulUntil = max(r.reportDoubtfulUntil, now+doubtfulRoundsAfterRecovery*a.roundInterval)
	}
	if o == OutcomeNoReply {
		r.addTimeout(now, a)
		return
	}
	r.consecutiveTimeouts, r.synTimeouts, r.lastAnsweredService = 0, 0, a.ServiceIndex
	if a.Kind == ACKProbe {
		r.ackTimeouts, r.firewallDropsACKProbes, r.ackAnsweredAt = 0, false, now
		// The director is back, but whether it serves is not known yet.
		if r.view == ViewSilent {
			r.view = ViewUnknown
		}
		return
	}
	if o == OutcomeAccepted {
		r.firewallDropsACKProbes = r.firewallDropsACKProbes || r.ackTimeouts >= 2
		r.consecutiveFailedSYNs, r.synsResetByDirector, r.hasClosedPortReplied = 0, 0, !a.expectsSYNACK
		r.view = ViewServing
		return
	}
	r.consecutiveFailedSYNs++
	if o != ResetByDirector {
		r.synsResetByDirector = 0
	} else if r.synsResetByDirector++; r.synsResetByDirector == 1 {
		r.firstResetSYNSentAt = a.sentAt
	}
	switch {
	case r.synsResetByDirector >= max(resetsForRefusingView, min(a.serviceCount, maxResetsForRefusingView)) && now-r.firstResetSYNSentAt >= minFailureDuration:
		r.view = ViewRefusing
	case r.synsResetByDirector == 0 && r.consecutiveFailedSYNs >= resetsForRefusingView:
		r.view = r.viewAfterFailedSYNs()
	}
}

// viewAfterFailedSYNs returns the view after several SYNs that no real server accepted.
func (r *peerRecord) viewAfterFailedSYNs() View {
	if r.expectsSYNACK && r.consecutiveFailedSYNs >= failuresForNoRealServerView {
		return ViewNoRealServer
	}
	return ViewUnclear
}

// addTimeout records that a probe got no reply. An unanswered SYN may be a real server's
// fault. So the director counts as ViewSilent only if it does not reset ACK probes either.
func (r *peerRecord) addTimeout(now time.Duration, a Attempt) {
	if r.consecutiveTimeouts++; r.consecutiveTimeouts == 1 {
		r.firstTimeoutSentAt = a.sentAt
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
	expectsReply := a.expectsSYNACK || r.hasClosedPortReplied
	switch {
	case r.consecutiveTimeouts >= timeoutsForSilentView && r.ackTimeouts >= 2 && r.synTimeouts >= 2 && now-r.firstTimeoutSentAt >= minFailureDuration && !r.firewallDropsACKProbes && expectsReply:
		r.view = ViewSilent
	case r.consecutiveFailedSYNs >= resetsForRefusingView && r.synsResetByDirector == 0 && (r.firewallDropsACKProbes || r.ackTimeouts == 0 || !expectsReply):
		r.view = r.viewAfterFailedSYNs()
	}
}

// reportedView returns the view to report.
func (r *peerRecord) reportedView(now time.Duration) View {
	if r.view == ViewServing && (r.consecutiveTimeouts >= failuresForDoubtfulView || r.consecutiveFailedSYNs >= failuresForDoubtfulView || now < r.reportDoubtfulUntil) {
		return ViewDoubtful
	}
	return r.view
}

// nextProbeKind returns the kind of the next probe.
func (r *peerRecord) nextProbeKind(resetsUnknown bool) Kind {
	if r.synsResetByDirector > 0 || !resetsUnknown || r.probesSent%2 == 1 || r.consecutiveFailedSYNs >= resetsForRefusingView && r.ackTimeouts == 0 && r.probesSent%4 != 0 {
		return SYNProbe
	}
	return ACKProbe
}

// needsQuickRetry reports whether the next probe should be sent early, because the last ones
// failed but are not yet enough for a failing View.
func (r *peerRecord) needsQuickRetry() bool {
	switch r.view {
	case ViewSilent, ViewRefusing, ViewNoRealServer:
		return false
	case ViewUnclear:
		return r.expectsSYNACK && r.consecutiveFailedSYNs > 0
	}
	return r.consecutiveTimeouts > 0 || r.synsResetByDirector > 0 || r.view == ViewServing && r.consecutiveFailedSYNs == 1
}
