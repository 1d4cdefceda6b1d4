package notify

import (
	"time"
)

// eventRepeat is the SARU_EVENT of a repeated notify.master.
const eventRepeat = "repeat"

// firstRetryDelay is the pause after a first failure of notify.master. Each further one doubles it.
const firstRetryDelay = time.Second

// A repeatSchedule decides when the elected director runs notify.master again.
//
// That program moves a floating address by a provider's API, where the last call wins. Another
// director's call may have been slower than ours, or made during a split. So the address is
// claimed again regularly, and sooner when there is a reason. The schedule does no I/O.
type repeatSchedule struct {
	// retryDelay is 0 unless the last run failed.
	retryDelay time.Duration
	// rivalsDoneAt is when any call that another director began before it lost the role has ended
	// or was killed. It is zero once a run has begun after that.
	rivalsDoneAt time.Time
}

// noteRival records that another director may have had the role until now.
func (s *repeatSchedule) noteRival(now time.Time, timeout time.Duration) {
	s.rivalsDoneAt = now.Add(timeout)
}

// recordRun records a run that lasted from began to ended, and returns the pause before the next.
func (s *repeatSchedule) recordRun(began, ended time.Time, hasFailed bool, interval time.Duration) time.Duration {
	pause := interval
	s.retryDelay = min(max(2*s.retryDelay, firstRetryDelay), interval)
	if hasFailed {
		pause = s.retryDelay
	} else {
		s.retryDelay = 0
	}
	if !began.Before(s.rivalsDoneAt) {
		s.rivalsDoneAt = time.Time{}
		return pause
	}
	return min(pause, max(s.rivalsDoneAt.Sub(ended), 0))
}
