package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"saru/internal/saru/probe"
)

// Reached is the best ClientsStatus.View that is possible if only a closed port can be probed.
const Reached = "reached"

// IsUnanswered reports whether clients get no answer through the director, whatever the cause.
func (s *ClientsStatus) IsUnanswered() bool {
	return slices.Contains([]string{probe.NoRealServer.String(), probe.Refusing.String(), probe.Silent.String()}, s.View)
}

// FailureText describes which probes fail, which directors sent them, and the possible causes.
func (s *ClientsStatus) FailureText() string {
	text := fmt.Sprintf("connections from %s are %s there", strings.Join(s.By, " and "), s.View)
	if s.Way != "" {
		text += " (" + s.Way + ")"
	}
	if s.Fails {
		text += ", and answered through others"
	}
	if len(s.Causes) > 0 {
		text += "; possible cause: " + strings.Join(s.Causes, "; or ")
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
		reached := slices.ContainsFunc(share.Members, func(m MemberStatus) bool { return m.Clients.View == Reached })
		for _, m := range share.Members {
			switch c := &m.Clients; {
			case c.Fails || c.IsUnanswered():
				lines = append(lines, fmt.Sprintf("%sclients get nothing through %s for %s: %s", which, m.Name, c.viewAge(), c.FailureText()))
			case reached && c.View == probe.Unclear.String():
				lines = append(lines, fmt.Sprintf("%s%s has answered nothing for %s, not even at a closed port, and others do: does a firewall there keep clients out?", which, m.Name, c.viewAge()))
			}
		}
	}
	return lines
}

// probeSummary summarizes the probes' results for the first line of the status.
func (st *Status) probeSummary() string {
	var fail []string
	each := st.openBuckets() > 0
	for _, share := range st.allShares() {
		for _, m := range share.Members {
			if (m.Clients.Fails || m.Clients.IsUnanswered()) && !slices.Contains(fail, m.Name) {
				fail = append(fail, m.Name)
			}
			each = each && (m.Buckets == 0 || m.Clients.View == probe.Serving.String())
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

// viewAge formats the time since View last changed.
func (s *ClientsStatus) viewAge() string {
	return strings.TrimSuffix(formatAge(max(0, time.Since(s.Since))), " ago")
}

func (s *ClientsStatus) text() string {
	if len(s.By) == 0 {
		return "-" // Nobody probes this director.
	}
	return s.View + " for " + s.viewAge()
}
