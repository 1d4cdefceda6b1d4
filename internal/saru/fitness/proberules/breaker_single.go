package proberules

import "time"

// An OwnerState is what a director in mode single knows of its own ability to serve.
type OwnerState uint8

// The states: see SingleModeBreaker.
const (
	// OwnerFit means that nothing speaks against the director.
	OwnerFit OwnerState = iota
	// OwnerServerDown means that the director's own server does not listen.
	OwnerServerDown
	// OwnerFailed means that probes failed through the director when it had the share, or that its
	// programs did not make its server listen.
	OwnerFailed
	// OwnerUnproven means that the director stands by again after a failure, although nothing
	// has shown that it was repaired.
	OwnerUnproven
)

func (s OwnerState) String() string {
	return [...]string{"fit", "server down", "failed", "unproven"}[s]
}

// Allowance returns how much of the share a director in that state may have. A director with
// NoShare still has the share while no other is fitter.
func (s OwnerState) Allowance() ShareAllowance {
	if s == OwnerServerDown || s == OwnerFailed {
		return NoShare
	}
	return FullShare
}

const (
	// noticesArriveWithin is how long after its start a director may lack the others' notices.
	noticesArriveWithin = 5 * time.Second
	// causeAppearsWithin is how long after a failure another fault may appear and still count
	// as its cause. Health checks are slower than probes.
	causeAppearsWithin = 15 * time.Second
	// delayBeforeStandingByAgain is how long a failed director stays out beside a healthy owner.
	delayBeforeStandingByAgain = time.Minute
	// While the owner fails too, a failed director is tried again after firstRetryDelay. The
	// delay doubles with each failure, at most maxRetryDoublings times.
	firstRetryDelay   = 15 * time.Second
	maxRetryDoublings = 7
	// outageEndsAfter is how long an owner must be answered until the retry delay begins anew.
	outageEndsAfter = 10 * time.Second
	// A director that loses the share twice within repeatedLossWindow does not take it back.
	repeatedLossWindow = 10 * time.Minute
)

// A SingleModeBreaker replaces Assess and CircuitBreaker where one director has the whole
// share. A standby accepts no probes, so there are only two kinds of evidence: probes through
// the owner, and whether a director's own server listens.
//
//	           its server does not listen (from any state)
//	OwnerFit ─────────────────────────────────────────────► OwnerServerDown
//	 │ ▲ ▲ ▲                   it listens                          │
//	 │ │ │ └───────────────────────────────────────────────────────┘
//	 │ │ └───────────────────── repaired ──────────────────────────┐
//	 │ │ repaired                                                  │
//	 ▼ │               its turn has come again                     │
//	OwnerFailed ──────────────────────────────────────────► OwnerUnproven
//	 ▲                                                             │
//	 └────────── probes fail through it (as from OwnerFit) ────────┘
//
// A failed director is repaired when it is answered as the owner, when the cause that it knew
// of has ended, or when a failed owner recovers without a move, so that the cause was common to
// all. Its turn comes after a minute if the owner is healthy, and it then leaves the share where
// it is. If the owner serves nobody either, its turn comes after a delay that doubles.
// If its firewall has changed, or it was recovering as it lost the share, it is then as fit as
// any standby that was never tried, but still leaves the share where it is.
// A director whose programs did not start its server waits for its turn in OwnerServerDown too,
// and goes from there to OwnerUnproven.
//
// The breaker only says how fit this director is, and the master moves the share. So a drain or
// a freeze needs no rule here: the share moves as soon as a fitter director may have it.
//
// What must hold:
//
//   - If some director could serve clients, then soon one does.
//   - An owner that serves keeps the share against a director that is known to have failed.
//   - While no director can serve, the pauses between the moves double.
//   - A firewall that keeps only the probes out moves nothing. Neither does a server that is still
//     being started, or a path that fails no client.
//
// The zero value is a fit director that has just started, at time 0.
type SingleModeBreaker struct {
	state    OwnerState
	evidence ownerEvidence
	// hadShareAt is when this director last had the share.
	hadShareAt time.Duration
	// lastLossAt and previousLossAt are the last two times at which this director became unfit
	// as the owner, or 0.
	lastLossAt, previousLossAt time.Duration
	// failuresInOutage counts this director's failures since an owner was last answered for a
	// while.
	failuresInOutage int
	// The next two fields name the causes that this director found for its last failure.
	failedWithOtherFault, failedWithoutListener bool
	// wasRecovering means that probes were answered again when this director last had the share,
	// if only for too short a time to count as a repair.
	wasRecovering bool
}

// Update takes the latest facts, and returns the director's state. Call it twice a second or more
// often. mustNotFailBack means that the share must be pinned to its owner before the state takes
// effect, if this director would take it otherwise.
func (b *SingleModeBreaker) Update(now time.Duration, in SingleModeInput) (state OwnerState, mustNotFailBack bool) {
	e := &b.evidence
	e.update(now, &in)
	if e.isOwner {
		b.hadShareAt = now
		b.wasRecovering = e.isSometimesAnswered
	}
	if now-e.lastUnansweredAt >= outageEndsAfter {
		b.failuresInOutage = 0
	}
	previous := b.state
	b.changeState(now, b.nextState(now, &in), &in)
	hasJustFailed := b.state == OwnerFailed && now-b.lastLossAt <= causeAppearsWithin
	if hasJustFailed && in.HasOtherFault {
		b.failedWithOtherFault = true
	}
	return b.state, e.isBesideHealthyOwner() && b.isFailbackRisky(now, previous, &in)
}

// isFailbackRisky reports whether this director may well fail again if it takes the share back.
func (b *SingleModeBreaker) isFailbackRisky(now time.Duration, previous OwnerState, in *SingleModeInput) bool {
	switch {
	case b.state == OwnerUnproven:
		return true
	case previous == OwnerUnproven && b.isFailureOutdated(in):
		// The failure no longer counts, but nothing has shown a repair.
		return true
	case b.state == OwnerFit && previous != OwnerFit:
		return b.failsOften(now)
	}
	return false
}

func (b *SingleModeBreaker) failsOften(now time.Duration) bool {
	return b.previousLossAt != 0 && now-b.previousLossAt < repeatedLossWindow
}

func (b *SingleModeBreaker) nextState(now time.Duration, in *SingleModeInput) OwnerState {
	e := &b.evidence
	mayStillListen := e.isOwner && b.state != OwnerServerDown && in.Server.AbsentFor() < ServerRestartTime
	switch {
	case e.isServerDown(now, in) && !mayStillListen:
		return OwnerServerDown
	case b.state == OwnerServerDown && !b.awaitsRetryOfPrograms(in):
		return OwnerFit
	case e.isOwner && now-e.lastBlamelessAt >= minFaultDuration:
		return OwnerFailed
	case b.state == OwnerFit || b.isRepaired(in):
		return OwnerFit
	case b.state.Allowance() == NoShare && b.hasTurnCome(now):
		return OwnerUnproven
	case b.state == OwnerUnproven && b.isFailureOutdated(in) && e.isBesideHealthyOwner():
		return OwnerFit
	}
	return b.state
}

func (b *SingleModeBreaker) changeState(now time.Duration, next OwnerState, in *SingleModeInput) {
	if next == b.state {
		return
	}
	if b.evidence.isOwner && next.Allowance() == NoShare {
		b.previousLossAt = b.lastLossAt
		b.lastLossAt = now
	}
	if next == OwnerFailed {
		b.failuresInOutage++
		b.failedWithOtherFault = false
		b.failedWithoutListener = in.Server.Listener == NotListening
	}
	b.state = next
}

// isRepaired reports whether there is evidence that the director's last failure is over.
func (b *SingleModeBreaker) isRepaired(in *SingleModeInput) bool {
	e := &b.evidence
	switch {
	case b.failedWithOtherFault && !in.HasOtherFault:
		return true
	case b.failedWithoutListener && in.Server.Listener == Listening:
		return true
	case e.isOwner:
		return e.result == ownerAnswered
	}
	return b.state == OwnerFailed && e.result == ownerAnswered && e.hasOwnerFailedInPlace
}

// isFailureOutdated reports whether the last failure no longer says anything about the director.
func (b *SingleModeBreaker) isFailureOutdated(in *SingleModeInput) bool {
	return in.HasFirewallChanged || b.wasRecovering
}

// awaitsRetryOfPrograms reports whether this standby last failed without a listener, and has not
// listened since. It then waits for its turn as in OwnerFailed, or two such directors would pass the
// share to and fro.
func (b *SingleModeBreaker) awaitsRetryOfPrograms(in *SingleModeInput) bool {
	e := &b.evidence
	hasListenedSince := in.Server.lastListenedAt > b.lastLossAt
	return b.HasFailedWithoutListener() && !hasListenedSince && !e.isOwner
}

// hasTurnCome reports whether a failed director shall stand by again without evidence.
func (b *SingleModeBreaker) hasTurnCome(now time.Duration) bool {
	e := &b.evidence
	switch {
	case e.isOwner:
		// Nobody took the share, and the probes no longer call for a move.
		isBestAvailable := e.result == ownerPartlyAnswered && !e.hasFitStandby
		return e.result == ownerNotProbed || isBestAvailable
	case e.owner.IsHealthy:
		return now-b.hadShareAt >= delayBeforeStandingByAgain
	case e.doesOwnerServeNobody():
		return b.isRetryDue(now)
	}
	// An owner that is merely degraded serves, and would lose the share to this director.
	return false
}

// isRetryDue reports whether this director has waited long enough beside an owner that fails too.
func (b *SingleModeBreaker) isRetryDue(now time.Duration) bool {
	if b.failuresInOutage == 0 {
		return true
	}
	doublings := min(b.failuresInOutage-1, maxRetryDoublings)
	return now-b.hadShareAt >= firstRetryDelay<<doublings
}

// Notice returns what this director tells the others.
func (b *SingleModeBreaker) Notice() OwnerNotice {
	n := b.evidence.ownNotice
	n.State = b.state
	n.AnsweredPaths = b.evidence.answeredPaths
	n.ProgramsStartServer = b.evidence.programsStartServer
	return n
}

// HasFailedWithoutListener reports whether the server that this director needs did not listen when
// it last entered OwnerFailed.
func (b *SingleModeBreaker) HasFailedWithoutListener() bool {
	return b.failedWithoutListener && b.evidence.needsListener && !b.evidence.servesWithoutListener
}
