package lanwatch

import (
	"maps"
	"time"

	"saru/membership"
)

const (
	ballotInterval = 250 * time.Millisecond
	// agreementDuration is how long all directors must vote yes before the LAN counts as
	// flooding.
	agreementDuration = 3 * time.Second
	// minVeto is how long a director votes no after probes failed under flooding. The time
	// doubles with each failure, up to maxVeto, because each trial costs clients some seconds.
	minVeto, maxVeto = 10 * time.Minute, 24 * time.Hour
	// maxBallots has room for directors that are about to join.
	maxBallots = 2 * membership.MaxNodes
)

// A ballot is the content of one frame.
type ballot struct {
	Share int    `json:"share"`
	From  string `json:"from"`
	Yes   bool   `json:"yes"`

	receivedAt time.Duration
}

// A ballotCounter counts ballots. It has no sockets and no clock.
type ballotCounter struct {
	// ballotLifetime is how long a ballot counts.
	ballotLifetime time.Duration
	ballots        map[string]ballot
	// lastObjectionAt is when something last spoke against flooding.
	lastObjectionAt time.Duration
	// lastVeto is the length of the last veto.
	lastVeto  time.Duration
	vetoUntil time.Duration
	floods    bool
}

func (c *ballotCounter) add(now time.Duration, b ballot) {
	if _, known := c.ballots[b.From]; known || len(c.ballots) < maxBallots {
		b.receivedAt = now
		c.ballots[b.From] = b
	}
}

// tally returns this director's vote. It also returns why the LAN does not count as flooding,
// or "". others names the directors that are heard by any path.
func (c *ballotCounter) tally(now time.Duration, others []string, clientsFail bool) (yes bool, whyNot string) {
	maps.DeleteFunc(c.ballots, func(_ string, b ballot) bool { return now-b.receivedAt > c.ballotLifetime })
	if clientsFail && c.floods {
		c.lastVeto = min(max(minVeto, 2*c.lastVeto), maxVeto)
		c.vetoUntil = now + c.lastVeto
	}
	if yes, whyNot = c.findObjection(now, others, clientsFail); whyNot != "" {
		c.lastObjectionAt = now
	} else if now-c.lastObjectionAt < agreementDuration {
		whyNot = reasonOnTrial
	}
	c.floods = whyNot == ""
	return yes, whyNot
}

const reasonOnTrial = "flooding is on trial"

func (c *ballotCounter) findObjection(now time.Duration, others []string, clientsFail bool) (yes bool, why string) {
	switch {
	case now < c.vetoUntil:
		return false, "clients' probes failed with flooding"
	case clientsFail:
		return false, "clients' probes fail"
	case len(others) == 0:
		return true, "a director cannot try flooding alone"
	}
	for _, name := range others {
		b, came := c.ballots[name]
		if !came {
			return false, "no flooded frames arrive from " + name
		}
		if !b.Yes {
			why = "flooding does not work for " + name
		}
	}
	return true, why
}
