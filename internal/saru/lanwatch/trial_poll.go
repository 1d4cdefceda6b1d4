package lanwatch

import (
	"maps"
	"time"

	"saru/membership"
)

const (
	sendEvery = 250 * time.Millisecond
	// provenAfter is how long all must agree before the LAN counts as flooding.
	provenAfter = 3 * time.Second
	// vetoFor is how long a director votes no after clients failed under flooding. The
	// time doubles with each failure: every further trial costs clients some seconds.
	vetoFor, vetoAtMost = 10 * time.Minute, 24 * time.Hour
	// maxBallots has room for directors that are about to join.
	maxBallots = 2 * membership.MaxNodes
)

// A ballot is the content of one frame.
type ballot struct {
	Share int    `json:"share"`
	From  string `json:"from"`
	Yes   bool   `json:"yes"`

	came time.Duration
}

// A poll counts ballots. It has no sockets and no clock.
type poll struct {
	lasts     time.Duration // how long a ballot counts
	ballots   map[string]ballot
	doubted   time.Duration // when something last spoke against flooding
	veto      time.Duration // the length of the last one
	vetoUntil time.Duration
	floods    bool
}

func (p *poll) add(now time.Duration, b ballot) {
	if _, known := p.ballots[b.From]; known || len(p.ballots) < maxBallots {
		b.came = now
		p.ballots[b.From] = b
	}
}

// count returns this director's vote, and why the LAN does not count as flooding, or "".
// others are the directors that it hears by any path.
func (p *poll) count(now time.Duration, others []string, clientsFail bool) (yes bool, whyNot string) {
	maps.DeleteFunc(p.ballots, func(_ string, b ballot) bool { return now-b.came > p.lasts })
	if clientsFail && p.floods {
		p.veto = min(max(vetoFor, 2*p.veto), vetoAtMost)
		p.vetoUntil = now + p.veto
	}
	if yes, whyNot = p.objection(now, others, clientsFail); whyNot != "" {
		p.doubted = now
	} else if now-p.doubted < provenAfter {
		whyNot = onTrial
	}
	p.floods = whyNot == ""
	return yes, whyNot
}

const onTrial = "flooding is on trial"

func (p *poll) objection(now time.Duration, others []string, clientsFail bool) (yes bool, why string) {
	switch {
	case now < p.vetoUntil:
		return false, "clients' probes failed with flooding"
	case clientsFail:
		return false, "clients' probes fail"
	case len(others) == 0:
		return true, "a director cannot try flooding alone"
	}
	for _, name := range others {
		b, came := p.ballots[name]
		if !came {
			return false, "no flooded frames arrive from " + name
		}
		if !b.Yes {
			why = "flooding does not work for " + name
		}
	}
	return true, why
}
