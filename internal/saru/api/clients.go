package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"saru/internal/saru/probe"
)

// Reached is the best view where only a closed port can be probed.
const Reached = "reached"

// Dead reports whether clients get nothing through the director, whatever the cause.
func (s *ClientsStatus) Dead() bool {
	return slices.Contains([]string{probe.Unserved.String(), probe.Refuses.String(), probe.Silent.String()}, s.View)
}

// Failure says which probes fail, as seen from where, and why they may.
func (s *ClientsStatus) Failure() string {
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

// failedProbes returns a line for each director and share whose probes fail.
func (st *Status) failedProbes() (lines []string) {
	for i, share := range st.allShares() {
		which := ""
		if i > 0 {
			which = fmt.Sprintf("share %d: ", share.Share.ID)
		}
		reached := slices.ContainsFunc(share.Members, func(m MemberStatus) bool { return m.Clients.View == Reached })
		for _, m := range share.Members {
			switch c := &m.Clients; {
			case c.Fails || c.Dead():
				lines = append(lines, fmt.Sprintf("%sclients get nothing through %s for %s: %s", which, m.Name, c.lasts(), c.Failure()))
			case reached && c.View == probe.Unclear.String():
				lines = append(lines, fmt.Sprintf("%s%s has answered nothing for %s, not even at a closed port, and others do: does a firewall there keep clients out?", which, m.Name, c.lasts()))
			}
		}
	}
	return lines
}

// answered summarises the probes' results for the first line of the status.
func (st *Status) answered() string {
	var fail []string
	each := st.open() > 0
	for _, share := range st.allShares() {
		for _, m := range share.Members {
			if (m.Clients.Fails || m.Clients.Dead()) && !slices.Contains(fail, m.Name) {
				fail = append(fail, m.Name)
			}
			each = each && (m.Buckets == 0 || m.Clients.View == probe.Serves.String())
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

// lasts returns the age of the current view.
func (s *ClientsStatus) lasts() string {
	return strings.TrimSuffix(ago(max(0, time.Since(s.Since))), " ago")
}

func (s *ClientsStatus) text() string {
	if len(s.By) == 0 {
		return "-" // not probed
	}
	return s.View + " for " + s.lasts()
}
