package api

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/saru/probe"
)

// A HealthLevel rates how well clients are served. Its number is the exit status of 'saru health',
// following the convention of monitoring plugins.
type HealthLevel int

// The levels of health, from best to worst.
const (
	// Healthy means that all clients are served, and nothing needs attention.
	Healthy HealthLevel = iota
	// Degraded means that all clients are served, but something needs attention.
	Degraded
	// ClientsUnserved means that some or all clients are not served, or that the daemon does not
	// answer.
	ClientsUnserved
	// HealthUnknown means that access to the control socket was denied. Only plugins report it.
	HealthUnknown
)

func (l HealthLevel) String() string {
	return [...]string{"healthy", "degraded", "not served", "unknown"}[l]
}

// Health is what 'saru health' prints.
type Health struct {
	Level HealthLevel
	// Reason explains the level in one line.
	Reason string
	// OpenBuckets counts the buckets that some director serves, and TotalBuckets all buckets.
	// Both are sums over all shares.
	OpenBuckets, TotalBuckets        int
	ServingDirectors, TotalDirectors int
}

// Health rates how well clients are served, and gives the reasons.
func (st *Status) Health() Health {
	var h Health
	var reasons []string
	h.ServingDirectors, h.TotalDirectors = st.countDirectors()
	shares := []*Status{st}
	for _, o := range st.Shares[min(1, len(st.Shares)):] {
		shares = append(shares, &Status{Role: st.Role, State: o.State, StateReason: o.StateReason, Share: o.Share, Members: o.Members})
	}
	for i, s := range shares {
		open, total := s.countOpenBuckets(), s.Share.TotalBuckets
		if st.Role == "witness" {
			// A witness does not know how many buckets there are.
			total = max(open, 1)
		}
		h.OpenBuckets, h.TotalBuckets = h.OpenBuckets+open, h.TotalBuckets+total
		level, reason := Healthy, s.summary()
		switch {
		case s.State == "unknown":
			level, reason = ClientsUnserved, "no answer: "+s.StateReason
		case open < total || len(s.Share.VIPs) == 0 && s.Role != "witness":
			level = ClientsUnserved
		case s.allProbesFail():
			level, reason = ClientsUnserved, "clients are answered through no director: look at the real servers"
		case i > 0 && s.State != "ready" && s.State != "left":
			level, reason = Degraded, "this node is "+s.State+ReasonSuffix(s.StateReason)
		}
		if i > 0 {
			reason = fmt.Sprintf("share %d: %s", s.Share.ID, reason)
		}
		if level > Healthy {
			reasons = append(reasons, reason)
		}
		h.Level = max(h.Level, level)
		if slices.ContainsFunc(s.Members, func(m MemberStatus) bool { return m.ProbeStatus.IsAtFault && m.OpenBuckets > 0 }) {
			// No reason is added here, because faultLines, below, names the failing director.
			h.Level = ClientsUnserved
		}
	}
	reasons = append(reasons, st.faultLines()...)
	for i := range st.Members {
		m := &st.Members[i]
		if i > 0 && m.State != "ready" && m.State != "left" {
			reasons = append(reasons, m.Name+" is "+m.State+ReasonSuffix(m.StateReason))
		}
	}
	if len(reasons) == 0 {
		reasons = []string{st.summary() + st.probeSummary()}
	} else {
		h.Level = max(h.Level, Degraded)
	}
	h.Reason = strings.Join(reasons, "; ")
	return h
}

// allProbesFail reports whether probes fail through every serving director.
func (st *Status) allProbesFail() bool {
	fails := []string{probe.ViewNoRealServer.String(), probe.ViewRefusing.String(), probe.ViewSilent.String()}
	return st.countOpenBuckets() > 0 && !slices.ContainsFunc(st.Members, func(m MemberStatus) bool {
		return m.OpenBuckets > 0 && !slices.Contains(fails, m.ProbeStatus.Result)
	})
}

// Line returns the health as one line.
func (h *Health) Line() string { return h.Level.String() + ": " + h.Reason }

// NagiosPluginLine returns the health as Icinga and Nagios read it, with performance data if there
// is any (Monitoring Plugins Development Guidelines, "Plugin Output for Nagios").
func (h *Health) NagiosPluginLine() string {
	status := [...]string{"OK", "WARNING", "CRITICAL", "UNKNOWN"}[h.Level]
	line := "SARU " + status + " - " + strings.ReplaceAll(h.Reason, "|", "/")
	if h.TotalBuckets > 0 {
		line += fmt.Sprintf(" | buckets=%d;;%d:;0;%d directors=%d;;;0;%d", h.OpenBuckets, h.TotalBuckets, h.TotalBuckets, h.ServingDirectors, h.TotalDirectors)
	}
	return line
}
