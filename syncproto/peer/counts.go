package peer

import "time"

// LivePeerCounts returns how many peers are heard, and how many of those are synced.
func (s *Session) LivePeerCounts() (live, synced int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if !p.isUp(now) {
			continue
		}
		live++
		if p.synced {
			synced++
		}
	}
	return live, synced
}
