package prober

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/internal/base/printable"
	"saru/internal/daemon/gossip"
	"saru/internal/saru/fitness/proberules"
)

// A reportSet is all that one director publishes about its probes. It is encoded as three or four
// fields separated by spaces, as in "0tw3fa9c1s/ fL 10.9.0.2 =0b77d2+". Further fields are ignored.
type reportSet struct {
	// reportByPath has a proberules.Report.Text for each probePath, or "" where the director does not
	// probe.
	reportByPath []string
	notes        directorNotes
	// encodedNotes and encodedListeners are the texts of notes, and the second and the fourth field. The
	// former may have further letters, from other versions.
	encodedNotes, encodedListeners string
	// sourceAddrs has the source address of the director's probes, one for each family.
	sourceAddrs []netip.Addr
}

// isEmpty reports whether nothing is known of the director.
func (s reportSet) isEmpty() bool {
	return s.encodedNotes == "" && s.encodedListeners == "" && len(s.sourceAddrs) == 0
}

func (s reportSet) text() string {
	from := printable.Strings(s.sourceAddrs)
	text := strings.Join(s.reportByPath, "/") + " " + s.encodedNotes + " " + strings.Join(from, ",")
	if s.encodedListeners != "" {
		text += " " + s.encodedListeners
	}
	return text
}

// parseReportSet decodes the result of reportSet.text. It skips malformed parts.
func parseReportSet(text string) reportSet {
	fields := append(strings.Split(text, " "), "", "", "")
	s := reportSet{reportByPath: strings.Split(fields[0], "/"), notes: parseNotes(fields[1], fields[3]), encodedNotes: fields[1], encodedListeners: fields[3]}
	for t := range strings.SplitSeq(fields[2], ",") {
		if a, err := netip.ParseAddr(t); err == nil && len(s.sourceAddrs) < 2 {
			s.sourceAddrs = append(s.sourceAddrs, a)
		}
	}
	return s
}

// reportForPath returns the report for the path with that index, or "".
func (s reportSet) reportForPath(path int) string {
	if path >= len(s.reportByPath) {
		return ""
	}
	return s.reportByPath[path]
}

// publishReports returns this director's reportSet, and queues it for gossip.
func (m *Monitor) publishReports() reportSet {
	notes := m.composeNotes()
	set := reportSet{reportByPath: make([]string, len(m.paths)), notes: notes}
	set.encodedNotes, set.encodedListeners = notes.text()
	for i, p := range m.paths {
		if !p.canProbe() {
			continue
		}
		r := p.scheduler.Report(m.now())
		r.HasReducedShare = m.allowance != proberules.FullShare
		if !p.isViaRouter {
			r.BlockedServices = p.clients.blockedServices
			r.LANReach = m.neighbours.currentLANReach()
			set.sourceAddrs = append(set.sourceAddrs, p.sourceAddr)
		} else {
			r.FailedByDirector = nil
			p.completeRouterReport(&r)
		}
		set.reportByPath[i] = r.Text()
	}
	// Drop the previous reportSet if it is still queued.
	select {
	case <-m.gossipQueue:
	default:
	}
	m.gossipQueue <- set.text()
	return set
}

// gossipReports publishes the reportSets until ctx ends. An announcement may take a second, so
// it has its own goroutine. Gossip repairs a lost update only after half a minute. So each
// reportSet is repeated, with a counter that makes it differ.
func (m *Monitor) gossipReports(ctx context.Context) {
	const repeats = 4
	for last, n := "", 0; ; {
		select {
		case <-ctx.Done():
			return
		case text := <-m.gossipQueue:
			if text != last {
				last, n = text, 0
			}
			n = min(n+1, repeats)
			m.cfg.Gossip.SetProbeResults(text + " " + strconv.Itoa(n))
		}
	}
}

// gossipedReports returns the text of a member's reportSet, without the counter that gossipReports
// adds.
func gossipedReports(p gossip.Peer) string {
	end := strings.LastIndexByte(p.ProbeResults, ' ')
	return p.ProbeResults[:max(end, 0)]
}

// exchangeReports publishes this director's reportSet, and returns those of all directors.
func (m *Monitor) exchangeReports(ctx context.Context) map[string]reportSet {
	own := m.publishReports()
	if n := m.reportTransport.exchange(m.now(), m.bucketHistoryByDirector, m.cfg.Gossip.Members(), own.text()); n > 0 {
		m.cfg.Engine.CountDroppedMessages(ctx, errBadReportFrame, n)
	}
	all := map[string]reportSet{}
	for name := range m.bucketHistoryByDirector {
		all[name] = parseReportSet(m.reportTransport.reportsFrom(name))
	}
	all[m.settings.NodeName] = own
	return all
}

// recordSourceAddrs remembers the source addresses of all directors' probes for two minutes.
// It must outlast a director that leaves, because its probes' entries stay in IPVS for another
// minute.
func (m *Monitor) recordSourceAddrs(reportSets map[string]reportSet) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, set := range reportSets {
		for _, a := range set.sourceAddrs {
			if _, known := m.lastSeenBySourceAddr[a]; known || len(m.lastSeenBySourceAddr) < maxSourceAddrs {
				m.lastSeenBySourceAddr[a] = m.now()
			}
		}
	}
	maps.DeleteFunc(m.lastSeenBySourceAddr, func(_ netip.Addr, at time.Duration) bool { return m.now()-at > 2*time.Minute })
}

// ProbeSourceAddrs returns the addresses that directors probe from. It may be called on nil.
func (m *Monitor) ProbeSourceAddrs() []netip.Addr {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.SortedFunc(maps.Keys(m.lastSeenBySourceAddr), netip.Addr.Compare)
}

func (m *Monitor) recordLostBindAddrs(reportSets map[string]reportSet) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.directorsWithoutBindAddr = nil
	for name, set := range reportSets {
		if set.notes.lacksBindAddr {
			m.directorsWithoutBindAddr = append(m.directorsWithoutBindAddr, name)
		}
	}
}

// LacksBindAddr reports whether a director says that it has lost the address of cluster.bind. It may
// be called on nil.
func (m *Monitor) LacksBindAddr(name string) bool {
	if m == nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Contains(m.directorsWithoutBindAddr, name)
}
