package api

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/saru/probe"
)

// A Level rates how well clients are served. Its number is the exit status of 'saru health',
// following the convention of monitoring plugins.
type Level int

// The levels of health, from best to worst.
const (
	// Healthy means that all clients are served, and nothing needs attention.
	Healthy Level = iota
	// Degraded means that all clients are served, but something needs attention.
	Degraded
	// Unserved means that some or all clients are not served, or that the daemon does not
	// answer.
	Unserved
	// Unknown means that access to the control socket was denied. Only plugins report it.
	Unknown
)

func (l Level) String() string {
	return [...]string{"healthy", "degraded", "not served", "unknown"}[l]
}

// Health is what 'saru health' prints.
type Health struct {
	Level Level
	// Why explains the level in one line.
	Why string
	// Open counts the buckets that some director has open, and Total all buckets, over all
	// shares.
	Open, Total        int
	Serving, Directors int
}

// Health rates how well clients are served, and gives the reasons.
func (st *Status) Health() Health {
	var h Health
	var reasons []string
	h.Serving, h.Directors = st.countDirectors()
	shares := []*Status{st}
	for _, o := range st.Shares[min(1, len(st.Shares)):] {
		shares = append(shares, &Status{Role: st.Role, State: o.State, Why: o.Why, Share: o.Share, Members: o.Members})
	}
	for i, s := range shares {
		open, total := s.openBuckets(), s.Share.Total
		if st.Role == "witness" {
			// A witness does not know how many buckets there are.
			total = max(open, 1)
		}
		h.Open, h.Total = h.Open+open, h.Total+total
		level, reason := Healthy, s.summary()
		switch {
		case s.State == "unknown":
			level, reason = Unserved, "no answer: "+s.Why
		case open < total || len(s.Share.Addresses) == 0 && s.Role != "witness":
			level = Unserved
		case s.allProbesFail():
			level, reason = Unserved, "clients are answered through no director: look at the real servers"
		case i > 0 && s.State != "ready" && s.State != "left":
			level, reason = Degraded, "this node is "+s.State+Because(s.Why)
		}
		if i > 0 {
			reason = fmt.Sprintf("share %d: %s", s.Share.ID, reason)
		}
		if level > Healthy {
			reasons = append(reasons, reason)
		}
		h.Level = max(h.Level, level)
		if slices.ContainsFunc(s.Members, func(m MemberStatus) bool { return m.Clients.Fails && m.Buckets > 0 }) {
			// faultLines, below, names the director.
			h.Level = Unserved
		}
	}
	reasons = append(reasons, st.faultLines()...)
	for i := range st.Members {
		m := &st.Members[i]
		if i > 0 && m.State != "ready" && m.State != "left" {
			reasons = append(reasons, m.Name+" is "+m.State+Because(m.Why))
		}
	}
	if len(reasons) == 0 {
		reasons = []string{st.summary() + st.probeSummary()}
	} else {
		h.Level = max(h.Level, Degraded)
	}
	h.Why = strings.Join(reasons, "; ")
	return h
}

// allProbesFail reports whether probes fail through every serving director.
func (st *Status) allProbesFail() bool {
	fails := []string{probe.NoRealServer.String(), probe.Refusing.String(), probe.Silent.String()}
	return st.openBuckets() > 0 && !slices.ContainsFunc(st.Members, func(m MemberStatus) bool {
		return m.Buckets > 0 && !slices.Contains(fails, m.Clients.View)
	})
}

// Line returns the health as one line.
func (h *Health) Line() string { return h.Level.String() + ": " + h.Why }

// PluginLine returns the health as Icinga and Nagios read it, with performance data if there
// is any (Monitoring Plugins Development Guidelines, "Plugin Output for Nagios").
func (h *Health) PluginLine() string {
	status := [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[h.Level]
	line := "SARU " + status + " - " + strings.ReplaceAll(h.Why, "|", "/")
	if h.Total > 0 {
		line += fmt.Sprintf(" | buckets=%d;;%d:;0;%d directors=%d;;;0;%d", h.Open, h.Total, h.Total, h.Serving, h.Directors)
	}
	return line
}
