package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"
	"time"
)

// A tableRow sums up the recorded results of some runs.
type tableRow struct {
	// outcomes counts the runs by their outcome, which is empty for those that have none.
	outcomes map[string]int
	runs     int
	took     time.Duration
}

func (row *tableRow) add(e entry) {
	if row.outcomes == nil {
		row.outcomes = map[string]int{}
	}
	row.outcomes[e.Outcome]++
	row.runs++
	row.took += time.Duration(e.Seconds * float64(time.Second))
}

func (row *tableRow) print(w io.Writer, title string) {
	fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%v\n", title, row.runs, row.outcomes[pass], row.outcomes[fail], row.outcomes[skip], row.outcomes[""], row.took.Round(time.Second))
}

// sumUp returns the sum of the jobs' runs.
func (r *record) sumUp(jobs []job) *tableRow {
	var row tableRow
	for _, j := range jobs {
		for _, test := range j.tests {
			row.add(r.lookUp(j.nameRun(test)))
		}
	}
	return &row
}

// listNotes returns a line for each skip and each retry of the jobs' runs, also of earlier ones.
func (r *record) listNotes(jobs []job) (skips, retries []string) {
	for _, j := range jobs {
		for _, test := range j.tests {
			e := r.lookUp(j.nameRun(test))
			for _, line := range e.Skips {
				skips = append(skips, fmt.Sprintf("  %v %s\n", j, line))
			}
			if e.Retry != "" {
				retries = append(retries, fmt.Sprintf("  %s (%s)\n", e.Run, e.Retry))
			}
		}
	}
	return sortedSet(skips), sortedSet(retries)
}

// printTable prints the state of a shard's runs by kernel or root. If the plan has other shards,
// the last row has the state of all.
func (r *record) printTable(w io.Writer, jobs, plan []job) {
	groups := map[string][]job{}
	for _, j := range jobs {
		title := j.place.String()
		if j.place.isGuest() {
			title = "Linux " + j.place.kernel
		}
		groups[title] = append(groups[title], j)
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nPLACE\tTESTS\tPASSED\tFAILED\tSKIPPED\tNOT RUN\tTIME")
	for _, title := range slices.Sorted(maps.Keys(groups)) {
		r.sumUp(groups[title]).print(table, title)
	}
	if len(jobs) < len(plan) {
		r.sumUp(jobs).print(table, "this shard")
	}
	r.sumUp(plan).print(table, "all")
	table.Flush()
}
