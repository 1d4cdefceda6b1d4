package api

import (
	"fmt"
	"io"
	"text/tabwriter"
)

// A ClusterStatus is the output of 'saru status --all --json'.
type ClusterStatus struct {
	Name string `json:"cluster"`
	// Directors begins with the local director.
	Directors []DirectorReport `json:"directors"`
}

// A DirectorReport is one member's report about itself.
type DirectorReport struct {
	Name string `json:"name"`
	// Health is the name of a HealthLevel. It is "unknown" if the member does not answer.
	Health  string `json:"health"`
	Summary string `json:"summary,omitempty"`
	// Faults lists the member's faults, or the reason why it does not answer.
	Faults []string `json:"troubles"`
	// Status is nil if the member does not answer.
	Status *Status `json:"status,omitempty"`
}

// NewDirectorReport summarizes a member's status, or the failure to get it.
func NewDirectorReport(name string, st *Status, err error) DirectorReport {
	if err != nil {
		return DirectorReport{Name: name, Health: HealthUnknown.String(), Faults: []string{err.Error()}}
	}
	v := st.ClusterVerdict()
	return DirectorReport{name, v.Level.String(), v.Summary, v.ProblemTexts(), st}
}

// Print writes every director's faults, then a row for each director and share. Rows that
// name different masters show a split.
func (c *ClusterStatus) Print(w io.Writer) error {
	fmt.Fprintf(w, "cluster %s: %s\n", c.Name, c.Directors[0].Summary)
	for _, d := range c.Directors {
		for _, t := range d.Faults {
			if d.Status != nil {
				t = d.Name + ": " + t
			}
			fmt.Fprintf(w, "  ! %s\n", t)
		}
	}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(tw, "\nDIRECTOR\tSHARE\tSTATE\tBUCKETS\tMASTER\tACCEPTED\tVERSION\tSYNCD")
	for _, d := range c.Directors {
		if d.Status == nil {
			fmt.Fprintf(tw, "%s\t-\tno answer\t-\t-\t-\t-\t-\n", d.Name)
			continue
		}
		for _, s := range d.Status.allShares() {
			fmt.Fprintf(tw, "%s\t%d\t%s\t%d\t%s\t%d\t%s\t%s\n",
				d.Name, s.Share.ID, s.State, s.Share.OpenBuckets, orDash(s.Master), s.Filter.AcceptedPackets, d.Status.Version, orDash(d.Status.SyncdStatus))
		}
	}
	return tw.Flush()
}

// DrainProgress describes what a drain of this director is waiting for.
func (st *Status) DrainProgress() string {
	open := 0
	for _, s := range st.allShares() {
		open += s.Share.OpenBuckets
	}
	switch {
	case open == 0:
		return "serving old connections until the others have them"
	case st.PlannedMovesFrozen:
		return fmt.Sprintf("%d buckets wait for 'saru unfreeze'", open)
	}
	return fmt.Sprintf("%d buckets are left", open)
}
