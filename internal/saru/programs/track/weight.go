package track

import (
	"saru/internal/saru/settings"
	"saru/membership"
)

// weigh is settings.Tracker.Weigh for this state.
func (s *state) weigh(t *settings.Tracker) (points int, withdraws bool) {
	if s.phase == phasePending {
		return 0, false
	}
	return t.Weigh(s.phase == phaseFailing, s.number)
}

// Weights adds up the weights of a share's trackers. The channel of Faults announces changes.
func (s *Set) Weights(share int) (w membership.TrackerWeights) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.trackers {
		if t.config.Weight == 0 || !t.config.Concerns(share) {
			continue
		}
		points, _ := t.state.weigh(&t.config)
		w.Sum += points
		if t.state.phase == phaseFailing && !t.config.IsOwnerOnly {
			w.Failed++
		}
	}
	return w
}
