package proberules

import "time"

// An OwnerState is what a director in mode single knows of its own ability to serve.
type OwnerState uint8

// The states: see SingleModeBreaker.
const (
	// OwnerFit means that nothing speaks against the director.
	OwnerFit OwnerState = iota
	// OwnerServerDown means that the director lacks a listener which another director has. It follows
	// from a ServerObserver, and is no state of the breaker.
	OwnerServerDown
	// OwnerFailed means that the director served nobody as the owner, and leaves the share to a standby.
	OwnerFailed
	// OwnerUnproven means that the director stands by again, although nothing has shown a repair.
	OwnerUnproven
)

func (s OwnerState) String() string {
	return [...]string{"fit", "server down", "failed", "unproven"}[s]
}

const (
	// delayBeforeStandingByAgain is how long a failed director stays out beside an owner that does not fail.
	delayBeforeStandingByAgain = time.Minute
	// outageEndsAfter is how long probes must be answered until a failure counts as a new one.
	outageEndsAfter = 10 * time.Minute
)

// An OwnerInput is all that a SingleModeBreaker decides by.
type OwnerInput struct {
	IsOwner bool
	// ShouldTryStandby means that this owner serves nobody, and that a standby might.
	ShouldTryStandby bool
	// IsOwnerAnswered and DoesOwnerFail are about whichever director has the share. Both may be false.
	IsOwnerAnswered, DoesOwnerFail bool
	// IsServerBack means that this director failed for lack of a listener, and has it again.
	IsServerBack bool
}

// A SingleModeBreaker replaces CircuitBreaker where one director has the whole share. A standby accepts
// no probes, so only a move can show whether it is better. Each director makes that move once in an outage:
//
//	            it serves nobody           a minute later, or the next owner fails too
//	OwnerFit ─────────────────────► OwnerFailed ───────────────────► OwnerUnproven
//	   ▲                                 │                                 │
//	   └─────────────────────────────────┴─────────────────────────────────┘
//	     its server is back, or an owner is answered that had failed too
//
// So if the new owner fails alike, the share goes back and stays. The breaker only says how fit this
// director is, and the master moves the share. So a drain or a freeze needs no rule here.
//
// The zero value is a fit director that has just started, at time 0.
type SingleModeBreaker struct {
	state OwnerState
	// hasGivenWay means that the director has made its move in this outage.
	hasGivenWay bool
	// isAboutToGiveWay means that the move only waits for minFaultDuration.
	isAboutToGiveWay bool
	// wasOwnerAnswered is the last result of the probes through an owner.
	wasOwnerAnswered bool
	// wasFailureCommon means that the next owner has failed too.
	wasFailureCommon          bool
	wasOwner, wasEverAnswered bool
	// These are the last times at which this director had the share, at which it had no reason to try a
	// standby, and at which the owner was not answered.
	hadShareAt, lastBlamelessAt, lastUnansweredAt time.Duration
}

// Update takes the latest facts, and returns the director's state. Call it as often as UpdateInterval says.
// mustNotFailBack means that the share must be pinned to its owner before the state takes effect.
func (b *SingleModeBreaker) Update(now time.Duration, in OwnerInput) (state OwnerState, mustNotFailBack bool) {
	b.noteOwner(now, in)
	previous := b.state
	switch {
	case in.ShouldTryStandby && !b.hasGivenWay && now-b.lastBlamelessAt >= minFaultDuration:
		b.state = OwnerFailed
		b.hasGivenWay = true
		b.wasOwnerAnswered = false
		b.wasFailureCommon = false
	case b.state == OwnerFit || in.ShouldTryStandby:
	case in.IsServerBack:
		b.state = OwnerFit
		b.hasGivenWay = false
		return b.state, false
	case in.IsOwner && b.state == OwnerFailed:
		// The failure has ended before any standby took the share.
		b.state = OwnerFit
		b.hasGivenWay = false
	case in.IsOwnerAnswered && (in.IsOwner || b.wasFailureCommon):
		b.state = OwnerFit
	case !in.IsOwner && in.DoesOwnerFail:
		b.state = OwnerUnproven
		b.wasFailureCommon = true
	case now-b.hadShareAt >= delayBeforeStandingByAgain:
		b.state = OwnerUnproven
	}
	b.isAboutToGiveWay = in.ShouldTryStandby && !b.hasGivenWay
	standsByUnrepaired := b.state == OwnerUnproven || b.state == OwnerFit && previous != OwnerFit
	return b.state, standsByUnrepaired && !in.IsOwner
}

// UpdateInterval returns the longest time until the next Update. minFaultDuration may end just after an
// Update, and the clients must not wait a whole further AssessInterval then.
func (b *SingleModeBreaker) UpdateInterval() time.Duration {
	if b.isAboutToGiveWay {
		return UrgentAssessInterval
	}
	return AssessInterval
}

func (b *SingleModeBreaker) noteOwner(now time.Duration, in OwnerInput) {
	if in.IsOwner {
		b.hadShareAt = now
	}
	if !in.ShouldTryStandby {
		b.lastBlamelessAt = now
	}
	b.wasEverAnswered = b.wasEverAnswered || in.IsOwnerAnswered
	if in.ShouldTryStandby || b.wasEverAnswered && !in.IsOwnerAnswered {
		b.lastUnansweredAt = now
	}
	// The operator or a fact has taken the share from an owner that worked, which is worth going back to.
	replacesWorkingOwner := in.IsOwner && !b.wasOwner && b.wasOwnerAnswered
	if replacesWorkingOwner || now-b.lastUnansweredAt >= outageEndsAfter {
		b.hasGivenWay = false
	}
	if in.IsOwner && !b.wasOwner && b.state == OwnerFailed {
		b.state = OwnerUnproven
	}
	b.wasOwner = in.IsOwner
	if in.IsOwnerAnswered || in.DoesOwnerFail {
		b.wasOwnerAnswered = !in.DoesOwnerFail
	}
}
