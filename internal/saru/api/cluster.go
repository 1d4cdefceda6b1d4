package api

import (
	"fmt"
	"io"
	"text/tabwriter"
)

// A Cluster is the output of 'saru status --all --json'.
type Cluster struct {
	Name string `json:"cluster"`
	// Directors begins with the local director.
	Directors []Director `json:"directors"`
}

// A Director is one member's report about itself.
type Director struct {
	Name string `json:"name"`
	// Health is the name of a Level. It is "unknown" if the member does not answer.
	Health  string `json:"health"`
	Summary string `json:"summary,omitempty"`
	// Troubles lists the member's faults, or the reason why it does not answer.
	Troubles []string `json:"troubles"`
	// Status is nil if the member does not answer.
	Status *Status `json:"status,omitempty"`
}

// NewDirector summarizes a member's status, or the failure to get it.
func NewDirector(name string, st *Status, err error) Director {
	if err != nil {
		return Director{Name: name, Health: Unknown.String(), Troubles: []string{err.Error()}}
	}
	return Director{name, st.Health().Level.String(), st.summary() + st.probeSummary(), append([]string{}, st.faultLines()...), st}
}

// Print writes every director's faults, then a row for each director and share. Rows that
// name different masters show a split.
func (c *Cluster) Print(w io.Writer) error {
	fmt.Fprintf(w, "cluster %s: %s\n", c.Name, c.Directors[0].Summary)
	for _, d := range c.Directors {
		for _, t := range d.Troubles {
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
				d.Name, s.Share.ID, s.State, s.Share.Buckets, orDash(s.Master), s.Filter.Accepted, d.Status.Version, orDash(d.Status.Syncd))
		}
	}
	return tw.Flush()
}

// DrainProgress describes what a drain of this director is waiting for.
func (st *Status) DrainProgress() string {
	open := 0
	for _, s := range st.allShares() {
		open += s.Share.Buckets
	}
	switch {
	case open == 0:
		return "serving old connections until the others have them"
	case st.Frozen:
		return fmt.Sprintf("%d buckets wait for 'saru unfreeze'", open)
	}
	return fmt.Sprintf("%d buckets are left", open)
}
