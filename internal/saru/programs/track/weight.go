package track

import (
	"hash/crc32"
	"strconv"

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
func (s *Set) Weights(share int) membership.TrackerWeights {
	w, _ := s.sumWeights(share)
	return w
}

// sumWeights also returns filechange.Priorities.WeightsID. That differs from the file's while a weight has no result.
func (s *Set) sumWeights(share int) (w membership.TrackerWeights, id uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	id = s.fileWeightsID
	for _, t := range s.trackers {
		if t.config.Weight == 0 || !t.config.Concerns(share) {
			continue
		}
		if t.state.phase == phasePending {
			id++
		}
		points, _ := t.state.weigh(&t.config)
		w.Sum += points
		if t.state.phase == phaseFailing && !t.config.IsOwnerOnly {
			w.Failed++
		}
	}
	return w, id
}

// hashWeights identifies the weights of a file in any order, also those of other directors' trackers.
func hashWeights(sections []settings.TrackSection) (id uint32) {
	for _, s := range sections {
		if s.Weight != nil {
			id += crc32.ChecksumIEEE([]byte(strconv.Itoa(*s.Weight)))
		}
	}
	return id
}
