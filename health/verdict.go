package health

import "time"

// A Status is the health of a TargetCheck or of a server.
type Status uint8

// The statuses.
const (
	Unknown Status = iota
	Up
	Down
)

func (s Status) String() string { return [...]string{"unknown", "up", "down"}[s] }

// Missed is the reason of a healthy server that has weight 0 on one director, whose checks
// of it fail while the other directors' pass.
const Missed Reason = "this director cannot reach it"

// A Verdict is the conclusion from the results of a TargetCheck.
type Verdict struct {
	Status Status
	Since  time.Time
	// First is true if this is the check's first verdict, so that the status before was
	// Unknown.
	First bool
}

// A Tracker turns the results of one TargetCheck into verdicts. The zero value is ready.
//
//	Unknown ── one pass ──▶ Up ◀── Rise passes in a row, and the hold is over ──┐
//	   │                    │                                                   │
//	   └────────────────────┴───── Fall failures in a row ──────────────────▶ Down
//
// A server flaps if it fails within Check.Damping of its return. It must then pass
// without a break for a hold time, which doubles with each flap up to Check.Damping.
// Damping never delays Down.
type Tracker struct {
	verdict Verdict
	// consecutivePasses and failures count consecutive results. One of them is always 0.
	consecutivePasses   int
	consecutiveFailures int
	// passingSince is the time of the first of the consecutive passes.
	passingSince time.Time
	// flapHoldTime is how long a flapping server must pass before it is up again.
	flapHoldTime time.Duration
}

// Verdict returns the current verdict.
func (t *Tracker) Verdict() Verdict { return t.verdict }

// Failures returns the number of failures in a row.
func (t *Tracker) Failures() int { return t.consecutiveFailures }

// Record adds a result of c and reports whether the verdict changed.
func (t *Tracker) Record(c *Check, passed bool, now time.Time) bool {
	old, next := t.verdict.Status, t.Observe(c, passed, now)
	if next != old {
		t.Adopt(c, Verdict{Status: next, Since: now, First: old == Unknown})
	}
	return next != old
}

// Observe counts a result of c and returns the status that the results so far suggest. Unlike
// Record it does not change the verdict: directors that share a check agree first, and then
// call Adopt.
func (t *Tracker) Observe(c *Check, passed bool, now time.Time) Status {
	if passed {
		t.consecutivePasses, t.consecutiveFailures = t.consecutivePasses+1, 0
	} else {
		t.consecutivePasses, t.consecutiveFailures = 0, t.consecutiveFailures+1
	}
	if t.consecutivePasses == 1 {
		t.passingSince = now
	}
	switch {
	case t.consecutiveFailures >= c.Fall:
		return Down
	case passed && t.verdict.Status == Unknown, t.consecutivePasses >= c.Rise && now.Sub(t.passingSince) >= t.flapHoldTime:
		return Up
	}
	return t.verdict.Status
}

// Adopt replaces the verdict. After a change of status, earlier results no longer count.
func (t *Tracker) Adopt(c *Check, v Verdict) {
	if v.Status != t.verdict.Status {
		t.ResetCounts()
		if v.Status == Down {
			t.flapHoldTime = t.nextFlapHoldTime(c, v.Since)
		}
	}
	t.verdict = v
}

// ResetCounts forgets the consecutive passes or failures.
func (t *Tracker) ResetCounts() { t.consecutivePasses, t.consecutiveFailures = 0, 0 }

func (t *Tracker) nextFlapHoldTime(c *Check, now time.Time) time.Duration {
	if v := t.verdict; v.Status != Up || v.First || now.Sub(v.Since) >= c.Damping {
		return 0
	}
	return min(2*max(t.flapHoldTime, time.Duration(c.Rise)*c.Interval), c.Damping)
}
