package api

import (
	"fmt"
	"strconv"

	"saru/internal/daemon/metrics"
)

// GuardStatus counts what became of this director's resets of connections that it did not know,
// in the modes routed and spread. A connection counts once for each of its packets.
type GuardStatus struct {
	// Held were dropped, since the connection's entry might be under way.
	Held uint64 `json:"held"`
	// Sent left after their delay, since no entry had come.
	Sent uint64 `json:"sent"`
	// Overflowed were dropped because the guard had no room to remember them.
	Overflowed uint64 `json:"overflowed"`
}

// text describes the counts in one line.
func (g *GuardStatus) text() string {
	text := fmt.Sprintf("%d held back, %d sent after their delay", g.Held, g.Sent)
	if g.Overflowed > 0 {
		text += fmt.Sprintf(", %d dropped while the guard was full", g.Overflowed)
	}
	return text
}

// findGuard returns nil for a share without a guard.
func (s *ShareStatus) findGuard() *GuardStatus {
	switch {
	case s.Route != nil:
		return s.Route.Guard
	case s.Spread != nil:
		return s.Spread.Guard
	}
	return nil
}

// writeGuardMetrics adds the counts of each share that has a guard.
func (st *Status) writeGuardMetrics(s *metrics.Sink) {
	for _, share := range st.allShares() {
		if g := share.Share.findGuard(); g != nil {
			for outcome, n := range map[string]uint64{"held": g.Held, "sent": g.Sent, "overflowed": g.Overflowed} {
				s.Counter("guard_resets_total", "Resets of unknown connections in the modes routed and spread, by outcome.", n, "share", strconv.Itoa(share.Share.ID), "outcome", outcome)
			}
		}
	}
}
