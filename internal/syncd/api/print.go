package api

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"saru/conntable"
	"saru/internal/base/printable"
	"saru/syncproto/peer"
)

// Print writes st for people.
func (st *Status) Print(w io.Writer) error {
	// The buffer keeps its first error for Flush.
	out := bufio.NewWriter(w)
	if st.WaitingFor != "" {
		fmt.Fprintf(out, "%s: NOT SYNCED: %s\n", st.Node, st.DegradedReason)
		return out.Flush()
	}
	fmt.Fprintf(out, "%s: %s\n\n", st.Node, st.Headline())
	fmt.Fprintf(out, "  connections  %d in the mirror (limit %d), %d of them this director's own; %d at the kernel's real servers\n",
		st.Connections.InMirror, st.Connections.MirrorLimit, st.Connections.Owned, st.Connections.InKernel)
	if st.Filter != "" {
		fmt.Fprintf(out, "  mirrored     only %s; %s of others\n", st.Filter, printable.Count(st.RecordsFilteredOut, "record", "records"))
	}
	fmt.Fprintf(out, "  kernel       %s captured, %d injected, %d injected again, %d dropped, %d waiting; source %s\n",
		printable.Count(st.Kernel.RecordsCaptured, "record", "records"), st.Kernel.Injected, st.Kernel.Reinjected, st.Kernel.RecordsDropped,
		st.Kernel.AwaitingInjection, st.Source)
	if st.Kernel.RecordsWithoutServer > 0 {
		fmt.Fprintf(out, "  held back    %s whose real server is unknown here\n", printable.Count(st.Kernel.RecordsWithoutServer, "record", "records"))
	}
	if full := st.RecordsByOutcome[conntable.Full.String()]; st.Kernel.DroppedMirrorFull > 0 || full > 0 {
		fmt.Fprintf(out, "  shed         %s, and %s of peers not taken, while the mirror was full\n",
			printable.Count(st.Kernel.DroppedMirrorFull, "connection", "connections"), printable.Count(full, "record", "records"))
	}
	st.Defer.print(out)
	fmt.Fprintf(out, "  audit        pass %d took %.1f s for %s; %d announced, %d gone, %d injected again, %d deleted, %d held; %.1f %% of one core\n",
		st.Audit.Passes, st.Audit.LastPassSeconds, printable.Count(st.Audit.KernelEntries, "entry", "entries"), st.Audit.ChangesAnnounced,
		st.Audit.ConnsEnded, st.Audit.Reinjected, st.Audit.EntriesDeleted, st.Audit.EntriesWithoutServer, 100*st.Audit.CPUFraction)
	if st.Ownership.ReportedBySaru {
		fmt.Fprintf(out, "  ownership    reported by saru for %s; %s refused for connections served here\n",
			printable.Count(st.Ownership.ShareCount, "share", "shares"), printable.Count(st.Ownership.PeerRecordsRejected, "peer record", "peer records"))
	} else {
		fmt.Fprintf(out, "  ownership    unknown, saru is not running; the last sender counts as owner\n")
	}
	if routed := st.Ownership.RoutedAddresses; len(routed) == 1 {
		fmt.Fprintf(out, "  routed       1 address or network, whose connections have no owner: %v\n", routed[0])
	} else if len(routed) > 1 {
		fmt.Fprintf(out, "  routed       %d addresses or networks, whose connections have no owner\n", len(routed))
	}
	if st.Templates.Conflicts > 0 {
		fmt.Fprintf(out, "  templates    %d that directors disagreed on, %d of them left alone\n", st.Templates.Conflicts, st.Templates.ConflictsSkipped)
	}
	more := ""
	if st.Sent.RefreshScanSeconds > MinRefreshRound.Seconds() {
		more = fmt.Sprintf(", others up to %.0f s late", st.Sent.RefreshScanSeconds)
	}
	if st.Sent.HalfOpenConns > 0 {
		more += fmt.Sprintf(", %s as buckets moved", printable.Count(st.Sent.HalfOpenConns, "handshake", "handshakes"))
	}
	fmt.Fprintf(out, "  sent         %s in %s, %s suppressed%s; up for %v\n",
		printable.Count(st.Sent.Records, "record", "records"), printable.Count(st.Sent.Datagrams, "datagram", "datagrams"),
		printable.Count(st.Sent.RefreshesSuppressed, "refresh", "refreshes"), more, time.Duration(st.UptimeSeconds*float64(time.Second)).Round(time.Second))
	st.Window.print(out)
	st.Legacy.print(out)
	if st.Keys != nil {
		fmt.Fprintf(out, "  key          %v\n", st.Keys)
	}
	fmt.Fprintln(out)
	st.printPeers(out)
	st.printDrops(out)
	if n := len(st.Limitations); n > 0 {
		fmt.Fprintf(out, "  not covered  %s, which --json lists; see \"Sources\" in mirror.md\n", printable.Count(n, "case", "cases"))
	}
	return out.Flush()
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
	case !st.Synced && st.DegradedReason != "":
		s = "NOT SYNCED"
	case !st.Synced:
		s = "NOT SYNCED YET: still fetching the peers' connections"
	case len(st.Peers) == 0:
		s = "synced, and alone: no peer was heard"
	case up == 0:
		s = fmt.Sprintf("synced earlier, and alone now: 0 of %d peers up", len(st.Peers))
	case up < len(st.Peers):
		s = fmt.Sprintf("synced; %d of %d peers up", up, len(st.Peers))
	default:
		s = "synced with " + printable.Count(up, "peer", "peers")
	}
	if st.DegradedReason != "" {
		s += "\n  DEGRADED: " + st.DegradedReason
	}
	if n := len(st.UnheardPeers); n == 1 {
		s += fmt.Sprintf("\n  WARNING: the director at %v is listed, but not heard", st.UnheardPeers[0])
	} else if n > 1 {
		s += fmt.Sprintf("\n  WARNING: the directors at %v and %d more are listed, but not heard", st.UnheardPeers[0], n-1)
	}
	if len(st.UnheardPeers) > 0 {
		s += "; if syncd runs there, look at the key and the firewalls ('saru check --firewall nft' prints rules)"
	}
	for _, w := range st.Warnings {
		if w != st.DegradedReason {
			s += "\n  WARNING: " + w
		}
	}
	return s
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
		fmt.Fprintf(t, "  %s\t%s\t%s\t%.0f ms\t%d\t%d\t%d\t%s\n", p.Name, p.Addr, formatPeerState(p), p.LagMS, p.Received, p.Lost, p.Repaired, same)
	}
	t.Flush()
	if st.countServiceDifferences() > 0 {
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

// formatPeerState formats p's state, with the progress of a running pull.
func formatPeerState(p *peer.PeerStatus) string {
	if p.State != "pulling" || p.PullTotal == 0 {
		return p.State
	}
	return fmt.Sprintf("pulling, %d %%", min(99, 100*p.PullDone/uint64(p.PullTotal)))
}

func (st *Status) printDrops(w io.Writer) {
	if s := formatCounts(st.DropsByReason); s != "" {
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

// countServiceDifferences counts the differences between the local services and those of all peers.
func (st *Status) countServiceDifferences() int {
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
		printable.Count(c.Held, "first packet", "first packets"), c.ReleasedByReceipt, c.ReleasedByTimeout, c.MaxDelayMS, c.PassedWithoutHolding, c.HeldNow)
	if c.DroppedByKernel > 0 {
		fmt.Fprintf(w, "               %d dropped by the kernel, as at a firewall reload; clients send them again\n", c.DroppedByKernel)
	}
	if !c.InEffect {
		fmt.Fprintf(w, "  DEFER IS NOT IN EFFECT: no peer is heard, or neither BPF nor the kernel module captures\n")
	}
}

func (l *LegacyStatus) print(w io.Writer) {
	if l == nil {
		return
	}
	if l.IsClosed {
		fmt.Fprintf(w, "  legacy       closed, because all directors have run syncd; for a new migration, remove %s and restart syncd\n", l.MarkFile)
		return
	}
	fmt.Fprintf(w, "  legacy       on %s, syncid %d: %s received, %d of them new; %d sent, %d of them repeated\n",
		l.Interface, l.SyncID, printable.Count(l.RecordsReceived, "record", "records"), l.RecordsMerged, l.RecordsSent, l.RecordsResent)
	if l.ClosesByItself {
		fmt.Fprintln(w, "               has no key, and closes when all directors run syncd")
	} else {
		fmt.Fprintln(w, "               has no key; no other director is listed, so remove [legacy] when all run syncd")
	}
	if l.DownReason != "" {
		fmt.Fprintf(w, "  LEGACY SYNC IS CUT: %s\n", l.DownReason)
	}
	if s := formatCounts(l.DropsByReason); s != "" {
		fmt.Fprintf(w, "               not taken: %s\n", s)
	}
}
