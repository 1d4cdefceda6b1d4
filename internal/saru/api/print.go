package api

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"saru/membership"
)

// Print writes the status as text: a summary, the faults, the members, and the latest
// events.
func (st *Status) Print(w io.Writer) error {
	v := st.ClusterVerdict()
	fmt.Fprintf(w, "cluster %s, seen by %s: %s\n", st.Cluster, st.Node, v.Headline())
	for _, t := range append(v.ProblemTexts(), st.packetLossLines()...) {
		fmt.Fprintf(w, "  ! %s\n", t)
	}
	if st.State == StateWaiting {
		st.printAdditionalShares(w)
		return nil
	}
	fmt.Fprintln(w)
	if err := st.printMembers(w); err != nil {
		return err
	}
	fmt.Fprintf(w, "\nmaster  %s, epoch %d.%d; quorum %s\n", orDash(st.Master), st.Epoch>>32, st.Epoch&0xffffffff, st.Quorum.text())
	st.printShare(w)
	st.printAdditionalShares(w)
	fmt.Fprintf(w, "syncd   %s\n", orDash(st.SyncdStatus))
	for _, p := range st.HeartbeatPaths {
		fmt.Fprintf(w, "path    %-6s sent %d, received %d, refused %d, unsent %d\n", p.Name, p.MessagesSent, p.MessagesReceived, p.MessagesRefused, p.SendFailures)
	}
	return st.printRecentEvents(w, time.Now())
}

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
	add(st.Filter.PacketsToOwnMAC > 0, "%d packets came to this node's own MAC, last from %s: that host has a stale ARP entry", st.Filter.PacketsToOwnMAC, st.Filter.LastSenderToOwnMAC)
	add(st.Filter.QueueOverrunPackets > 0, "%d packets were dropped because the queues were full", st.Filter.QueueOverrunPackets)
	add(st.Filter.RateLimitedFragments > 0, "%d fragments were dropped by the rate limit share.fragments; raise it if they come from clients", st.Filter.RateLimitedFragments)
	return all
}

func (st *Status) printMembers(w io.Writer) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "MEMBER\tADDRESS\tSTATE\tWEIGHT\tBUCKETS\tSHARE\tHEARD\tCLIENTS\tWHY")
	for i := range st.Members {
		m := &st.Members[i]
		name, heard := m.Name, "here"
		if m.Name == st.Master {
			name += " *"
		}
		if i > 0 {
			heard = formatAge(time.Duration(m.SinceLastHeardMS * float64(time.Millisecond)))
		}
		if m.State == "unheard" {
			heard = "never"
		}
		bar := strings.Repeat(" ", shareBarWidth)
		if m.Role != "witness" {
			bar = drawShareBar(m.OpenBuckets, st.Share.TotalBuckets)
		}
		fmt.Fprintf(tw, "%s\t%s\t%s\t%d\t%d\t%s\t%s\t%s\t%s\n", name, m.Addr, m.State, m.Weight, m.OpenBuckets, bar, heard, m.ProbeStatus.text(), m.StateReason)
	}
	return tw.Flush()
}

func (st *Status) printShare(w io.Writer) {
	switch {
	case st.Role == "witness":
		fmt.Fprintf(w, "share   none: a witness only votes\n")
	case len(st.Share.VIPs) > 0:
		s, f := &st.Share, &st.Filter
		fmt.Fprintf(w, "share   %s on %s, target %s; %d of %d buckets here, by %s\n", strings.Join(s.VIPs, ", "), s.Interface, s.TrafficTarget, s.OpenBuckets, s.TotalBuckets, s.HashedField)
		if text := s.modeText(st.Members); text != "" {
			fmt.Fprintf(w, "mode    %s\n", text)
		}
		for _, v := range s.Services {
			fmt.Fprintf(w, "divided %s by %s: %s\n", v.Service, v.HashedField, v.DivisionReason)
		}
		fmt.Fprintf(w, "lease   %g ms, %g ms left\n", s.LeaseMS, s.LeaseLeftMS)
		fmt.Fprintf(w, "filter  accepted %d, dropped %d, silenced %d packets; replaced %d times\n", f.AcceptedPackets, f.DroppedPackets, f.PacketsDroppedWithoutReset, f.TimesReplaced)
	}
}

func (st *Status) printRecentEvents(w io.Writer, now time.Time) error {
	if len(st.RecentEvents) == 0 {
		return nil
	}
	fmt.Fprintln(w, "\nLAST CHANGES ('saru events' has more)")
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for i := range st.RecentEvents {
		c := &st.RecentEvents[i]
		fmt.Fprintf(tw, "%s\t%s\t%s\n", c.Time.Local().Format("15:04:05.000"), formatAge(max(0, now.Sub(c.Time))), c.Text)
	}
	return tw.Flush()
}

func (q *QuorumStatus) text() string {
	if q.VotersNeeded > 1 {
		return fmt.Sprintf("%s, %d voters heard, %d needed", q.Policy, q.VotersHeard, q.VotersNeeded)
	}
	return fmt.Sprintf("%s, %d heard", q.Policy, q.VotersHeard)
}

// printAdditionalShares prints the shares after the first.
func (st *Status) printAdditionalShares(w io.Writer) {
	for _, o := range st.Shares[min(1, len(st.Shares)):] {
		open := 0
		for _, m := range o.Members {
			open += m.OpenBuckets
		}
		fmt.Fprintf(w, "share %d %s: %s, %d of %d buckets here, %d in all; master %s\n",
			o.Share.ID, strings.Join(o.Share.VIPs, ", "), o.State+ReasonSuffix(o.StateReason), o.Share.OpenBuckets, o.Share.TotalBuckets, open, orDash(o.Master))
		if text := o.Share.modeText(o.Members); text != "" {
			fmt.Fprintf(w, "        mode %s\n", text)
		}
	}
}

// modeText describes the owner and the preference list in mode single, or whether mode auto
// currently floods or forwards. It returns "" in other modes.
func (s *ShareStatus) modeText(members []MemberStatus) string {
	if s.ModeInUse != "" {
		return s.Mode + ", using " + s.ModeInUse + ReasonSuffix(s.NoFloodingReason)
	}
	if s.Failback == nil {
		return ""
	}
	text := s.Mode + ", owner " + orDash(s.Owner)
	if s.PinnedOwner != "" {
		text += "; pinned to " + s.PinnedOwner
	}
	if len(s.PreferredOwners) == 0 {
		return text
	}
	names := slices.Clone(s.PreferredOwners)
	for i, name := range names {
		if !slices.ContainsFunc(members, func(m MemberStatus) bool { return membership.MatchesName(name, m.Name) }) {
			names[i] += " (no such member)"
		}
	}
	return fmt.Sprintf("%s; prefer %s; failback %v", text, strings.Join(names, ", "), *s.Failback)
}

// ReasonSuffix returns ": " and why, to be appended to a sentence. It returns "" if why is
// empty.
func ReasonSuffix(why string) string {
	if why == "" {
		return ""
	}
	return ": " + why
}

// drawShareBar draws the ratio of part to whole. A part above zero fills at least one cell.
func drawShareBar(part, whole int) string {
	full := 0
	if whole > 0 {
		full = (part*shareBarWidth + whole/2) / whole
	}
	if part > 0 {
		full = max(full, 1)
	}
	full = min(full, shareBarWidth)
	return strings.Repeat("#", full) + strings.Repeat(".", shareBarWidth-full)
}

// formatAge formats an age in one unit.
func formatAge(d time.Duration) string {
	switch {
	case d < time.Second:
		return fmt.Sprintf("%d ms ago", d.Milliseconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s ago", int(d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min ago", int(d.Minutes()))
	}
	return fmt.Sprintf("%d h ago", int(d.Hours()))
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func joinDirectors(names []string) string {
	if len(names) == 0 {
		return "no director now"
	}
	return strings.Join(names, " and ")
}

const shareBarWidth = 24
