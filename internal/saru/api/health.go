package api

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/saru/probe"
)

// A Level is how well clients are served. Its number is the exit status of 'saru health',
// as monitoring plugins have it.
type Level int

// The levels.
const (
	Healthy  Level = iota // all clients are served, and nothing needs attention
	Degraded              // all clients are served
	Unserved              // some clients or all are not served, or the daemon does not answer
	Unknown               // for plugins only: permission denied
)

func (l Level) String() string {
	return [...]string{"healthy", "degraded", "not served", "unknown"}[l]
}

// Health is what 'saru health' prints.
type Health struct {
	Level              Level
	Why                string // in one line
	Open, Total        int    // buckets that have an acceptor, and all, of all shares
	Serving, Directors int
}

// Health says how well clients are served, and why.
func (st *Status) Health() Health {
	var h Health
	var why []string
	h.Serving, h.Directors = st.directors()
	shares := []*Status{st}
	for _, o := range st.Shares[min(1, len(st.Shares)):] {
		shares = append(shares, &Status{Role: st.Role, State: o.State, Why: o.Why, Share: o.Share, Members: o.Members})
	}
	for i, s := range shares {
		open, total := s.open(), s.Share.Total
		if st.Role == "witness" {
			total = max(open, 1) // it knows of no share
		}
		h.Open, h.Total = h.Open+open, h.Total+total
		level, says := Healthy, s.verdict()
		switch {
		case s.State == "unknown":
			level, says = Unserved, "no answer: "+s.Why
		case open < total || len(s.Share.Addresses) == 0 && s.Role != "witness":
			level = Unserved
		case s.answeredByNone():
			level, says = Unserved, "clients are answered through no director: look at the real servers"
		case i > 0 && s.State != "ready" && s.State != "left":
			level, says = Degraded, "this node is "+s.State+Because(s.Why)
		}
		if i > 0 {
			says = fmt.Sprintf("share %d: %s", s.Share.ID, says)
		}
		if level > Healthy {
			why = append(why, says)
		}
		h.Level = max(h.Level, level)
		if slices.ContainsFunc(s.Members, func(m MemberStatus) bool { return m.Clients.Fails && m.Buckets > 0 }) {
			h.Level = Unserved // troubles names the director
		}
	}
	why = append(why, st.troubles()...)
	for i := range st.Members {
		m := &st.Members[i]
		if i > 0 && m.State != "ready" && m.State != "left" {
			why = append(why, m.Name+" is "+m.State+Because(m.Why))
		}
	}
	if len(why) == 0 {
		why = []string{st.verdict() + st.answered()}
	} else {
		h.Level = max(h.Level, Degraded)
	}
	h.Why = strings.Join(why, "; ")
	return h
}

// answeredByNone reports whether probes fail through every serving director.
func (st *Status) answeredByNone() bool {
	fails := []string{probe.Unserved.String(), probe.Refuses.String(), probe.Silent.String()}
	return st.open() > 0 && !slices.ContainsFunc(st.Members, func(m MemberStatus) bool {
		return m.Buckets > 0 && !slices.Contains(fails, m.Clients.View)
	})
}

// Line returns the health as one line.
func (h *Health) Line() string { return h.Level.String() + ": " + h.Why }

// Plugin returns the health as Icinga and Nagios read it, with performance data if there is any
// (Monitoring Plugins Development Guidelines, "Plugin Output for Nagios").
func (h *Health) Plugin() string {
	status := [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[h.Level]
	line := "SARU " + status + " - " + strings.ReplaceAll(h.Why, "|", "/")
	if h.Total > 0 {
		line += fmt.Sprintf(" | buckets=%d;;%d:;0;%d directors=%d;;;0;%d", h.Open, h.Total, h.Total, h.Serving, h.Directors)
	}
	return line
}
