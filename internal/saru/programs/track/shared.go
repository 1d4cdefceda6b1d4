package track

import (
	"slices"
	"time"

	"saru/internal/saru/settings"
)

// The directors check at different moments. So a failure that all share, as of a database behind
// their proxies, would move the clients to the director that notices it last, and later to the one
// that recovers first. A tracker that needs several results leaves time to tell the others that it
// is suspect. While it is suspect on all that could take the clients, its failure only warns.

const (
	// minRiseToCompare leaves one interval for the directors' different moments.
	minRiseToCompare = 2
	// minFallToCompare leaves another interval for the news to travel.
	minFallToCompare = 3
)

func (t *tracker) isComparable() bool {
	c := &t.config
	return c.Effect == settings.TrackDegrade && c.Fall >= minFallToCompare && c.Rise >= minRiseToCompare
}

// isSuspect reports whether the tracker has no result, may be about to fail, fails, or has just nearly failed.
func (t *tracker) isSuspect() bool {
	s := &t.state
	isUnsteady := s.phase != phasePassing || s.contraryResults > 0 || s.passesToClear > 0
	return t.isComparable() && isUnsteady
}

// decideEffect returns what the tracker's failure does to a share. A tracker that has taken effect
// keeps it until it passes, so that the clients do not move back and forth.
func (t *tracker) decideEffect(share int, suspectsOfPeers map[int][][]string) string {
	lists, arePeersKnown := suspectsOfPeers[share]
	switch {
	case t.state.phase != phaseFailing:
		delete(t.isInEffect, share)
	case !arePeersKnown:
		// A starting director must not take clients from a better one that it has yet to hear.
	case t.isExcused(lists) && !t.isInEffect[share]:
		return settings.TrackWarn
	default:
		t.isInEffect[share] = true
	}
	return t.config.Effect
}

// isExcused reports whether a move would gain nothing, because the failing tracker is recovering, or is
// suspect on all peers too.
func (t *tracker) isExcused(suspectsOfPeers [][]string) bool {
	switch {
	case !t.isComparable():
		return false
	case t.state.last.passed:
		return true
	}
	isBetter := func(suspects []string) bool { return !slices.Contains(suspects, t.config.Name) }
	return !slices.ContainsFunc(suspectsOfPeers, isBetter)
}

// ListSuspects names a share's trackers that are suspect.
func (s *Set) ListSuspects(share int) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.trackers {
		if t.config.Concerns(share) && t.isSuspect() {
			names = append(names, t.config.Name)
		}
	}
	return names
}

// SetSuspectsOfPeers takes the result of ListSuspects of each director that could take the share's clients.
func (s *Set) SetSuspectsOfPeers(share int, lists [][]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspectsOfPeers[share] = lists
}

// maxWaitForCheck is how long saru's own tests wait for a tracker's next check.
const maxWaitForCheck = 5 * time.Second

// AreDeciding reports whether a share's trackers have yet to decide on a failure that saru's own tests
// have seen since that time. A tracker that sees it too gets its whole fall.
func (s *Set) AreDeciding(share int, since time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.trackers, func(t *tracker) bool {
		mayWatchServer := t.config.Kind != settings.TrackFile && t.config.Kind != settings.TrackInterface
		if !mayWatchServer || !t.config.Concerns(share) || t.state.phase != phasePassing {
			return false
		}
		hasYetToCheck := t.state.last.beganAt.Before(since) && time.Since(since) < maxWaitForCheck
		return t.state.contraryResults > 0 || hasYetToCheck
	})
}
