package probe

import "time"

// A Kind is a type of probe.
type Kind uint8

// The kinds of probes.
const (
	// ACK belongs to no connection, so the probed director resets it.
	ACK Kind = iota
	// SYN opens a connection to a virtual service.
	SYN
)

// An Outcome is the result of a probe.
type Outcome uint8

// The outcomes.
const (
	// Inconclusive means that the bucket moved, or that the probe was not sent.
	Inconclusive Outcome = iota
	// NoReply means that nothing came within ReplyTimeout.
	NoReply
	// ResetByDirector means that the probed director itself sent a reset.
	ResetByDirector
	// ResetByServer means that a real server or an unknown sender sent a reset.
	ResetByServer
	// Accepted means a SYN-ACK, or any reply from a port that is not known to be open.
	Accepted
)

func (o Outcome) String() string {
	return [...]string{"void", "silence", "reset", "declined", "accepted"}[o]
}

// A View is one director's result of probing another.
type View uint8

// The views.
const (
	// Unknown means that the director was not probed recently.
	Unknown View = iota
	// Serving means that connections are accepted.
	Serving
	// Doubtful means that some of the last probes failed, and some did not.
	Doubtful
	// Unclear means that the last connections were not accepted, which need not be the
	// director's fault.
	Unclear
	// NoRealServer means that none of many connections was accepted, so the director reaches
	// no real server.
	NoRealServer
	// Refusing means that the director has none of the services.
	Refusing
	// Silent means that nothing comes back.
	Silent
)

func (v View) String() string {
	switch v {
	case Serving:
		return "answered"
	case Doubtful:
		return "sometimes answered"
	case Unclear:
		return "unclear"
	case NoRealServer:
		return "answered by no real server"
	case Refusing:
		return "refused"
	case Silent:
		return "not answered"
	}
	return "not tried"
}

// Fails reports whether the last connections were not accepted, whatever the cause.
func (v View) Fails() bool { return v >= Unclear }

// When something that all directors need comes back, the views of them recover one after
// another. So for some rounds of probes, a view that has just recovered is no evidence against
// the other directors.
const (
	recoveryRounds = 3
	// After NoRealServer the wait is longer, because one of ten real servers may come back
	// long before the others.
	serverRecoveryRounds = 15
)

// These thresholds lead to a worse view.
const (
	// After failuresForDoubt failed probes in a row the director may still serve, but it is no
	// evidence that clients are served.
	failuresForDoubt = 2
	// timeoutsForSilent is the number of probes in a row without a reply.
	timeoutsForSilent = 5
	// resetsForRefusing is the least number of SYNs in a row that the director must reset. It
	// must also reset one for each service, up to maxServicesToRefuse.
	resetsForRefusing   = 3
	maxServicesToRefuse = 8
	// failuresForNoRealServer is the number of failed SYNs in a row. It is high, because nine
	// of ten real servers may be dead.
	failuresForNoRealServer = 30
	// minFailureDuration is how long ago the first probe of such a run must have been sent.
	minFailureDuration = 2 * time.Second
)

// A peerRecord is a Watcher's state for one director.
type peerRecord struct {
	view View
	// trustedFrom is the time before which the view Serving is reported as Doubtful.
	trustedFrom time.Duration

	// hasBuckets means that the director has buckets to send probes into.
	hasBuckets bool
	// dueAt is when the next probe is due.
	dueAt       time.Duration
	awaitsReply bool
	// sentCount counts the probes, to alternate between their kinds.
	sentCount int
	// nextService is the service for the next SYN.
	nextService int
	// answeredService is the service that replied last. ACK probes go there.
	answeredService int
	// lastOutcomeAt is when a probe last had an outcome.
	lastOutcomeAt time.Duration

	// timeouts counts the probes in a row without a reply.
	timeouts int
	// timeoutsSince is when the first of those probes was sent.
	timeoutsSince time.Duration
	// synTimeouts counts the SYNs among those probes.
	synTimeouts int

	// expectsAccept means that real servers should accept the SYNs.
	expectsAccept bool
	// failedSYNs counts the SYNs in a row that no real server accepted.
	failedSYNs int
	// resetSYNs counts the latest of the failed SYNs, as far as the director itself reset
	// them.
	resetSYNs int
	// resetsSince is when the first of the reset SYNs was sent.
	resetsSince time.Duration

	// closedPortReplied means that a closed port once replied, so no firewall hid it then.
	closedPortReplied bool

	// ackAnsweredAt is when an ACK probe was last answered, or 0.
	ackAnsweredAt time.Duration
	// ackTimeouts counts the ACK probes in a row without a reply.
	ackTimeouts int
	// dropsACKs means that the director serves, but a firewall drops the ACK probes.
	dropsACKs bool
}

// addOutcome notes the outcome of a probe.
func (r *peerRecord) addOutcome(now time.Duration, a Attempt, o Outcome) {
	if o == Inconclusive {
		return
	}
	r.lastOutcomeAt, r.expectsAccept = now, a.expectsAccept
	if r.view == NoRealServer {
		r.trustedFrom = now + serverRecoveryRounds*a.roundInterval
	} else if r.view.Fails() {
		r.trustedFrom = max(r.trustedFrom, now+recoveryRounds*a.roundInterval)
	}
	if o == NoReply {
		r.addTimeout(now, a)
		return
	}
	r.timeouts, r.synTimeouts, r.answeredService = 0, 0, a.Service
	if a.Kind == ACK {
		r.ackTimeouts, r.dropsACKs, r.ackAnsweredAt = 0, false, now
		// The director is back, but whether it serves is not known yet.
		if r.view == Silent {
			r.view = Unknown
		}
		return
	}
	if o == Accepted {
		r.dropsACKs = r.dropsACKs || r.ackTimeouts >= 2
		r.failedSYNs, r.resetSYNs, r.closedPortReplied = 0, 0, !a.expectsAccept
		r.view = Serving
		return
	}
	r.failedSYNs++
	if o != ResetByDirector {
		r.resetSYNs = 0
	} else if r.resetSYNs++; r.resetSYNs == 1 {
		r.resetsSince = a.sentAt
	}
	switch {
	case r.resetSYNs >= max(resetsForRefusing, min(a.serviceCount, maxServicesToRefuse)) && now-r.resetsSince >= minFailureDuration:
		r.view = Refusing
	case r.resetSYNs == 0 && r.failedSYNs >= resetsForRefusing:
		r.view = r.viewAfterFailedSYNs()
	}
}

// viewAfterFailedSYNs returns the view after several SYNs that no real server accepted.
func (r *peerRecord) viewAfterFailedSYNs() View {
	if r.expectsAccept && r.failedSYNs >= failuresForNoRealServer {
		return NoRealServer
	}
	return Unclear
}

// addTimeout notes that a probe got no reply. The cause may be a real server. Only a director
// that resets no ACK probe is silent itself.
func (r *peerRecord) addTimeout(now time.Duration, a Attempt) {
	if r.timeouts++; r.timeouts == 1 {
		r.timeoutsSince = a.sentAt
	}
	if a.Kind == ACK {
		r.ackTimeouts++
	} else {
		r.synTimeouts++
		r.failedSYNs++
		// One timeout may be a lost packet, so it does not end the run of resets. A silent
		// real server causes timeouts again and again.
		r.resetSYNs = max(0, r.resetSYNs-1)
	}
	expectsReply := a.expectsAccept || r.closedPortReplied
	switch {
	case r.timeouts >= timeoutsForSilent && r.ackTimeouts >= 2 && r.synTimeouts >= 2 && now-r.timeoutsSince >= minFailureDuration && !r.dropsACKs && expectsReply:
		r.view = Silent
	case r.failedSYNs >= resetsForRefusing && r.resetSYNs == 0 && (r.dropsACKs || r.ackTimeouts == 0 || !expectsReply):
		r.view = r.viewAfterFailedSYNs()
	}
}

// reportedView returns the view to report.
func (r *peerRecord) reportedView(now time.Duration) View {
	if r.view == Serving && (r.timeouts >= failuresForDoubt || r.failedSYNs >= failuresForDoubt || now < r.trustedFrom) {
		return Doubtful
	}
	return r.view
}

// nextKind returns the kind of the next probe.
func (r *peerRecord) nextKind(resetsUnknown bool) Kind {
	if r.resetSYNs > 0 || !resetsUnknown || r.sentCount%2 == 1 || r.failedSYNs >= resetsForRefusing && r.ackTimeouts == 0 && r.sentCount%4 != 0 {
		return SYN
	}
	return ACK
}

// needsQuickRetry reports whether the last probes failed, and the view does not explain that
// yet.
func (r *peerRecord) needsQuickRetry() bool {
	switch r.view {
	case Silent, Refusing, NoRealServer:
		return false
	case Unclear:
		return r.expectsAccept && r.failedSYNs > 0
	}
	return r.timeouts > 0 || r.resetSYNs > 0 || r.view == Serving && r.failedSYNs == 1
}
