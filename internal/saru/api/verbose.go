package api

import (
	"fmt"
	"strings"
	"time"

	"saru/internal/base/printable"
)

// addProtocolDetails adds what 'saru status --verbose' shows beyond the plain status.
func (st *Status) addProtocolDetails(p *page, now time.Time) {
	for i, s := range st.allShares() {
		p.addLine("")
		p.addLine(fmt.Sprint("SHARE ", s.Share.ID))
		if s.State == StateWaiting || s.State == StateUnknown {
			p.addField("state", "%s%s", s.State, ReasonSuffix(s.StateReason))
			continue
		}
		s.addMembers(p)
		p.addField("master", "%s, epoch %d.%d", orDash(s.Master), s.Epoch>>32, s.Epoch&0xffffffff)
		if i == 0 {
			p.addField("quorum", "%s", st.Quorum.text())
		}
		if len(s.Share.VIPs) > 0 && !s.Share.IsRouted() {
			s.addFilter(p)
		}
		if i == 0 {
			for _, path := range st.HeartbeatPaths {
				p.addField("path", "%s: sent %d, received %d, refused %d, unsent %d", path.Name, path.MessagesSent, path.MessagesReceived, path.MessagesRefused, path.SendFailures)
			}
		}
	}
	if len(st.RecentEvents) > 0 {
		p.addLine("")
		p.addLine("LAST EVENTS ('saru events --verbose' has more)")
	}
	for _, e := range st.RecentEvents {
		p.addParagraph(formatTime(e.Time, now)+e.Time.Format(".000  "), e.Text)
	}
}

// addMembers adds the members as the protocol sees them, beginning with this one.
func (s *ShareSummary) addMembers(p *page) {
	var rows []tableRow
	for i, m := range s.Members {
		heard := formatAge(time.Duration(m.SinceLastHeardMS*float64(time.Millisecond))) + " ago"
		if i == 0 {
			heard = "here"
		} else if m.State == "unheard" {
			heard = "never"
		}
		row := tableRow{cells: []string{m.Name, m.State, fmt.Sprint(m.Weight), fmt.Sprint(m.OpenBuckets), heard, m.ProbeStatus.text()}}
		if !strings.HasSuffix(m.Name, "@"+m.Addr) && m.Addr != "" {
			row.notes = append(row.notes, "at "+m.Addr)
		}
		if m.StateReason != "" {
			row.notes = append(row.notes, m.StateReason)
		}
		rows = append(rows, row)
	}
	p.addTable([]string{"MEMBER", "STATE", "WEIGHT", "BUCKETS", "HEARD", "PROBES"}, rows)
}

func (s *ShareSummary) addFilter(p *page) {
	share, f := &s.Share, &s.Filter
	p.addField("buckets", "%d of %d here, by %s; target %s", share.OpenBuckets, share.TotalBuckets, share.HashedField, share.TrafficTarget)
	for _, v := range share.Services {
		p.addField("divided", "%s by %s: %s", v.Service, v.HashedField, v.DivisionReason)
	}
	p.addField("lease", "%g ms, %g ms left", share.LeaseMS, share.LeaseLeftMS)
	p.addField("filter", "accepted %d, dropped %d, silenced %s; replaced %s",
		f.AcceptedPackets, f.DroppedPackets, printable.Count(f.PacketsDroppedWithoutReset, "packet", "packets"),
		printable.Count(f.TimesReplaced, "time", "times"))
}

// addDataPath adds what handles the share's packets on this director.
func (s *ShareSummary) addDataPath(p *page) {
	if s.Share.Route != nil {
		p.addField("route", "%s", s.Share.Route.text())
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

// addDaemons adds the cluster's name, and a line for each daemon that this node has.
func (st *Status) addDaemons(p *page) {
	p.addField("cluster", "%s, seen by %s", st.Cluster, st.shortenNamesIn(st.Node))
	switch {
	case st.State == StateWaiting:
		p.addField("saru", "waiting to start, version %s", st.Version)
	case st.Role == "witness":
		p.addField("saru", "running as a witness, which only votes; version %s", st.Version)
	default:
		p.addField("saru", "running, version %s", st.Version)
		p.addField("syncd", "%s", st.describeSyncd())
		p.addField("checkd", "%s", st.describeCheckd())
	}
}
