package core

import (
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

// maxCountRequests bounds the peers' requests that wait for the daemon.
const maxCountRequests = 1024

// A Count says how much some real servers are in use on one director.
type Count struct {
	Connections uint32
	Serving     bool // One of the servers has a weight above 0 in the kernel.
}

// A PeerCount is a peer's Count, or the reason why there is none.
type PeerCount struct {
	Node string
	Count
	Unknown string
}

// A Survey asks all peers for their Count of some real servers.
type Survey struct {
	selectors  []health.Selector
	firstRound uint32 // Each selector has a round of its own.
	answers    map[surveyAnswer]Count
}

type surveyAnswer struct {
	from     netip.AddrPort
	selector int
}

// OpenSurvey begins a survey. Its requests are repeated until CloseSurvey.
func (c *Core) OpenSurvey(selectors []health.Selector, now time.Time) *Survey {
	s := &Survey{selectors, c.round + 1, map[surveyAnswer]Count{}}
	c.round += uint32(len(selectors))
	c.surveys = append(c.surveys, s)
	c.requestCounts(s, now)
	return s
}

// CloseSurvey ends a survey.
func (c *Core) CloseSurvey(s *Survey) {
	c.surveys = slices.DeleteFunc(c.surveys, func(open *Survey) bool { return open == s })
}

// SurveyResult returns a PeerCount for each other director, and whether more answers may come.
func (c *Core) SurveyResult(s *Survey) (counts []PeerCount, waiting bool) {
	const silent = "its checkd does not answer"
	for _, p := range c.peers {
		sum := PeerCount{Node: p.Name}
		for i := range s.selectors {
			switch n, answered := s.answers[surveyAnswer{p.addr, i}]; {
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
	for _, addr := range c.missing() {
		counts = append(counts, PeerCount{Node: addr.Addr().String(), Unknown: silent})
	}
	return counts, waiting
}

func (c *Core) requestCounts(s *Survey, now time.Time) {
	for _, p := range c.peers {
		for i, selector := range s.selectors {
			if _, answered := s.answers[surveyAnswer{p.addr, i}]; !answered && p.ChecksAll {
				c.post(p, CountRequestItem{Round: s.firstRound + uint32(i), Selector: formatSelector(selector)}.Append(c.item[:0]), now)
			}
		}
	}
}

func (c *Core) noteCount(from *peer, n CountItem) {
	for _, s := range c.surveys {
		if i := n.Round - s.firstRound; i < uint32(len(s.selectors)) {
			s.answers[surveyAnswer{from.addr, int(i)}] = Count{n.Connections, n.Serving}
		}
	}
}

// A CountRequest is a peer's request, which only the daemon can answer.
type CountRequest struct {
	Selector health.Selector
	from     netip.AddrPort
	round    uint32
}

func (c *Core) queueCountRequest(from *peer, w CountRequestItem) {
	selector, valid := parseSelector(w.Selector)
	switch r := (CountRequest{selector, from.addr, w.Round}); {
	case !valid:
		c.Drop("malformed")
	case slices.Contains(c.countRequests, r):
	case len(c.countRequests) == maxCountRequests:
		c.Drop("requests_full")
	default:
		c.countRequests, c.news.Counts, c.urgent = append(c.countRequests, r), true, true
	}
}

// CountRequests returns the requests since the last call.
func (c *Core) CountRequests() (requests []CountRequest) {
	requests, c.countRequests = c.countRequests, nil
	return requests
}

// AnswerCount answers a request.
func (c *Core) AnswerCount(r CountRequest, n Count, now time.Time) {
	if p := c.peer(r.from); p != nil {
		c.post(p, CountItem{Round: r.round, Connections: n.Connections, Serving: n.Serving}.Append(c.item[:0]), now)
	}
}
