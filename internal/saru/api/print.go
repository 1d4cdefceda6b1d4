package api

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"saru/internal/base/printable"
	"saru/membership"
)

// Print writes the status as 'saru status' does.
func (st *Status) Print(w io.Writer) error { return (&StatusScreen{Status: st}).Print(w) }

// packetLossLines describes the packets that were dropped or misdirected since the start. They do
// not affect the health, because the counts never fall.
func (st *Status) packetLossLines() (all []string) {
	if len(st.Share.VIPs) == 0 {
		return nil
	}
	add := func(when bool, format string, args ...any) {
		if when {
			all = append(all, fmt.Sprintf(format, args...))
		}
	}
	// In mode single the owner's own MAC is the right one. The filter forgets a sender after an hour.
	add(st.Filter.LastSenderToOwnMAC != "" && st.Share.Mode != "single", "%s to this node's own MAC, last from %s: that host has a stale ARP entry",
		printable.Count(st.Filter.PacketsToOwnMAC, "packet came", "packets came"), st.Filter.LastSenderToOwnMAC)
	add(st.Filter.BypassingPackets > 0, "%s dropped that came to a virtual IP by DNAT or by another interface with the same MAC; "+
		"redirect to another address, or give that interface its own MAC", printable.Count(st.Filter.BypassingPackets, "packet was", "packets were"))
	add(st.Filter.QueueOverrunPackets > 0, "%s dropped because the queues were full",
		printable.Count(st.Filter.QueueOverrunPackets, "packet was", "packets were"))
	add(st.Filter.RateLimitedFragments > 0, "%s dropped by the rate limit share.fragments; raise it if they come from clients",
		printable.Count(st.Filter.RateLimitedFragments, "fragment was", "fragments were"))
	return all
}

func (q *QuorumStatus) text() string {
	if q.VotersNeeded > 1 {
		return fmt.Sprintf("%s, %s heard, %d needed", q.Policy, printable.Count(q.VotersHeard, "voter", "voters"), q.VotersNeeded)
	}
	return fmt.Sprintf("%s, %d heard", q.Policy, q.VotersHeard)
}

// modeText describes the owner and the preference list in mode single. It returns "" in other modes.
func (s *ShareStatus) modeText(members []MemberStatus) string {
	if s.Failback == nil {
		return ""
	}
	text := s.Mode + ", owner " + orDash(s.Owner)
	if s.PinnedOwner != "" {
		text += "; pinned to " + s.PinnedOwner
	}
	for _, m := range members {
		if priority := s.Priorities[m.Name]; priority > 0 {
			text += fmt.Sprintf("; %s has priority %d", m.Name, priority)
		}
	}
	if len(s.PreferredOwners) == 0 {
		return text
	}
	names := slices.Clone(s.PreferredOwners)
	for i, name := range names {
		host, _, _ := strings.Cut(name, ":")
		j := slices.IndexFunc(members, func(m MemberStatus) bool { return membership.MatchesName(name, m.Name) || host == m.Addr })
		if j < 0 {
			names[i] += " (no such member)"
		} else {
			names[i] = members[j].Name
		}
	}
	text = fmt.Sprintf("%s; prefer %s; failback %v", text, strings.Join(names, ", "), *s.Failback)
	if s.DelayedFailback != "" {
		text += "; the failback to " + s.DelayedFailback + " is waiting"
	}
	if s.FailbackDelayLeftMS > 0 {
		text += fmt.Sprintf(" for another %v", time.Duration(math.Ceil(s.FailbackDelayLeftMS/1000))*time.Second)
	}
	return text
}

// ReasonSuffix returns ": " and why, to be appended to a sentence. It returns "" if why is
// empty.
func ReasonSuffix(why string) string {
	if why == "" {
		return ""
	}
	return ": " + why
}

// formatAge formats an age in one unit, such as "5 min".
func formatAge(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", int(d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", int(d.Minutes()))
	}
	return fmt.Sprintf("%d h", int(d.Hours()))
}

func orDash(s string) string { return cmp.Or(s, "-") }

func joinDirectors(names []string) string {
	if len(names) == 0 {
		return "no director now"
	}
	return strings.Join(names, " and ")
}
