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
	// Directors has what the directors say of themselves. Without it, the table has no connections,
	// and only this director's time.
	Directors []DirectorReport `json:"-"`
	// IsVerbose adds the daemons, and the details of the protocol.
	IsVerbose bool `json:"-"`
	// IsForScript adds the phrase that the guides of 0.2.0 tell scripts to wait for.
	IsForScript bool `json:"-"`
}

// Print writes the verdict, the virtual IPs and the directors, and after a problem the last changes.
// Only the first line may exceed 80 columns, because scripts wait for its phrases.
func (s *StatusScreen) Print(w io.Writer) error {
	var p page
	v, now := s.ClusterVerdict(), time.Now()
	p.addLine(v.Headline())
	for _, problem := range v.ProblemsByCause(s.Node) {
		s.addProblem(&p, problem, now)
	}
	p.addLine("")
	s.addOverview(&p)
	if s.IsForScript && s.hasOneAcceptorForEachBucket() {
		p.addField("buckets", "all %d buckets have an acceptor", s.Share.TotalBuckets)
	}
	p.endParagraph()
	s.addDirectors(&p, now)
	if s.IsVerbose {
		s.addProtocolDetails(&p, now)
	} else if v.Level != verdict.Healthy {
		s.addLastChanges(&p, now)
	}
	return p.writeTo(w)
}

// hasOneAcceptorForEachBucket looks at the first share.
func (st *Status) hasOneAcceptorForEachBucket() bool {
	open := st.CountOpenBuckets()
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

// addField adds a paragraph whose label is aligned with those of the other fields.
func (p *page) addField(label, format string, args ...any) {
	p.addParagraph(fmt.Sprintf("%-8s ", label), fmt.Sprintf(format, args...))
}

// addOverview adds the virtual IPs, and whatever else is in use and not as usual.
func (s *StatusScreen) addOverview(p *page) {
	for i, share := range s.allShares() {
		if share.Share.IsConfigured() {
			s.addShare(p, &share, i < maxShareColumns)
		}
	}
	if text := s.describeServers(); text != "" {
		p.addField("servers", "%s", text)
	}
	if s.IsVerbose {
		s.addDaemons(p)
	} else if s.Daemons.SyncdState == DaemonRunning && s.SyncdStatus != SyncdSyncedMessage {
		p.addField("syncd", "%s", s.describeSyncd())
	}
	if s.Keys != nil && (s.IsVerbose || len(s.Keys.Opens) > 1) {
		p.addField("key", "%v", s.Keys)
	}
	for _, t := range s.Trackers {
		if s.IsVerbose || t.State != TrackerPassing && t.State != TrackerIdle {
			p.addField("tracker", "%s", t.text())
		}
	}
	for _, text := range slices.Concat(s.restartLines(), s.packetLossLines()) {
		p.addField("note", "%s", text)
	}
}

// addShare adds a share's virtual IPs and mode. Unless the table has a column for it, it also says who serves.
func (s *StatusScreen) addShare(p *page, share *ShareSummary, hasColumn bool) {
	text := share.Share.describeAddresses()
	if share.Share.Interface != "" || share.Share.OnlyElects || share.Share.IsRouted() {
		text += "; mode " + cmp.Or(s.shortenNamesIn(share.Share.modeText(share.Members)), share.Share.Mode)
	}
	if !hasColumn && share.Share.Owner == "" {
		for _, n := range s.ListNodes(share) {
			if n.member.OpenBuckets > 0 {
				text += "; " + n.ShortName + " " + n.ClientPercent
			}
		}
	}
	label := "address"
	if len(s.Shares) > 1 || len(share.Share.VIPs) == 0 {
		label = fmt.Sprint("share ", share.Share.ID)
	}
	p.addField(label, "%s", text)
	if share.Share.Spread != nil {
		s.addDeal(p, share)
	}
	if share.Share.Route != nil {
		s.addBGPPeers(p, share)
	}
	if s.IsVerbose {
		share.addDataPath(p)
	}
}

func (s *StatusScreen) addLastChanges(p *page, now time.Time) {
	all := s.Changes
	if len(all) == 0 {
		var events []Event
		for _, e := range s.RecentEvents {
			events = append(events, Event{Director: s.Node, Event: e})
		}
		all = changes.Summarize(events, s.DescribeCluster())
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
