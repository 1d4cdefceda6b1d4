package api

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"saru/internal/base/printable"
)

// A textWriter aligns columns. Its arguments cannot break a line or steer a terminal, although
// real servers wrote some of them.
type textWriter struct{ *tabwriter.Writer }

func newTextWriter(w io.Writer) textWriter {
	return textWriter{tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)}
}

func (w textWriter) printLine(format string, args ...any) {
	for i, a := range args {
		if text, is := a.(string); is {
			args[i] = printable.Line(text, '?')
		}
	}
	fmt.Fprintf(w, format+"\n", args...)
}

func formatTime(t time.Time) string { return t.Local().Format(time.DateTime) }

// Summary returns the totals as one line.
func (t *Totals) Summary() string {
	return fmt.Sprintf("%d of %d services up; real servers: %d up%s, %d down, %d drained, %d unchecked",
		t.Services-t.ServicesDown, t.Services, t.ServersUp, formatStandbys(t.ServersStandby), t.ServersDown, t.ServersDrained, t.ServersUnchecked)
}

func formatStandbys(count int) string {
	if count == 0 {
		return ""
	}
	return ", " + printable.Count(count, "standby", "standbys")
}

// Print writes the status as text.
func (st *Status) Print(w io.Writer) error {
	p := newTextWriter(w)
	p.printLine("node\t%s, running since %s", st.Node, formatTime(st.StartedAt))
	p.printLine("health\t%s", st.Totals.Summary())
	for _, problem := range st.Problems {
		p.printLine("PROBLEM\t%s", problem)
	}
	st.Configuration.print(p)
	p.printLine("checks\t%d; runs: %d passed, %d failed", st.Totals.Checks, st.Counters.ChecksPassed, st.Counters.ChecksFailed)
	p.printLine("kernel\t%s, %s, %s; %s",
		printable.Count(st.Counters.KernelChanges, "change", "changes"), printable.Count(st.Counters.KernelRepairs, "repair", "repairs"),
		printable.Count(st.Counters.KernelErrors, "error", "errors"),
		printable.Count(st.Totals.ForeignServices, "service of another program", "services of other programs"))
	if st.Keys != nil {
		p.printLine("key\t%s", st.Keys.String())
	}
	for _, peer := range st.Peers {
		p.printLine("peer\t%s at %s, configuration %s", peer.Node, peer.Address, peer.ConfigDigest)
	}
	for _, n := range st.DNSNames {
		n.print(p)
	}
	for _, o := range st.Orders {
		unused := ""
		if o.MatchesNoServer {
			unused = "; no server matches it now, and 'checkd undrain' ends it"
		}
		p.printLine("order\t%s %s in %s, since %s%s", o.Command, cmp.Or(o.Server, "all servers"), cmp.Or(o.Service, "all services"), formatTime(o.Since), unused)
	}
	for _, s := range st.Services {
		p.printLine("")
		s.print(p)
	}
	return p.Flush()
}

// Print writes the configuration's state as text.
func (c *Configuration) Print(w io.Writer) error {
	p := newTextWriter(w)
	c.print(p)
	return p.Flush()
}

func (c *Configuration) print(p textWriter) {
	p.printLine("configuration\t%s (%s), loaded %s", c.File, c.Digest, formatTime(c.LoadedAt))
	for _, remark := range c.Remarks {
		p.printLine("remark\t%s", remark)
	}
}

// Print writes the explanation as text.
func (e *ServerExplanation) Print(w io.Writer) error {
	p := newTextWriter(w)
	for _, s := range e.Services {
		s.print(p)
	}
	for _, peer := range e.Peers {
		p.printLine("on %s: %s", peer.Node, cmp.Or(peer.NoReportReason, printable.Count(peer.Connections, "connection", "connections")))
	}
	return p.Flush()
}

func (s *Service) print(p textWriter) {
	state := ServerDown
	if s.Up {
		state = ServerUp
	}
	p.printLine("%s %s%s: %s%s", s.ID, s.Scheduler, formatIfSet(" (%s)", s.Name), state, formatIfSet("; %s", s.Error))
	for _, r := range s.Servers {
		weight, connections := "not in IPVS", "-"
		if r.InKernel {
			weight, connections = fmt.Sprintf("weight %d of %d", r.Weight, r.ConfiguredWeight), printable.Count(r.Connections, "connection", "connections")
		}
		p.printLine("  -> %v%s\t%s\t%s\t%s\t%s\t%s%s",
			r.Address, formatIfSet(" (%s)", r.DNSName), r.ForwardingMethod, r.State, weight, connections, r.WeightReason, formatIfSet(": %s", r.StateCause))
		for i, line := range r.RemedyCommands {
			if i == 0 {
				p.printLine("       # on %v", r.Address.Addr())
			}
			p.printLine("       %s", line)
		}
		for _, c := range r.Checks {
			c.print(p)
		}
	}
}

func (c *Check) print(p textWriter) {
	verdict := c.Verdict
	if !c.VerdictSince.IsZero() {
		verdict += " since " + formatTime(c.VerdictSince)
	}
	p.printLine("     check %s (%s %v): %s, run by %s", c.Name, c.Kind, c.Target, verdict, strings.Join(c.CheckingDirectors, ", "))
	for _, r := range c.RecentResults {
		p.printLine("       %s %8.1f ms  %s", formatTime(r.Time), 1000*r.DurationSeconds, cmp.Or(r.Error, "passed"))
	}
}

func formatIfSet(format, value string) string {
	if value == "" {
		return ""
	}
	return fmt.Sprintf(format, value)
}
