package capacity

import (
	"cmp"
	"fmt"
	"strings"
	"text/tabwriter"
)

const legend = `Times are microseconds of the busiest director for one connection of the cluster, by the counted clock.
rate      new connections a second; * is saturation: the one processor of all directors and the generator is 80 to 98 % busy
capacity  plain / time, as measured. time is the sum of packets, traffic, saru, syncd, threads, workers and expiry
burst     the time if the start from a quiet cluster and the end of the load count too, as they do for records and datagrams
idle      the part of time that the director also takes without clients, and that as a share of a processor
foreign   the part of time that the other directors' BPF programs take, since all share one kernel
net       derived, not measured: the capacity if the idle cost is a share of a processor of its own, and without foreign
syncds    all syncds together; nobody: the guest's time that was attributed to nobody; records, datagrams: of all directors
`

const beyondSaturation = "beyond saturation"

// Report returns the table of evaluated results.
func Report(results []Result) string {
	var out strings.Builder
	table := tabwriter.NewWriter(&out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, strings.ReplaceAll(
		"cluster kind rate busy capacity plain time packets traffic saru syncd threads workers expiry burst idle foreign net syncds nobody records datagrams ", " ", "\t"))
	for _, r := range results {
		for _, c := range r.Cells {
			fmt.Fprintln(table, formatRow(&r, &c))
		}
	}
	// A strings.Builder returns no error.
	_ = table.Flush()
	out.WriteString("\n" + legend)
	for _, r := range results {
		if err := r.Check(); err != nil {
			fmt.Fprintf(&out, "FAILED: %v\n", err)
		}
	}
	return out.String()
}

func formatRow(r *Result, c *Cell) string {
	rate := fmt.Sprint(c.Rate)
	if c.AtSaturation {
		rate = "*" + rate
	}
	row := fmt.Sprintf("%v\t%s\t%s\t%.0f%%\t", r.Cluster, c.Kind, rate, 100*c.Busy)
	f := c.Figures
	if f == nil {
		why := beyondSaturation
		if c.Error != "" {
			why = "FAILED"
		}
		return row + strings.Repeat("-\t", 18) + "  " + why
	}
	p, net := c.Directors[f.Busiest], "-"
	if f.NetCapacity > 0 {
		net = fmt.Sprintf("%.2f", f.NetCapacity)
	}
	row += fmt.Sprintf("%.2f\t", f.Capacity)
	for _, t := range []float64{r.Plain[c.Kind].sum(), f.Time, p.Packets, p.Traffic, p.Saru, p.Syncd, p.Threads, p.Workers, p.Expiry, p.FromQuiet} {
		row += fmt.Sprintf("%.1f\t", t)
	}
	row += fmt.Sprintf("%.1f (%.1f%%)\t%.1f\t%s\t%.1f\t%.1f\t%.2f\t%.3f\t",
		f.Idle, 100*r.Idle[f.Busiest].sum()/microsPerSecond, f.Foreign, net, c.AllSyncds, c.Unattributed, c.Records, c.Datagrams)
	if r.WithoutSaru {
		row += "  without saru"
	}
	if c.AuditPasses > 0 {
		row += fmt.Sprintf("  with %d audits", c.AuditPasses)
	}
	if c.EntriesLeft > 0 {
		row += fmt.Sprintf("  without the expiry of %d entries", c.EntriesLeft)
	}
	return row
}

// summarize returns the line of an evaluated cell that shows a run's progress.
func (c *Cell) summarize() string {
	outcome := cmp.Or(c.Error, beyondSaturation)
	if f := c.Figures; f != nil {
		p := c.Directors[f.Busiest]
		outcome = fmt.Sprintf("capacity %.2f; %.1f us, of them packets %.1f and syncd %.1f", f.Capacity, f.Time, p.Packets, p.Syncd)
	}
	return fmt.Sprintf("%s at %d a second: %s", c.Kind, c.Rate, outcome)
}
