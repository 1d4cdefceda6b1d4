package core

import (
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

// maxQueuedCountRequests bounds the peers' requests for connection counts that the daemon has
// not answered yet.
const maxCountRequests = 1024

// A ConnCount reports how much some real servers are in use on one director.
type ConnCount struct {
	Connections uint32
	// Serving is true if one of the servers has a weight above 0 in the kernel.
	Serving bool
}

// A PeerConnCount is a peer's ConnCount, or the reason why there is none.
type PeerConnCount struct {
	Node string
	ConnCount
	// Unknown is the reason why the peer has not reported, or "" if it has.
	Unknown string
}

// A Survey asks all peers for their ConnCount of some real servers.
type Survey struct {
	selectors []health.Selector
	// firstRound is the request number for the first selector, which the answers repeat. Each
	// further selector has the next number.
	firstRound uint32
	answers    map[surveyAnswerKey]ConnCount
}

type surveyAnswerKey struct {
	from     netip.AddrPort
	selector int
}

// OpenSurvey asks all peers how many connections the selected servers have there. The requests
// are repeated until they are answered or CloseSurvey is called.
func (c *Core) OpenSurvey(selectors []health.Selector, now time.Time) *Survey {
	s := &Survey{selectors, c.lastRound + 1, map[surveyAnswerKey]ConnCount{}}
	c.lastRound += uint32(len(selectors))
	c.surveys = append(c.surveys, s)
	c.requestCounts(s, now)
	return s
}

// CloseSurvey stops repeating the survey's requests and collecting its answers.
func (c *Core) CloseSurvey(s *Survey) {
	c.surveys = slices.DeleteFunc(c.surveys, func(open *Survey) bool { return open == s })
}

// SurveyResult returns a PeerConnCount for each other director, and whether more answers may
// come.
func (c *Core) SurveyResult(s *Survey) (counts []PeerConnCount, waiting bool) {
	const silent = "its checkd does not answer"
	for _, p := range c.peers {
		sum := PeerConnCount{Node: p.Name}
		for i := range s.selectors {
			switch n, answered := s.answers[surveyAnswerKey{p.addr, i}]; {
			case !p.ChecksAll:
				sum.Unknown = "its checkd is version 0.2.0"
			case !answered:
				sum.Unknown, waiting = silent, true
			default:
				sum.Connections, sum.Serving = sum.Connections+n.Connections, sum.Serving || n.Serving
			}
		}
		counts = append(counts, sum)
	}
	for _, addr := range c.silentContacts() {
		counts = append(counts, PeerConnCount{Node: addr.Addr().String(), Unknown: silent})
	}
	return counts, waiting
}

func (c *Core) requestCounts(s *Survey, now time.Time) {
	for _, p := range c.peers {
		for i, selector := range s.selectors {
			if _, answered := s.answers[surveyAnswerKey{p.addr, i}]; !answered && p.ChecksAll {
				c.queueItem(p, CountRequestItem{Round: s.firstRound + uint32(i), Selector: formatSelector(selector)}.Append(c.itemBuffer[:0]), now)
			}
		}
	}
}

func (c *Core) handleCount(from *peer, n CountItem) {
	for _, s := range c.surveys {
		if i := n.Round - s.firstRound; i < uint32(len(s.selectors)) {
			s.answers[surveyAnswerKey{from.addr, int(i)}] = ConnCount{n.Connections, n.Serving}
		}
	}
}

// A CountRequest is a peer's request for a ConnCount. Only the daemon can answer it, because
// that takes a look at the kernel.
type CountRequest struct {
	Selector health.Selector
	from     netip.AddrPort
	round    uint32
}

func (c *Core) queueCountRequest(from *peer, w CountRequestItem) {
	selector, valid := parseSelector(w.Selector)
	switch r := (CountRequest{selector, from.addr, w.Round}); {
	case !valid:
		c.CountDrop("malformed")
	case slices.Contains(c.countRequests, r):
	case len(c.countRequests) == maxCountRequests:
		c.CountDrop("requests_full")
	default:
		c.countRequests, c.changes.CountRequests, c.needsTick = append(c.countRequests, r), true, true
	}
}

// TakeCountRequests returns the requests that have arrived since the last call.
func (c *Core) TakeCountRequests() (requests []CountRequest) {
	requests, c.countRequests = c.countRequests, nil
	return requests
}

// AnswerCount sends the connection count n to the peer that made the request r.
func (c *Core) AnswerCount(r CountRequest, n ConnCount, now time.Time) {
	if p := c.findPeer(r.from); p != nil {
		c.queueItem(p, CountItem{Round: r.round, Connections: n.Connections, Serving: n.Serving}.Append(c.itemBuffer[:0]), now)
	}
}
