package api

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"saru/internal/saru/verdict"
)

// An Activity is what a director's row shows besides its Node. An empty text means that nobody knows.
type Activity struct {
	OpenConns string `json:"connections,omitempty"`
	// RoleAge is the time in the present role and state, such as "5 min".
	RoleAge string `json:"for,omitempty"`
}

// FindActivity describes a node by its own status, which is st or one of directors.
func (st *Status) FindActivity(n *Node, directors []DirectorReport, now time.Time) (a Activity) {
	if n.IsMissing {
		missing := st.ClusterVerdict().Missing
		i := slices.IndexFunc(missing, func(m verdict.MissingNode) bool { return m.Name == n.Name && (n.Name != "" || m.Addr == n.Addr) })
		if i >= 0 && !missing[i].Since.IsZero() {
			a.RoleAge = formatAge(max(0, now.Sub(missing[i].Since)))
		}
		return a
	}
	own := st
	if i := slices.IndexFunc(directors, func(d DirectorReport) bool { return d.Name == n.Name && d.Status != nil }); i >= 0 {
		own = directors[i].Status
	}
	if own.Node != n.Name {
		return a
	}
	if own.OpenConns != nil {
		a.OpenConns = fmt.Sprint(*own.OpenConns)
	}
	youngest := slices.MinFunc(own.allShares(), func(a, b ShareSummary) int { return cmp.Compare(a.Share.RoleAgeMS, b.Share.RoleAgeMS) })
	// Releases up to 0.5.0 send no age.
	if ms := youngest.Share.RoleAgeMS; ms > 0 {
		a.RoleAge = formatAge(time.Duration(ms * float64(time.Millisecond)))
	}
	return a
}

// addDirectors adds a row for each node of the first share. What differs in another share goes
// below the row.
func (s *StatusScreen) addDirectors(p *page, now time.Time) {
	shares := s.allShares()
	nodesByShare := make([][]Node, len(shares))
	head := []string{"DIRECTOR", "ROLE", "STATE"}
	for i := range shares {
		nodesByShare[i] = s.ListNodes(&shares[i])
	}
	head = append(head, listShareColumns(shares)...)
	var rows []tableRow
	for _, n := range nodesByShare[0] {
		inShares := findInShares(&n, nodesByShare)
		row := tableRow{cells: []string{cmp.Or(n.ShortName, n.Addr), orDash(n.Role), n.State}}
		if slices.ContainsFunc(inShares, func(in Node) bool { return in.Role == RoleActive }) {
			row.cells[1] = RoleActive
		}
		row.cells = append(row.cells, listShareCells(shares, inShares)...)
		activity := s.FindActivity(&n, s.Directors, now)
		row.cells = append(row.cells, alignRight(activity.OpenConns, "CONNECTIONS"), activity.RoleAge, s.formatWeight(&n))
		if result := findFailedProbes(inShares); result != "" {
			row.notes = append(row.notes, "probes through it are "+result)
		}
		if n.StateReason != "" {
			row.notes = append(row.notes, n.StateReason)
		}
		for i, in := range inShares {
			if in.State != "" && in.State != n.State {
				row.notes = append(row.notes, fmt.Sprintf("share %d: %s%s", shares[i].Share.ID, in.State, ReasonSuffix(in.StateReason)))
			}
		}
		rows = append(rows, row)
	}
	p.addTable(append(head, "CONNECTIONS", "FOR", "WEIGHT"), rows)
}

// findInShares returns a node as each share has it.
func findInShares(n *Node, nodesByShare [][]Node) (found []Node) {
	for _, nodes := range nodesByShare {
		in := Node{ClientPercent: "-"}
		if i := slices.IndexFunc(nodes, func(o Node) bool { return o.Name == n.Name && (n.Name != "" || o.Addr == n.Addr) }); i >= 0 {
			in = nodes[i]
		}
		found = append(found, in)
	}
	return found
}

func listShareColumns(shares []ShareSummary) (head []string) {
	switch {
	case len(shares) == 1 && shares[0].Share.IsRouted():
		return []string{"ROUTE", "PACKETS/S"}
	case len(shares) == 1:
		return []string{"CLIENTS"}
	}
	for _, s := range shares[:min(len(shares), maxShareColumns)] {
		head = append(head, fmt.Sprint("SHARE ", s.Share.ID))
	}
	return head
}

// listShareCells returns a node's cells for listShareColumns.
func listShareCells(shares []ShareSummary, inShares []Node) (cells []string) {
	if len(shares) == 1 && shares[0].Share.IsRouted() {
		return []string{orDash(inShares[0].Route), inShares[0].formatPacketRate()}
	}
	for _, in := range inShares[:min(len(inShares), maxShareColumns)] {
		cells = append(cells, cmp.Or(in.Route, alignRight(orDash(in.ClientPercent), "CLIENTS")))
	}
	return cells
}

// findFailedProbes returns the result of the probes through a node, if they fail in any share.
func findFailedProbes(inShares []Node) string {
	for _, in := range inShares {
		p := &in.member.ProbeStatus
		if !in.IsMissing && len(p.ProbingDirectors) > 0 && (p.IsUnanswered() || p.Result == ProbeResultBlocked) {
			return p.Result
		}
	}
	return ""
}

// formatWeight returns "" unless the weights explain the directors' parts.
func (st *Status) formatWeight(n *Node) string {
	weights := map[int]bool{}
	for _, m := range st.Members {
		if m.Role != RoleWitness && m.State == "ready" {
			weights[m.Weight] = true
		}
	}
	if n.IsMissing || n.IsWitness || len(weights) < 2 || st.IsOnlyRouted() {
		return ""
	}
	return alignRight(fmt.Sprint(n.member.Weight), "WEIGHT")
}

// alignRight pads a cell to its column's title. An empty cell stays empty.
func alignRight(cell, title string) string {
	if cell == "" {
		return ""
	}
	return fmt.Sprintf("%*s", len(title), cell)
}
