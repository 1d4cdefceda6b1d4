package api

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"saru/internal/saru/verdict"
	"saru/internal/saru/verdict/changes"
)

const (
	// maxChangesOnScreen is how many of the last changes the status shows.
	maxChangesOnScreen = 5
	// maxShareColumns is how many shares have a column in the table of directors.
	maxShareColumns = 3
)

// A StatusScreen is the text of 'saru status'. As JSON it is the Status alone.
type StatusScreen struct {
	*Status
	// Changes lists the cluster's changes, oldest first. If it is empty, they are taken from the
	// few events that the Status has.
	Changes []changes.Change `json:"-"`
	// IsVerbose adds the details of the protocol.
	IsVerbose bool `json:"-"`
	// IsForScript adds the phrase that the guides of 0.2.0 tell scripts to wait for.
	IsForScript bool `json:"-"`
}

// Print writes the verdict, the directors, the daemons and the last changes. Only the first line
// may exceed 80 columns, because scripts wait for its phrases.
func (s *StatusScreen) Print(w io.Writer) error {
	var p page
	v, now := s.ClusterVerdict(), time.Now()
	p.addLine(v.Headline())
	for _, problem := range v.Problems {
		s.addProblem(&p, problem, now)
	}
	p.addLine("")
	s.addDirectors(&p)
	p.addLine("")
	s.addOverview(&p)
	if s.IsForScript && s.hasOneAcceptorForEachBucket() {
		p.addField("buckets", "all %d buckets have an acceptor", s.Share.TotalBuckets)
	}
	if s.IsVerbose {
		s.addProtocolDetails(&p, now)
	} else {
		s.addLastChanges(&p, now)
	}
	return p.writeTo(w)
}

// hasOneAcceptorForEachBucket looks at the first share.
func (st *Status) hasOneAcceptorForEachBucket() bool {
	open := 0
	for _, m := range st.Members {
		open += m.OpenBuckets
	}
	return open > 0 && open == st.Share.TotalBuckets && st.BucketOverlap == nil && !st.Share.IsRouted() && !st.Share.dealsAddresses()
}

// A ProblemText is a problem as the status and the console show it.
type ProblemText struct {
	Level  verdict.Level `json:"level"`
	Effect string        `json:"effect"`
	Cause  string        `json:"cause"`
	Remedy string        `json:"remedy,omitempty"`
	Since  time.Time     `json:"since,omitzero"`
}

// DescribeProblem puts the share into the effect and the directors into the cause, and shortens
// the directors' names.
func (st *Status) DescribeProblem(p verdict.Problem) ProblemText {
	if p.Share != 0 {
		p.Effect = fmt.Sprintf("share %d: %s", p.Share, p.Effect)
	}
	return ProblemText{p.Level, st.shortenNamesIn(p.Effect), st.shortenNamesIn(p.LocatedCause()), st.shortenNamesIn(p.Remedy), p.Since}
}

func (st *Status) addProblem(p *page, problem verdict.Problem, now time.Time) {
	p.addLine("")
	text := st.DescribeProblem(problem)
	p.addParagraph("! ", text.Effect)
	p.addParagraph("  cause   ", text.Cause)
	if text.Remedy != "" {
		p.addParagraph("  remedy  ", text.Remedy)
	}
	if !problem.Since.IsZero() {
		p.addParagraph("  since   ", formatTime(problem.Since, now)+", "+formatAge(max(0, now.Sub(problem.Since)))+" ago")
	}
}

// addDirectors adds a row for each node of the first share. What differs in another share goes
// below the row.
func (st *Status) addDirectors(p *page) {
	shares := st.allShares()
	nodesByShare := make([][]Node, len(shares))
	head := []string{"DIRECTOR", "ADDRESS", "STATE"}
	for i := range shares {
		nodesByShare[i] = st.ListNodes(&shares[i])
		if len(shares) == 1 && shares[0].Share.IsRouted() {
			head = append(head, "ROUTE", "PACKETS/S")
		} else if len(shares) == 1 {
			head = append(head, "CLIENTS")
		} else if i < maxShareColumns {
			head = append(head, fmt.Sprint("SHARE ", shares[i].Share.ID))
		}
	}
	var rows []tableRow
	for _, n := range nodesByShare[0] {
		row := tableRow{cells: []string{orDash(n.ShortName), n.Addr, n.State}}
		probes := ""
		for i, nodes := range nodesByShare {
			in := Node{ClientPercent: "-"}
			if j := slices.IndexFunc(nodes, func(o Node) bool { return o.Name == n.Name && (n.Name != "" || o.Addr == n.Addr) }); j >= 0 {
				in = nodes[j]
			}
			if len(shares) == 1 && shares[0].Share.IsRouted() {
				row.cells = append(row.cells, cmp.Or(in.Route, "witness"), in.formatPacketRate())
			} else if i < maxShareColumns && in.Route != "" {
				row.cells = append(row.cells, in.Route)
			} else if i < maxShareColumns {
				row.cells = append(row.cells, fmt.Sprintf("%7s", cmp.Or(in.ClientPercent, "witness")))
			}
			// The column has room for one share's result, and a failure matters most.
			if p := &in.member.ProbeStatus; !in.IsMissing && len(p.ProbingDirectors) > 0 && (probes == "" || p.IsUnanswered()) {
				probes = p.Result
			}
			if i == 0 && n.StateReason != "" {
				row.notes = append(row.notes, n.StateReason)
			} else if in.State != "" && in.State != n.State {
				row.notes = append(row.notes, fmt.Sprintf("share %d: %s%s", shares[i].Share.ID, in.State, ReasonSuffix(in.StateReason)))
			}
		}
		weight := ""
		if !n.IsMissing && !n.IsWitness && st.hasUnequalWeights() && !st.IsOnlyRouted() {
			weight = fmt.Sprintf("%6d", n.member.Weight)
		}
		row.cells = append(row.cells, weight, probes)
		rows = append(rows, row)
	}
	head = append(head, "WEIGHT", "PROBES")
	if !fitsPage(head, rows) {
		// IPv6 addresses leave no room for the other columns.
		for i := range rows {
			if row := &rows[i]; row.cells[1] != "" {
				row.notes, row.cells[1] = slices.Insert(row.notes, 0, row.cells[1]), ""
			}
		}
	}
	p.addTable(head, rows)
}

// hasUnequalWeights reports whether the weights explain the directors' parts.
func (st *Status) hasUnequalWeights() bool {
	weights := map[int]bool{}
	for _, m := range st.Members {
		if m.Role != "witness" && m.State == "ready" {
			weights[m.Weight] = true
		}
	}
	return len(weights) > 1
}

// addField adds a paragraph whose label is aligned with those of the other fields.
func (p *page) addField(label, format string, args ...any) {
	p.addParagraph(fmt.Sprintf("%-8s ", label), fmt.Sprintf(format, args...))
}

// addOverview adds a line for each share, for each daemon and for the real servers.
func (st *Status) addOverview(p *page) {
	p.addField("cluster", "%s, seen by %s", st.Cluster, st.shortenNamesIn(st.Node))
	for i, s := range st.allShares() {
		if !s.Share.IsConfigured() {
			continue
		}
		text := s.Share.describeAddresses()
		if s.Share.Interface != "" || s.Share.OnlyElects || s.Share.IsRouted() {
			text += "; mode " + cmp.Or(st.shortenNamesIn(s.Share.modeText(s.Members)), s.Share.Mode)
		}
		if i >= maxShareColumns && s.Share.Owner == "" {
			for _, n := range st.ListNodes(&s) {
				if n.member.OpenBuckets > 0 {
					text += "; " + n.ShortName + " " + n.ClientPercent
				}
			}
		}
		p.addField(fmt.Sprint("share ", s.Share.ID), "%s", text)
		if s.Share.Spread != nil {
			st.addDeal(p, &s)
		}
		if s.Share.Route != nil {
			p.addField("route", "%s", s.Share.Route.text())
			st.addBGPPeers(p, &s)
		}
		if g := s.Share.findGuard(); g != nil && *g != (GuardStatus{}) {
			p.addField("resets", "%s", g.text())
		}
		if f := s.Share.FastPath; f != nil {
			p.addField("fast", "%s", f.text())
		}
		if s.Share.KeptConns > 0 {
			p.addField("kept", "from before a move, %v", s.Share.kept())
		}
		if f := &s.Filter; f.BackendReason != "" {
			p.addField("backend", "auto, using %s: %s", f.Backend, f.BackendReason)
		}
	}
	switch {
	case st.State == StateWaiting:
		p.addField("saru", "waiting to start, version %s", st.Version)
	case st.Role == "witness":
		p.addField("saru", "running as a witness, which only votes; version %s", st.Version)
	default:
		p.addField("saru", "running, version %s", st.Version)
		p.addField("syncd", "%s", st.describeSyncd())
		p.addField("checkd", "%s", st.describeCheckd())
		p.addField("servers", "%s", st.describeServers())
	}
	if st.Keys != nil {
		p.addField("key", "%v", st.Keys)
	}
	for _, t := range st.Trackers {
		p.addField("tracker", "%s", t.text())
	}
	for _, text := range slices.Concat(st.restartLines(), st.packetLossLines(), st.throughputLines()) {
		p.addField("note", "%s", text)
	}
}

func (s *StatusScreen) addLastChanges(p *page, now time.Time) {
	all := s.Changes
	if len(all) == 0 {
		var events []Event
		for _, e := range s.RecentEvents {
			events = append(events, Event{Director: s.Node, Event: e})
		}
		all = changes.Summarize(events, s.describeCluster())
	}
	if len(all) == 0 {
		return
	}
	p.addLine("")
	p.addLine("LAST CHANGES ('saru events' has more)")
	all = all[max(0, len(all)-maxChangesOnScreen):]
	for _, c := range all {
		p.addParagraph(fmt.Sprintf("%*s %s", len(formatTime(all[0].Time, now)), formatTime(c.Time, now), markTrouble(c)), c.Text)
	}
}

// formatTime returns the time of day, after the date unless that is today.
func formatTime(t, now time.Time) string {
	t = t.Local()
	if t.Format(time.DateOnly) == now.Local().Format(time.DateOnly) {
		return t.Format(time.TimeOnly)
	}
	return t.Format(time.DateTime)
}
