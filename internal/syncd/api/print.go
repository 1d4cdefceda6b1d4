package api

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"saru/conntable"
	"saru/syncproto/peer"
)

// Print writes st for people.
func (st *Status) Print(w io.Writer) error {
	ew := &errWriter{w: w}
	if st.Waiting != "" {
		fmt.Fprintf(ew, "%s: NOT SYNCED: %s\n", st.Node, st.Degraded)
		return ew.err
	}
	fmt.Fprintf(ew, "%s: %s\n\n", st.Node, st.Headline())
	fmt.Fprintf(ew, "  connections  %d in the mirror (limit %d), %d of them this director's own; %d at the kernel's real servers\n",
		st.Connections.Mirror, st.Connections.Limit, st.Connections.Owned, st.Connections.Kernel)
	if st.Filter != "" {
		fmt.Fprintf(ew, "  mirrored     only %s; %d records of others\n", st.Filter, st.Filtered)
	}
	fmt.Fprintf(ew, "  kernel       %d records captured, %d injected, %d injected again, %d dropped, %d waiting; source %s\n",
		st.Kernel.Captured, st.Kernel.Injected, st.Kernel.Reinjected, st.Kernel.Drops, st.Kernel.Waiting, st.Source)
	if st.Kernel.HeldBack > 0 {
		fmt.Fprintf(ew, "  held back    %d records whose real server is unknown here\n", st.Kernel.HeldBack)
	}
	if full := st.Records[conntable.Full.String()]; st.Kernel.Shed > 0 || full > 0 {
		fmt.Fprintf(ew, "  shed         %d connections, and %d records of peers not taken, while the mirror was full\n", st.Kernel.Shed, full)
	}
	st.Defer.print(ew)
	fmt.Fprintf(ew, "  audit        pass %d took %.1f s for %d entries; %d announced, %d gone, %d injected again, %d deleted, %d held; %.1f %% of one core\n",
		st.Audit.Passes, st.Audit.PassS, st.Audit.Entries, st.Audit.Announced, st.Audit.Ended, st.Audit.Reinjected, st.Audit.Deleted, st.Audit.HeldBack, 100*st.Audit.CPUShare)
	if st.Ownership.Known {
		fmt.Fprintf(ew, "  ownership    reported by saru for %s; %d peer records refused for connections served here\n",
			pluralize(st.Ownership.Shares, "share"), st.Ownership.Contested)
	} else {
		fmt.Fprintf(ew, "  ownership    unknown, saru is not running; the last sender counts as owner\n")
	}
	if st.Templates.Conflicts > 0 {
		fmt.Fprintf(ew, "  templates    %d that directors disagreed on, %d of them left alone\n", st.Templates.Conflicts, st.Templates.Skipped)
	}
	more := ""
	if st.Sent.RoundS > MinRefreshRound.Seconds() {
		more = fmt.Sprintf(", others up to %.0f s late", st.Sent.RoundS)
	}
	if st.Sent.Handshakes > 0 {
		more += fmt.Sprintf(", %d handshakes as buckets moved", st.Sent.Handshakes)
	}
	fmt.Fprintf(ew, "  sent         %d records in %d datagrams, %d refreshes suppressed%s; up for %v\n",
		st.Sent.Records, st.Sent.Datagrams, st.Sent.Suppressed, more, time.Duration(st.UptimeS*float64(time.Second)).Round(time.Second))
	st.Legacy.print(ew)
	fmt.Fprintln(ew)
	st.printPeers(ew)
	st.printDrops(ew)
	for _, what := range st.NotCovered {
		fmt.Fprintf(ew, "  not covered  %s\n", what)
	}
	return ew.err
}

// Headline returns the headline of Print, followed by a line for each fault and warning.
func (st *Status) Headline() string {
	up := 0
	for i := range st.Peers {
		if st.Peers[i].State != "silent" {
			up++
		}
	}
	var s string
	switch {
	case !st.Synced && st.Degraded != "":
		s = "NOT SYNCED"
	case !st.Synced:
		s = "NOT SYNCED YET: still fetching the peers' connections"
	case len(st.Peers) == 0:
		s = "synced, and alone: no peer was heard"
	case up < len(st.Peers):
		s = fmt.Sprintf("synced; %d of %d peers up", up, len(st.Peers))
	default:
		s = "synced with " + pluralize(up, "peer")
	}
	if st.Degraded != "" {
		s += "\n  DEGRADED: " + st.Degraded
	}
	for _, w := range st.Warnings {
		if w != st.Degraded {
			s += "\n  WARNING: " + w
		}
	}
	return s
}

// pluralize formats a count with its noun, in the plural if needed.
func pluralize(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

func (st *Status) printPeers(w io.Writer) {
	if len(st.Peers) == 0 {
		fmt.Fprintln(w, "  no peers")
		return
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "  PEER\tADDRESS\tSTATE\tBEHIND\tRECEIVED\tLOST\tREPAIRED\tSAME TABLE")
	for i := range st.Peers {
		p := &st.Peers[i]
		same := "not compared yet"
		if p.DigestEqual != nil {
			same = map[bool]string{true: "yes", false: "NO"}[*p.DigestEqual]
		}
		fmt.Fprintf(t, "  %s\t%s\t%s\t%.0f ms\t%d\t%d\t%d\t%s\n", p.Name, p.Addr, peerState(p), p.LagMS, p.Received, p.Lost, p.Repaired, same)
	}
	t.Flush()
	if st.serviceDifferences() > 0 {
		fmt.Fprintln(w, "\n  SERVICES DIFFER:")
	}
	for i := range st.Peers {
		for _, line := range st.Peers[i].Drift {
			fmt.Fprintf(w, "    %s\n", line)
		}
	}
	for i := range st.Peers {
		if p := &st.Peers[i]; p.Error != "" {
			fmt.Fprintf(w, "  last pull from %s failed: %s\n", p.Name, p.Error)
		}
	}
}

// peerState formats p's state, with the progress of a running pull.
func peerState(p *peer.PeerStatus) string {
	if p.State != "pulling" || p.PullTotal == 0 {
		return p.State
	}
	return fmt.Sprintf("pulling, %d %%", min(99, 100*p.PullDone/uint64(p.PullTotal)))
}

func (st *Status) printDrops(w io.Writer) {
	if s := formatCounts(st.Drops); s != "" {
		fmt.Fprintf(w, "\n  dropped      %s\n", s)
	}
}

// formatCounts formats counts on one line, sorted by name.
func formatCounts(counts map[string]uint64) string {
	var s []string
	for name, n := range counts {
		s = append(s, fmt.Sprintf("%s %d", name, n))
	}
	slices.Sort(s)
	return strings.Join(s, ", ")
}

// An errWriter remembers the first error.
type errWriter struct {
	w   io.Writer
	err error
}

func (e *errWriter) Write(p []byte) (int, error) {
	if e.err != nil {
		return 0, e.err
	}
	n, err := e.w.Write(p)
	e.err = err
	return n, err
}

// serviceDifferences counts the differences between the local services and those of all peers.
func (st *Status) serviceDifferences() int {
	n := 0
	for i := range st.Peers {
		n += len(st.Peers[i].Drift)
	}
	return n
}

func (c *DeferCounts) print(w io.Writer) {
	if c == nil {
		return
	}
	fmt.Fprintf(w, "  defer        %s held back, %d of them until a peer had the connection, %d for all of %d ms; %d passed, %d waiting\n",
		pluralize(int(c.Held), "first packet"), c.Acked, c.TimedOut, c.MaxMS, c.Passed, c.Waiting)
	if c.Dropped > 0 {
		fmt.Fprintf(w, "               %d dropped by the kernel, as at a firewall reload; clients send them again\n", c.Dropped)
	}
	if !c.InEffect {
		fmt.Fprintf(w, "  DEFER IS NOT IN EFFECT: no peer is heard, or neither BPF nor the kernel module captures\n")
	}
}

func (l *LegacyStatus) print(w io.Writer) {
	if l == nil {
		return
	}
	fmt.Fprintf(w, "  legacy       on %s, syncid %d: %d records received, %d of them new; %d sent, %d of them repeated\n",
		l.Interface, l.SyncID, l.Received, l.Merged, l.Sent, l.Resent)
	if l.Down != "" {
		fmt.Fprintf(w, "  LEGACY SYNC IS CUT: %s\n", l.Down)
	}
	if s := formatCounts(l.Drops); s != "" {
		fmt.Fprintf(w, "               not taken: %s\n", s)
	}
}
