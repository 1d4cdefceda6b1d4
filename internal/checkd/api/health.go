package api

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/base/printable"
)

// A HealthLevel is the exit status of 'checkd health'. It means the same as that of
// 'saru health'.
type HealthLevel int

// The levels of health, from best to worst.
const (
	Healthy HealthLevel = iota
	Degraded
	NotServed
)

// Health is what 'checkd health' prints.
type Health struct {
	Level HealthLevel
	// Reasons explains the level, with the worst first.
	Reasons []string
}

// JudgeHealth sums up a Summary of all services, and the Problems of the Status.
func JudgeHealth(s *Summary, problems []string) (h Health) {
	add := func(level HealthLevel, holds bool, reason string) {
		if holds {
			h.Level, h.Reasons = max(h.Level, level), append(h.Reasons, reason)
		}
	}
	addSample := func(level HealthLevel, what string, sample Sample) {
		add(level, sample.Count > 0, what+" "+printable.JoinFirst(sample.Names, sample.Count))
	}
	add(NotServed, s.ReachesNoServer, "this director reaches no real server")
	addSample(NotServed, "no real server is up for", s.EmptyServices)
	addSample(NotServed, "no real server accepts connections for", s.FailedServices)
	for _, p := range s.PrimaryProblems {
		add(NotServed, p.FailsClients, p.String())
	}
	addSample(Degraded, "all real servers fail their checks, but stay in use, for", s.SuspectServices)
	addSample(Degraded, "the fallback server has the clients of", s.FallbackServices)
	addSample(Degraded, "down:", s.DownServers)
	addSample(Degraded, "no answer for the virtual IP from", s.MisconfiguredServers)
	addSample(Degraded, "drained:", s.DrainedServers)
	addSample(Degraded, "only other directors reach", s.MissedServers)
	for _, problem := range printable.Abbreviate(problems) {
		add(Degraded, !slices.Contains(h.Reasons, problem), problem)
	}
	add(Degraded, s.IsStarting, "checkd has not finished its start")
	add(Healthy, !s.IsStarting, fmt.Sprintf("%d of %d real servers are up%s", s.UpServerCount, s.ServerCount, formatStandbys(s.StandbyServerCount)))
	return h
}

// Line returns the health as one line.
func (h Health) Line() string {
	return [...]string{"healthy", "degraded", "not served"}[h.Level] + ": " + printable.Line(strings.Join(h.Reasons, "; "), '?')
}
