package alert

import (
	"maps"
	"slices"
	"time"

	"saru/health"
)

// isRetry reports whether the alert goes only to recipients that were deferred.
func (a *alert) isRetry() bool { return a.waiting != nil }

// setDeferred records which recipients still wait for alerts that were mailed. An alert
// replaces the one before it on the same subject, so the records cannot outgrow the table.
func (s *schedule) setDeferred(alerts []alert, waiting []string, now time.Time) {
	for _, a := range alerts {
		switch {
		case a.status == health.Unknown: // start, stop and reload get one attempt
		case waiting == nil:
			delete(a.lane.deferred, a.key())
		default:
			if a.lane.deferred == nil {
				a.lane.deferred = map[string]alert{}
			}
			a.waiting, a.retryAt = waiting, now.Add(retryAfter)
			a.lane.deferred[a.key()] = a
		}
	}
}

// addRetries gives each idle lane a batch of deferred alerts that are due and have the same
// recipients. It forgets the alerts that are no longer true.
func (s *schedule) addRetries(batches map[*lane][]alert, now time.Time) {
	for _, l := range s.lanes {
		if l.busy || now.Before(l.resume) || batches[l] != nil {
			continue
		}
		for _, key := range slices.Sorted(maps.Keys(l.deferred)) {
			a, batch := l.deferred[key], batches[l]
			if x := s.subjects[a.Member]; x == nil || !x.since.Equal(a.since) {
				delete(l.deferred, key)
			} else if !now.Before(a.retryAt) && len(batch) < maxBatch && (batch == nil || slices.Equal(a.waiting, batch[0].waiting)) {
				batches[l] = append(batch, a)
			}
		}
	}
}
