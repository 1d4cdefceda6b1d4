package api

import (
	"fmt"
	"slices"
	"strings"

	"saru/membership"
)

// A Move is the body of POST /move.
type Move struct {
	Share    int    `json:"share"`
	Director string `json:"director"`
}

// ownerSummary names the owner and the directors that could take over.
func (st *Status) ownerSummary() string {
	var standbys []string
	for _, m := range st.Members {
		if m.Role == "director" && m.State == "ready" && m.Name != st.Share.Owner {
			standbys = append(standbys, m.Name)
		}
	}
	slices.Sort(standbys)
	return fmt.Sprintf("%s has share %d; standby: %s", st.Share.Owner, st.Share.ID, orDash(strings.Join(standbys, ", ")))
}

// modeText describes the choices of mode single or auto. It is "" in other modes.
func (s *ShareStatus) modeText(members []MemberStatus) string {
	if s.Using != "" {
		return s.Mode + ", using " + s.Using + Because(s.UsingWhy)
	}
	if s.Failback == nil {
		return ""
	}
	text := s.Mode + ", owner " + orDash(s.Owner)
	if s.Pinned != "" {
		text += "; pinned to " + s.Pinned
	}
	if len(s.Prefer) == 0 {
		return text
	}
	names := slices.Clone(s.Prefer)
	for i, name := range names {
		if !slices.ContainsFunc(members, func(m MemberStatus) bool { return membership.MatchesName(name, m.Name) }) {
			names[i] += " (no such member)"
		}
	}
	return fmt.Sprintf("%s; prefer %s; failback %v", text, strings.Join(names, ", "), *s.Failback)
}
