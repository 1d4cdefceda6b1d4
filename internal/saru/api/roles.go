package api

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"saru/internal/daemon/metrics"
)

// These are the values of Node.Role.
const (
	RoleActive  = "active"
	RoleStandby = "standby"
	RoleWitness = "witness"
)

func (n *Node) findRole(share *ShareSummary) string {
	switch {
	case n.IsWitness:
		return RoleWitness
	case n.IsMissing || !share.knowsWhoHasClients():
		return ""
	case share.hasClientsAt(&n.member):
		return RoleActive
	case n.State == "ready":
		return RoleStandby
	}
	return ""
}

// knowsWhoHasClients is false on a witness in mode spread, which does not learn who has which address.
func (s *ShareSummary) knowsWhoHasClients() bool {
	return !s.Share.dealsAddresses() || s.Share.Spread != nil
}

// hasClientsAt reports whether new clients of the share are known to come to a member.
func (s *ShareSummary) hasClientsAt(m *MemberStatus) bool {
	switch {
	case m.State == "unreachable" || m.State == "left" || !s.knowsWhoHasClients():
		return false
	case s.Share.IsRouted():
		return m.Route != nil && !m.Route.IsUnrouted && (m.Route.IsPreferred || m.Route.IsLastResort && !s.hasPreferredRoute())
	case s.Share.Spread != nil:
		return s.Share.Spread.describeAddressesOf(m.Name) != ""
	}
	return m.OpenBuckets > 0
}

func (s *ShareSummary) hasPreferredRoute() bool {
	return slices.ContainsFunc(s.Members, func(m MemberStatus) bool { return m.Route != nil && m.Route.IsPreferred && !m.Route.IsUnrouted })
}

// ListActive names the directors to which new clients of the share come.
func (s *ShareSummary) ListActive() (names []string) {
	for i := range s.Members {
		if m := &s.Members[i]; s.hasClientsAt(m) {
			names = append(names, m.Name)
		}
	}
	return names
}

// A RoleHistory follows the roles in one share, by the statuses that it is shown. Its zero value is
// ready, and safe for concurrent use.
type RoleHistory struct {
	mu sync.Mutex
	// ownState and isActive are this director's since ownSince.
	ownState string
	isActive bool
	ownSince time.Time
	// active names the directors that had clients when any last had some.
	active           []string
	moves, failovers uint64
}

// Observe notes the roles in st's own share. The statuses must come in the order in which they were taken.
func (h *RoleHistory) Observe(st *Status, now time.Time) {
	share := st.ShareSummary()
	active := share.ListActive()
	h.mu.Lock()
	defer h.mu.Unlock()
	if isActive := slices.Contains(active, st.Node); isActive != h.isActive || st.State != h.ownState {
		h.isActive = isActive
		h.ownState = st.State
		h.ownSince = now
	}
	// The gap between two owners is a part of one move.
	if len(active) == 0 || slices.Equal(active, h.active) {
		return
	}
	if len(h.active) > 0 {
		h.moves++
	}
	hasFailed := func(m MemberStatus) bool {
		hasLostClients := slices.Contains(h.active, m.Name) && !slices.Contains(active, m.Name)
		return hasLostClients && !slices.Contains([]string{"ready", "draining", "left"}, m.State)
	}
	if slices.ContainsFunc(st.Members, hasFailed) {
		h.failovers++
	}
	h.active = active
}

// AddTo fills in the fields of a share's status that need the history.
func (h *RoleHistory) AddTo(s *ShareStatus, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.ownSince.IsZero() {
		s.RoleAgeMS = Milliseconds(now.Sub(h.ownSince))
	}
	s.Moves = h.moves
	s.Failovers = h.failovers
}

// writeRoleMetrics adds who is active in each share, and how often that has changed. A share's first
// virtual IP names it for people.
func (st *Status) writeRoleMetrics(s *metrics.Sink) {
	for _, share := range st.allShares() {
		labels := []string{"share", strconv.Itoa(share.Share.ID), "address", ""}
		if len(share.Share.VIPs) > 0 {
			labels[3] = share.Share.VIPs[0]
		}
		s.Counter("moves_total", "Times that other directors than before became the active ones.", share.Share.Moves, labels...)
		s.Counter("failovers_total", "Moves in which a director lost its clients by a failure.", share.Share.Failovers, labels...)
		for i := range share.Members {
			if m := &share.Members[i]; m.State != "left" && m.Role != RoleWitness {
				s.Flag("member_active", "1 if new clients come to the member.", share.hasClientsAt(m), slices.Concat(labels, []string{"member", m.Name})...)
			}
		}
	}
}
