package capacity

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

const (
	capacitiesHeading = "Capacity as a multiple of one plain IPVS director: the median of three loads, and (highest - lowest) / median.\n\n"
	detailsHeading    = "\nThe median load of each cell. Times are the director's microseconds for one connection of the cluster, by the counted clock.\n\n"
	legend            = `
rate      the cluster's new connections a second; * is the highest that the guest allows
busy      what the rate takes of the guest's processor; director: what it takes of the measured director's
capacity  plain / time. time is the sum of packets, traffic, syncd, threads, kernel and fixed
fixed     saru and the idle time of the rest, spread over the connections that fill the director's processor, and as a share of that
records   and datagrams: what the director announced for each of its own connections
`
)

// Report returns the table of capacities, and then the details of each cell.
func Report(results []Result) string {
	var out strings.Builder
	out.WriteString(capacitiesHeading)
	printTable(&out, listCapacities(results))
	out.WriteString(detailsHeading)
	printTable(&out, listDetails(results))
	out.WriteString(legend)
	for _, r := range results {
		if err := r.Check(); err != nil {
			fmt.Fprintf(&out, "FAILED: %v\n", err)
		}
	}
	return out.String()
}

func printTable(w io.Writer, rows [][]string) {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	for _, row := range rows {
		fmt.Fprintln(table, strings.Join(row, "\t")+"\t")
	}
	// The report's writer returns no error.
	_ = table.Flush()
}

// listCapacities returns a row for each cluster, with its cells at the highest rate.
func listCapacities(results []Result) [][]string {
	kinds := []Kind{Short, Slow, Long}
	rows := [][]string{{"cluster", string(Short), string(Slow), string(Long)}}
	for _, r := range results {
		row := []string{r.Cluster.String()}
		for _, kind := range kinds {
			text := "-"
			if i := slices.IndexFunc(r.Cells, func(c Cell) bool { return c.Kind == kind && c.Rate == HighestRate }); i >= 0 {
				text = r.Cells[i].formatCapacity()
			}
			row = append(row, text)
		}
		rows = append(rows, row)
	}
	return rows
}

func (c *Cell) formatCapacity() string {
	if c.Error != "" {
		return "FAILED"
	}
	return fmt.Sprintf("%.2f (%.1f%%)", c.Capacity, 100*c.Spread)
}

func listDetails(results []Result) [][]string {
	rows := [][]string{strings.Fields("cluster kind rate busy director capacity plain time packets traffic syncd threads kernel fixed records datagrams")}
	for _, r := range results {
		for _, c := range r.Cells {
			if c.Error == "" {
				rows = append(rows, r.describeCell(&c))
			}
		}
	}
	return rows
}

func (r *Result) describeCell(c *Cell) []string {
	l := c.medianLoad()
	rate := fmt.Sprint(l.Rate)
	if c.Rate == HighestRate {
		rate = "*" + rate
	}
	p := l.Cost
	directorBusy := l.Fixed + p.sum()*float64(l.Rate)/microsPerSecond
	row := []string{r.Cluster.String(), string(c.Kind), rate, fmt.Sprintf("%.0f%%", 100*l.Busy), fmt.Sprintf("%.1f%%", 100*directorBusy), fmt.Sprintf("%.2f", c.Capacity)}
	for _, t := range []float64{r.Plain[c.Kind].sum(), l.Time, p.Packets, p.Traffic, p.Syncd, p.Threads, p.Kernel} {
		row = append(row, fmt.Sprintf("%.1f", t))
	}
	return append(row, fmt.Sprintf("%.1f (%.1f%%)", l.Time-p.sum(), 100*l.Fixed), fmt.Sprintf("%.2f", l.Records), fmt.Sprintf("%.3f", l.Datagrams))
}

// summarize returns the line of a load that shows a run's progress.
func (l *Load) summarize(kind Kind) string {
	p := l.Cost
	return fmt.Sprintf("%s at %d a second, %.0f %% busy: %.1f us; packets %.1f, syncd %.1f, kernel %.1f; fixed %.1f %%",
		kind, l.Rate, 100*l.Busy, p.sum(), p.Packets, p.Syncd, p.Kernel, 100*l.Fixed)
}
