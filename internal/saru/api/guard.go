package api

import (
	"fmt"
	"strconv"

	"saru/internal/daemon/metrics"
)

// GuardStatus counts what became of this director's resets of connections that it did not know,
// in mode routed. A connection counts once for each of its packets.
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

// writeGuardMetrics adds the counts of each share that has a guard.
func (st *Status) writeGuardMetrics(s *metrics.Sink) {
	for _, share := range st.allShares() {
		if r := share.Share.Route; r != nil && r.Guard != nil {
			for outcome, n := range map[string]uint64{"held": r.Guard.Held, "sent": r.Guard.Sent, "overflowed": r.Guard.Overflowed} {
				s.Counter("guard_resets_total", "Resets of unknown connections in mode routed, by outcome.", n, "share", strconv.Itoa(share.Share.ID), "outcome", outcome)
			}
		}
	}
}
