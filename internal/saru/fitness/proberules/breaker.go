package proberules

import "time"

// A ShareAllowance is how many of its buckets a director may keep, given the results of the
// probes through it.
type ShareAllowance uint8

// The allowances.
const (
	// FullShare is the share that follows from the director's weight.
	FullShare ShareAllowance = iota
	// TrialShare is a few buckets, so that the director can be probed.
	TrialShare
	NoShare
)

const (
	// delayBeforeTrial is how long a failing director stays without buckets before it gets a
	// few back as a trial. It counts from the fault, or from the last failed trial.
	delayBeforeTrial = 6 * time.Second
	// longDelayBeforeTrial replaces delayBeforeTrial when the fault has lasted for
	// faultAgeForLongDelay. Each trial moves buckets, and costs their clients some seconds.
	longDelayBeforeTrial = time.Minute
	faultAgeForLongDelay = 5 * time.Minute
	// minTimeToFaultInTrial is how long a trial's own probes need to show a fault. They enter a
	// bucket a second after it opens, at the earliest. A fault that is found sooner rests on late
	// reports from before the trial.
	minTimeToFaultInTrial = time.Second + minFailureDuration + minFaultDuration
	// A trial succeeds when its probes have been answered for answeredTimeToPassTrial.
	answeredTimeToPassTrial = 2 * time.Second
	// A trial fails when its probes have failed for failingTimeToFailTrial.
	failingTimeToFailTrial = 5 * time.Second
	// trialTimeout is the time after which a trial that has not failed counts as passed. That
	// covers the cases that nobody probes, or that all directors fail alike.
	trialTimeout = 20 * time.Second
	// minFullShareReturnInterval is the least time between two occasions on which a director
	// regains all its buckets.
	minFullShareReturnInterval = time.Minute
)

// A CircuitBreaker turns the assessments of one director into its allowance:
//
//	FullShare ──at fault──► NoShare ──some time──► TrialShare ──answered──► FullShare
//	                           ▲                       │
//	                           └─────not answered──────┘
//
// The zero value allows the full share.
type CircuitBreaker struct {
	// IsTrialCostly means that a trial gives the director a large part of its normal buckets,
	// and so puts many clients at risk. A failed trial is then repeated only after a minute.
	IsTrialCostly bool

	allowance ShareAllowance
	// allowanceChangedAt is when the allowance last changed.
	allowanceChangedAt time.Duration
	// trippedAt is when the director last lost its full share.
	trippedAt time.Duration
	// lastHealthyAt is when the director was last not at fault.
	lastHealthyAt time.Duration
	// answeredSince is when the unbroken run of answered probes began, in this trial.
	answeredSince time.Duration
	// failingSince is when the unbroken run of failed probes began, in this trial.
	failingSince time.Duration
	// hasRegainedFullShare means that the director has regained its full share, last at
	// fullShareRegainedAt.
	hasRegainedFullShare bool
	fullShareRegainedAt  time.Duration
}

// Allowance returns the result of the last Update.
func (b *CircuitBreaker) Allowance() ShareAllowance { return b.allowance }

// Update takes the director's latest assessment, and returns its allowance. Call it once a
// second or more often.
func (b *CircuitBreaker) Update(now time.Duration, a Assessment) ShareAllowance {
	if !a.IsAtFault {
		b.lastHealthyAt = now
	}
	switch b.allowance {
	case FullShare:
		if b.hasLastingFault(now, a) {
			b.trippedAt = now
			b.setAllowance(now, NoShare)
		}
	case NoShare:
		if now-b.allowanceChangedAt >= b.chooseTrialDelay(now) {
			b.answeredSince = now
			b.failingSince = now
			b.setAllowance(now, TrialShare)
		}
	case TrialShare:
		b.continueTrial(now, a)
	}
	return b.allowance
}

func (b *CircuitBreaker) hasLastingFault(now time.Duration, a Assessment) bool {
	if a.FailedServices != 0 {
		return now-b.lastHealthyAt >= minServiceFaultDuration
	}
	return now-b.lastHealthyAt >= minFaultDuration
}

// chooseTrialDelay returns how long the director stays without buckets before its next trial.
func (b *CircuitBreaker) chooseTrialDelay(now time.Duration) time.Duration {
	hasFailedBefore := b.allowanceChangedAt > b.trippedAt
	switch {
	case now-b.trippedAt > faultAgeForLongDelay:
		return longDelayBeforeTrial
	case b.IsTrialCostly && hasFailedBefore:
		return longDelayBeforeTrial
	}
	return delayBeforeTrial
}

// continueTrial adds an assessment to the trial, and ends the trial once it has a result.
func (b *CircuitBreaker) continueTrial(now time.Duration, a Assessment) {
	if a.View != ViewServing {
		b.answeredSince = now
	}
	if !a.View.IsFailing() || a.AllDirectorsFail {
		b.failingSince = now
	}
	switch {
	case b.hasFailedTrial(now, a):
		b.setAllowance(now, NoShare)
	case b.hasPassedTrial(now) && b.mayRegainFullShare(now):
		b.hasRegainedFullShare = true
		b.fullShareRegainedAt = now
		b.setAllowance(now, FullShare)
	}
}

func (b *CircuitBreaker) hasFailedTrial(now time.Duration, a Assessment) bool {
	hasNewFault := b.hasLastingFault(now, a) && now-b.allowanceChangedAt >= minTimeToFaultInTrial
	return hasNewFault || now-b.failingSince >= failingTimeToFailTrial
}

func (b *CircuitBreaker) hasPassedTrial(now time.Duration) bool {
	return now-b.answeredSince >= answeredTimeToPassTrial || now-b.allowanceChangedAt >= trialTimeout
}

func (b *CircuitBreaker) mayRegainFullShare(now time.Duration) bool {
	return !b.hasRegainedFullShare || now-b.fullShareRegainedAt >= minFullShareReturnInterval
}

func (b *CircuitBreaker) setAllowance(now time.Duration, a ShareAllowance) {
	b.allowance = a
	b.allowanceChangedAt = now
}
