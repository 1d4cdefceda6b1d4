package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"saru/internal/saru/probe"
)

// ProbeResultReached is a value of ProbeStatus.Result. It means that the director replies at a
// closed port, which is the best possible result if there is no service to probe.
const ProbeResultReached = "reached"

// IsUnanswered reports whether clients get no answer through the director, whatever the cause.
func (s *ProbeStatus) IsUnanswered() bool {
	return slices.Contains([]string{probe.ViewNoRealServer.String(), probe.ViewRefusing.String(), probe.ViewSilent.String()}, s.Result)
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

// failedProbeLines returns a line for each director and share whose probes fail.
func (st *Status) failedProbeLines() (lines []string) {
	for i, share := range st.allShares() {
		which := ""
		if i > 0 {
			which = fmt.Sprintf("share %d: ", share.Share.ID)
		}
		reached := slices.ContainsFunc(share.Members, func(m MemberStatus) bool { return m.ProbeStatus.Result == ProbeResultReached })
		for _, m := range share.Members {
			switch c := &m.ProbeStatus; {
			case c.IsAtFault || c.IsUnanswered():
				lines = append(lines, fmt.Sprintf("%sclients get nothing through %s for %s: %s", which, m.Name, c.formatResultAge(), c.FailureText()))
			case reached && c.Result == probe.ViewUnclear.String():
				lines = append(lines, fmt.Sprintf("%s%s has answered nothing for %s, not even at a closed port, and others do: does a firewall there keep clients out?", which, m.Name, c.formatResultAge()))
			}
		}
	}
	return lines
}

// probeSummary summarizes the probes' results for the first line of the status.
func (st *Status) probeSummary() string {
	var fail []string
	each := st.countOpenBuckets() > 0
	for _, share := range st.allShares() {
		for _, m := range share.Members {
			if (m.ProbeStatus.IsAtFault || m.ProbeStatus.IsUnanswered()) && !slices.Contains(fail, m.Name) {
				fail = append(fail, m.Name)
			}
			each = each && (m.OpenBuckets == 0 || m.ProbeStatus.Result == probe.ViewServing.String())
		}
	}
	switch {
	case len(fail) > 0:
		return "; clients get NOTHING through " + strings.Join(fail, " and ")
	case each && st.Share.Owner != "":
		return "; clients are answered"
	case each:
		return "; clients are answered through each"
	}
	return ""
}

// formatResultAge formats the time since Result last changed.
func (s *ProbeStatus) formatResultAge() string {
	return strings.TrimSuffix(formatAge(max(0, time.Since(s.ResultChangedAt))), " ago")
}

func (s *ProbeStatus) text() string {
	if len(s.ProbingDirectors) == 0 {
		return "-" // Nobody probes this director.
	}
	return s.Result + " for " + s.formatResultAge()
}
