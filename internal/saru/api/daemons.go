package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"saru/internal/daemon/control"
)

// These are the states of syncd and checkd in a DaemonsStatus.
const (
	DaemonRunning = "running"
	// DaemonAwaited means that the daemon is expected, and has not been silent for long.
	DaemonAwaited = "awaited"
	// DaemonGone means that the daemon is expected, and does not answer.
	DaemonGone = "gone"
	// DaemonUnused means that the daemon is neither configured nor was seen.
	DaemonUnused = "not used"
)

// DaemonsStatus describes the other daemons of one director. Releases before 0.3 leave it empty.
type DaemonsStatus struct {
	SyncdState  string `json:"syncd"`
	CheckdState string `json:"checkd"`
	// Servers is nil unless checkd has reported on the share's real servers.
	Servers *ServerCounts `json:"servers,omitempty"`
	// SyncdRestartKeys names the reloaded changes that need a restart of syncd.
	SyncdRestartKeys []string `json:"syncd_needs_restart,omitempty"`
}

// ServerCounts counts the real servers of one share, each address once.
type ServerCounts struct {
	Total int `json:"total"`
	// Down counts the servers that are down in any of their services.
	Down    int `json:"down"`
	Drained int `json:"drained"`
	// Up counts the servers that are up in all their services.
	Up int `json:"up"`
	// Standby counts the servers that only wait to become a service's primary.
	Standby int `json:"standby,omitempty"`
}

// describeSyncd returns syncd's state in a few words.
func (st *Status) describeSyncd() string {
	switch state := st.Daemons.SyncdState; {
	case state == DaemonGone || st.SyncdStatus == SyncdGoneMessage:
		return "gone: connections are not mirrored"
	case state == DaemonUnused || state == DaemonAwaited:
		return state
	}
	return cmp.Or(st.SyncdStatus, "unknown")
}

func (st *Status) describeCheckd() string {
	if st.Daemons.CheckdState == DaemonGone {
		return "gone: real servers are not checked"
	}
	return cmp.Or(st.Daemons.CheckdState, "unknown")
}

// restartLines names the reloaded changes that wait for a restart. They do not affect the health,
// because scripts reload all directors, and then wait for "healthy" between their restarts.
func (st *Status) restartLines() (all []string) {
	add := func(daemon string, keys []string) {
		if control.ChangesMode(keys) {
			all = append(all, fmt.Sprintf("%s needs a restart for %s; %s", daemon, strings.Join(keys, ", "), control.ModeChangeAdvice))
		} else if len(keys) > 0 {
			all = append(all, fmt.Sprintf("%s needs a restart for %s; run 'systemctl restart %[1]s', on one director at a time", daemon, strings.Join(keys, ", ")))
		}
	}
	var keys []string
	for _, s := range st.allShares() {
		keys = append(keys, s.RestartKeys...)
	}
	add("saru", slices.Compact(slices.Sorted(slices.Values(keys))))
	add("syncd", st.Daemons.SyncdRestartKeys)
	return all
}

// describeServers counts the real servers of the shares that have any. It returns "" if checkd knows none.
func (st *Status) describeServers() string {
	var clauses []string
	shares := st.allShares()
	for _, s := range shares {
		c := s.Daemons.Servers
		if c == nil || s.Share.TrafficTarget == "local" {
			continue
		}
		text := fmt.Sprintf("%d of %d up", c.Up, c.Total)
		if c.Standby > 0 {
			text += fmt.Sprintf(", %d standby", c.Standby)
		}
		if c.Down > 0 {
			text += fmt.Sprintf(", %d down", c.Down)
		}
		if c.Drained > 0 {
			text += fmt.Sprintf(", %d drained", c.Drained)
		}
		if len(shares) > 1 {
			text = fmt.Sprintf("share %d: %s", s.Share.ID, text)
		}
		clauses = append(clauses, text)
	}
	return strings.Join(clauses, "; ")
}
