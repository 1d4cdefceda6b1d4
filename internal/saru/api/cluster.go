package api

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"saru/internal/base/printable"
	"saru/internal/saru/verdict"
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
	// ReceivedAt is when Status arrived, by the clock of the machine that asked.
	ReceivedAt time.Time `json:"-"`
}

// NewDirectorReport summarizes a member's status, or the failure to get it.
func NewDirectorReport(name string, st *Status, err error) DirectorReport {
	if err != nil {
		return DirectorReport{Name: name, Health: HealthUnknown.String(), Faults: []string{err.Error()}}
	}
	v := st.ClusterVerdict()
	return DirectorReport{name, v.Level.String(), v.Summary, v.ProblemTexts(), st, time.Now()}
}

// A ClusterScreen is the text of 'saru status --all'. As JSON it is the ClusterStatus alone.
type ClusterScreen struct {
	*ClusterStatus
	// IsVerbose adds each director's view of the protocol.
	IsVerbose bool `json:"-"`
}

// Print writes the local director's verdict, the problems that only others see, and a row with
// what each director says of itself. Only the first line may exceed 80 columns.
func (c *ClusterScreen) Print(w io.Writer) error {
	var p page
	local, now := c.Directors[0].Status, time.Now()
	p.addLine(local.ClusterVerdict().Headline())
	var shown []verdict.Problem
	for _, d := range c.Directors {
		if d.Status == nil {
			continue
		}
		for _, problem := range d.Status.ClusterVerdict().Problems {
			if slices.ContainsFunc(shown, func(o verdict.Problem) bool { return o.Share == problem.Share && o.Text() == problem.Text() }) {
				continue
			}
			shown = append(shown, problem)
			local.addProblem(&p, problem, now)
			if d.Status != local {
				p.addParagraph("  seen by ", local.shortenNamesIn(d.Name))
			}
		}
	}
	p.addLine("")
	c.addDirectors(&p)
	if c.IsVerbose {
		p.addLine("")
		c.addProtocolViews(&p)
	}
	return p.writeTo(w)
}

func (c *ClusterScreen) addDirectors(p *page) {
	local := c.Directors[0].Status
	var rows []tableRow
	for _, n := range local.ListNodes(new(local.ShareSummary())) {
		row := tableRow{cells: []string{cmp.Or(n.ShortName, n.Addr), n.State, fmt.Sprintf("%7s", cmp.Or(n.ClientPercent, "witness")), "no answer", "", "", ""}}
		i := slices.IndexFunc(c.Directors, func(d DirectorReport) bool { return d.Name == n.Name })
		switch {
		case i >= 0 && c.Directors[i].Status != nil:
			st := c.Directors[i].Status
			copy(row.cells[3:], []string{c.Directors[i].Health, st.Version, st.Daemons.SyncdState, st.Daemons.CheckdState})
		case i >= 0 && !n.IsMissing:
			row.notes = c.Directors[i].Faults
		}
		rows = append(rows, row)
	}
	p.addTable([]string{"DIRECTOR", "STATE", "CLIENTS", "VERDICT", "VERSION", "SYNCD", "CHECKD"}, rows)
}

// addProtocolViews adds a row for each director and share. Rows that name different masters
// show a split.
func (c *ClusterScreen) addProtocolViews(p *page) {
	var rows []tableRow
	for _, d := range c.Directors {
		if d.Status == nil {
			rows = append(rows, tableRow{[]string{d.Name, "-", "no answer", "-", "-", "-"}, d.Faults})
			continue
		}
		for _, s := range d.Status.allShares() {
			rows = append(rows, tableRow{cells: []string{
				d.Name, fmt.Sprint(s.Share.ID), s.State, fmt.Sprint(s.Share.OpenBuckets), orDash(s.Master), fmt.Sprint(s.Filter.AcceptedPackets),
			}})
		}
	}
	p.addTable([]string{"DIRECTOR", "SHARE", "STATE", "BUCKETS", "MASTER", "ACCEPTED"}, rows)
}

// DrainProgress describes what a drain of this director is waiting for.
func (st *Status) DrainProgress() string {
	open, packets := 0, uint64(0)
	for _, s := range st.allShares() {
		if s.Share.Route != nil {
			packets += s.Share.Route.PacketsPerSecond
		} else {
			open += s.Share.OpenBuckets
		}
	}
	switch {
	case open == 0 && packets > 0:
		return printable.Count(packets, "packet a second still comes", "packets a second still come")
	case st.IsOnlyRouted():
		return "waiting whether more packets come"
	case open == 0 && st.Kept().Conns > 0:
		return st.Kept().String()
	case open == 0:
		return "serving old connections until the others have them"
	case st.Share.Spread != nil && st.PlannedMovesFrozen:
		return "its addresses wait for 'saru unfreeze'"
	case st.Share.Spread != nil:
		return "handing its addresses over"
	case st.PlannedMovesFrozen:
		return fmt.Sprintf("%s for 'saru unfreeze'", printable.Count(open, "bucket waits", "buckets wait"))
	}
	return fmt.Sprintf("%s left", printable.Count(open, "bucket is", "buckets are"))
}
