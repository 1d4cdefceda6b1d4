package advertise

import "time"

// reportSpreadTime is how long the other directors may take to learn that this one lacks its syncd.
const reportSpreadTime = 1500 * time.Millisecond

// IsLeaving reports whether new connections are not mirrored, or soon will not be.
func (s SyncdState) IsLeaving() bool { return s == SyncdStopping || s == SyncdSilent }

// A SyncdHistory remembers how this director's syncd went away. The zero value is ready.
type SyncdHistory struct {
	// leftAt is when IsLeaving became true, and zero while it is false.
	leftAt   time.Time
	failedAt time.Time
	// gaveWayAt is when the preferred route was last given up in favour of another director.
	gaveWayAt time.Time
	// wasStopped is true from a clean stop until syncd is synced again.
	wasStopped bool
	// keepsFlows means that syncd is gone, and that no other director could take the flows then. Some
	// are not mirrored by now, so their best hope is its return.
	keepsFlows bool
}

// AddFacts sets the facts that follow from f.Syncd over time. hasAnotherSyncd means that another
// director has its preferred route and its syncd. hysteresis is how long a failure counts.
func (h *SyncdHistory) AddFacts(f *Facts, now time.Time, hysteresis time.Duration, hasAnotherSyncd bool) {
	switch f.Syncd {
	case SyncdStopping:
		h.wasStopped = true
	case SyncdSynced:
		h.wasStopped = false
	case SyncdSilent, SyncdUnsynced:
		// An operator's restart is no sign that syncd will fail again.
		if f.WasReady && !h.wasStopped {
			h.failedAt = now
		}
	}
	f.HasSyncdFailedLately = now.Sub(h.failedAt) < hysteresis
	// Syncds that die together make each director give way before it has the others' reports.
	f.HasGivenWayInVain = !f.HasPreferredRoute && !hasAnotherSyncd && now.Sub(h.gaveWayAt) < 2*reportSpreadTime

	if !f.Syncd.IsLeaving() {
		h.leftAt = time.Time{}
		h.keepsFlows = false
		return
	}
	if h.leftAt.IsZero() {
		h.leftAt = now
	}
	if f.Syncd == SyncdSilent && !hasAnotherSyncd {
		h.keepsFlows = true
	}
	f.CanLeaveFlowsToOthers = hasAnotherSyncd && h.isTimeToGiveWay(f, now)
	if f.CanLeaveFlowsToOthers && f.HasPreferredRoute {
		h.gaveWayAt = now
	}
}

// isTimeToGiveWay reports whether a director whose syncd is leaving may now rely on another director.
func (h *SyncdHistory) isTimeToGiveWay(f *Facts, now time.Time) bool {
	switch {
	case h.keepsFlows:
		return false
	case f.Syncd == SyncdSilent && f.LastResort:
		return true
	}
	// Directors whose syncds restart together must not all rely on each other. Waiting for their reports
	// costs nothing while syncd still mirrors, and without a last resort a mistake would cost all routes.
	return now.Sub(h.leftAt) >= reportSpreadTime
}
