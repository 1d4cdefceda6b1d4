package api

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// These values of ProbeStatus.Result say what became of the latest probes through a director.
const (
	ProbeResultServing      = "answered"
	ProbeResultUnclear      = "unclear"
	ProbeResultNoRealServer = "answered by no real server"
	ProbeResultRefusing     = "refused"
	ProbeResultSilent       = "not answered"
)

// ProbeResultReached is a value of ProbeStatus.Result. It means that the director replies at a
// closed port, which is the best possible result if there is no service to probe.
const ProbeResultReached = "reached"

// ProbeResultBlocked is a value of ProbeStatus.Result. It means that probes fail through the director,
// while its clients are answered.
const ProbeResultBlocked = "blocked"

// IsUnanswered reports whether clients get no answer through the director, whatever the cause.
func (s *ProbeStatus) IsUnanswered() bool {
	return slices.Contains([]string{ProbeResultNoRealServer, ProbeResultRefusing, ProbeResultSilent}, s.Result)
}

// FailureText describes which probes fail, which directors sent them, and the possible causes.
func (s *ProbeStatus) FailureText() string {
	text := fmt.Sprintf("connections from %s are %s there", strings.Join(s.ProbingDirectors, " and "), s.Result)
	if s.FailingRoute != "" {
		text += " (" + s.FailingRoute + ")"
	}
	if s.IsAtFault {
		text += ", and answered through others"
	}
	if len(s.PossibleCauses) > 0 {
		text += "; possible cause: " + strings.Join(s.PossibleCauses, "; or ")
	}
	return text
}

// formatResultAge formats the time since Result last changed.
func (s *ProbeStatus) formatResultAge() string {
	return formatAge(max(0, time.Since(s.ResultChangedAt)))
}

func (s *ProbeStatus) text() string {
	if len(s.ProbingDirectors) == 0 {
		return "-" // Nobody probes this director.
	}
	return s.Result + " for " + s.formatResultAge()
}
