package proberules

import "time"

// Only a success that is newer than a director's first failure shows that another director is better.
// Reports carry no times, and the directors' clocks differ. So each prober judges its own successes: it
// reports one as ViewDoubtful until it has repeated it after the failure began, or after it heard of that.

// A viewKey names one director's view of another.
type viewKey struct{ by, of string }

// noteDoubts records when each reported view was first heard to be worse than ViewServing.
func (sc *Scheduler) noteDoubts(now time.Duration, reports map[string]Report) {
	doubtedAt := map[viewKey]time.Duration{}
	for by, report := range reports {
		for of, v := range report.ViewByDirector {
			if v < ViewDoubtful || by == sc.ownName {
				continue
			}
			key := viewKey{by, of}
			if at, isKnown := sc.doubtedAt[key]; isKnown {
				doubtedAt[key] = at
			} else {
				doubtedAt[key] = now
			}
		}
	}
	sc.doubtedAt = doubtedAt
}

// isSuccessOutdated reports whether another director has begun to fail since the last accepted probe
// through the named one was sent.
func (sc *Scheduler) isSuccessOutdated(name string) bool {
	sentAt := sc.recordByDirector[name].lastAcceptedSYNSentAt
	for other, r := range sc.recordByDirector {
		if other != name && r.view.IsFailing() && r.firstFailedSYNSentAt > sentAt {
			return true
		}
	}
	for key, at := range sc.doubtedAt {
		if key.of != name && sc.reports[key.by].ViewByDirector[key.of].IsFailing() && at > sentAt {
			return true
		}
	}
	return false
}
