package probe

import "time"

// An Allowance is how much of its share a director may have.
type Allowance uint8

// The allowances.
const (
	// FullShare is the share that follows from the director's weight.
	FullShare Allowance = iota
	// TrialShare is a few buckets, so that the director can be probed.
	TrialShare
	NoShare
)

const (
	// trialDelay is the time from the fault, or from a failed trial, to the next trial.
	trialDelay = 6 * time.Second
	// slowTrialDelay replaces trialDelay when the fault has lasted for slowTrialsAfter. Each
	// trial moves buckets, and costs their clients some seconds.
	slowTrialDelay  = time.Minute
	slowTrialsAfter = 5 * time.Minute
	// faultDelay is how long a fault must last before it counts. It lets all reports arrive,
	// since the other directors may be failing too.
	faultDelay = 500 * time.Millisecond
	// A trial succeeds when its probes have been answered for trialSuccessAfter.
	trialSuccessAfter = 2 * time.Second
	// A trial fails when its probes have failed for trialFailureAfter.
	trialFailureAfter = 5 * time.Second
	// trialTimeout ends a trial as a success if nobody probes, or if all directors fail alike.
	trialTimeout = 20 * time.Second
	// minReturnInterval is the least time between two returns to the full share.
	minReturnInterval = time.Minute
)

// A CircuitBreaker turns the assessments of one director into its allowance:
//
//	FullShare ──at fault──► NoShare ──some time──► TrialShare ──answered──► FullShare
//	                           ▲                       │
//	                           └─────not answered──────┘
//
// The zero value allows the full share.
type CircuitBreaker struct {
	// IsTrialCostly means that a trial takes much of the director's share. A failed trial is
	// then repeated only after a minute.
	IsTrialCostly bool

	allowance Allowance
	// enteredAt is when the allowance last changed.
	enteredAt time.Duration
	// trippedAt is when the director last lost its full share.
	trippedAt time.Duration
	// lastHealthyAt is when the director was last not at fault.
	lastHealthyAt time.Duration
	// answeredSince is when the unbroken run of answered probes began, in this trial.
	answeredSince time.Duration
	// failingSince is when the unbroken run of failed probes began, in this trial.
	failingSince time.Duration
	// hasReturned means that the director has regained its full share, last at returnedAt.
	hasReturned bool
	returnedAt  time.Duration
}

// Allowance returns the result of the last Update.
func (b *CircuitBreaker) Allowance() Allowance { return b.allowance }

// Update takes the director's latest assessment, and returns its allowance. Call it once a
// second or more often.
func (b *CircuitBreaker) Update(now time.Duration, a Assessment) Allowance {
	if !a.AtFault {
		b.lastHealthyAt = now
	}
	fault := now-b.lastHealthyAt >= faultDelay
	switch b.allowance {
	case FullShare:
		if fault {
			b.trippedAt = now
			b.enter(now, NoShare)
		}
	case NoShare:
		delay := trialDelay
		if now-b.trippedAt > slowTrialsAfter || b.IsTrialCostly && b.enteredAt > b.trippedAt {
			delay = slowTrialDelay
		}
		if now-b.enteredAt >= delay {
			b.answeredSince, b.failingSince = now, now
			b.enter(now, TrialShare)
		}
	case TrialShare:
		if a.View != Serving {
			b.answeredSince = now
		}
		if !a.View.Fails() || a.AllFail {
			b.failingSince = now
		}
		switch succeeded := now-b.answeredSince >= trialSuccessAfter || now-b.enteredAt >= trialTimeout; {
		case fault || now-b.failingSince >= trialFailureAfter:
			b.enter(now, NoShare)
		case succeeded && (!b.hasReturned || now-b.returnedAt >= minReturnInterval):
			b.hasReturned, b.returnedAt = true, now
			b.enter(now, FullShare)
		}
	}
	return b.allowance
}

func (b *CircuitBreaker) enter(now time.Duration, a Allowance) { b.allowance, b.enteredAt = a, now }
