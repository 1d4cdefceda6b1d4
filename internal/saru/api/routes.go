package api

import (
	"fmt"
	"math"
	"slices"

	"saru/internal/saru/verdict"
)

// RouteStatus describes this director's route in mode routed.
type RouteStatus struct {
	verdict.Route
	StateReason string `json:"why,omitempty"`
	// LifetimeLeftMS is how long the preferred route would outlive saru.
	LifetimeLeftMS float64 `json:"lifetime_left_ms"`
	HoldMS         float64 `json:"hold_ms"`
	// Guard is nil with target = "local".
	Guard *GuardStatus `json:"guard,omitempty"`
	// Packets counts the packets that other hosts have sent to the addresses, since the start.
	Packets uint64 `json:"packets"`
}

// IsRouted reports whether the share is in mode routed.
func (s *ShareStatus) IsRouted() bool { return s.Mode == "routed" }

// isHeard reports whether the member runs, as far as this director can tell.
func (m *MemberStatus) isHeard() bool { return m.State != "left" && m.State != "unreachable" }

// listRoutedServers reports for each member whether the routers should send it clients: they
// choose the preferred routes, or else those of last resort.
func listRoutedServers(members []MemberStatus) []bool {
	isPreferred := func(m MemberStatus) bool {
		// Until a director's report has arrived, its heartbeats are the best guess.
		return m.isHeard() && m.Role != "witness" && (m.Route == nil && m.State == "ready" || m.Route != nil && m.Route.IsPreferred)
	}
	isAnyPreferred, serves := slices.ContainsFunc(members, isPreferred), make([]bool, len(members))
	for i, m := range members {
		serves[i] = isPreferred(m) || !isAnyPreferred && m.isHeard() && m.Route != nil && m.Route.IsLastResort
	}
	return serves
}

// countRoutesAsBuckets gives each director that serves one bucket of as many. The verdict's rules
// about who has clients then hold for routes too.
func (st *Status) countRoutesAsBuckets(s *verdict.Share) {
	s.IsRouted, s.HasSingleOwner, s.TotalBuckets, s.OverlappingBuckets = true, false, 0, 0
	s.LacksElectedDirector = len(st.Share.PreferredOwners) > 0 && st.Share.Owner == ""
	for i, serves := range listRoutedServers(st.Members) {
		if s.Members[i].OpenBuckets = 0; serves {
			s.Members[i].OpenBuckets, s.TotalBuckets = 1, s.TotalBuckets+1
		}
	}
}

// DescribeAnnouncement names the better of the routes that a director announces.
func DescribeAnnouncement(r *verdict.Route) string {
	switch {
	case r == nil:
		return "-"
	case r.IsPreferred:
		return "preferred"
	case r.IsLastResort:
		return "last resort"
	}
	return "none"
}

// text describes the route in one line.
func (r *RouteStatus) text() string {
	text := r.State + ReasonSuffix(r.StateReason) + "; "
	switch {
	case r.IsPreferred:
		text += fmt.Sprintf("preferred, with %.0f s of its lifetime left", math.Ceil(r.LifetimeLeftMS/1000))
	case r.IsLastResort:
		text += "only the last resort"
	default:
		text += "not announced"
	}
	return fmt.Sprintf("%s; %d packets/s", text, r.PacketsPerSecond)
}
