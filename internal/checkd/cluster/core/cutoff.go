package core

import (
	"time"

	"saru/health"
)

// A caution keeps a director that has lost its network from failing all servers. It
// belongs to one row of failures.
//
//	no peer is heard ──▶ held ── a peer, the gateway or a server answers ──▶ held
//	                                       cleared ◀── a later run fails too ──┘
//
// The last step matters when the network returns: most results are then out of date.
type caution struct {
	since    time.Time // when no peer was heard; zero if there always was one
	answered time.Time
	cleared  bool
}

func (c *caution) held() bool { return !c.since.IsZero() && !c.cleared }

func (p *probe) held() bool { return p.poll != nil && p.caution.held() }

// heldLong reports whether a working network would have cleared the caution by now.
func (p *probe) heldLong(now time.Time) bool {
	return p.held() && now.Sub(p.caution.since) > p.answerTime()+p.Check.Interval
}

// SetGateway sets a probe whose passing shows that this director's network works, or nil.
func (c *Core) SetGateway(p *health.TargetCheck) { c.gateway, c.news.Duties, c.urgent = p, true, true }

// mayBeCutOff advances the caution of a probe that fails. A director that is configured
// with neither peers nor a gateway has nobody to ask.
func (c *Core) mayBeCutOff(p *probe, now time.Time) bool {
	switch x := &p.caution; {
	case x.since.IsZero() && len(c.peers) == 0 && (len(c.contacts) > 0 || c.gateway != nil):
		x.since = now
	case x.held() && x.answered.IsZero() && (len(c.peers) > 0 || c.answered.After(x.since)):
		if x.answered = now; p.poll != nil {
			c.RunNow(p.TargetCheck)
		}
	}
	return p.caution.held()
}

// holdBack keeps a verdict against this director's own finding. If that lasts, the operator
// gets a warning each minute.
func (c *Core) holdBack(p *probe, now time.Time) {
	if c.isolated() {
		c.doubt(p)
	}
	if p.heldLong(now) {
		c.warn(now)
	}
}

func (c *Core) noteFailure(p *probe, started, now time.Time) {
	if x := &p.caution; c.mayBeCutOff(p, now) && !x.answered.IsZero() && !started.Before(x.answered) {
		x.cleared = true
	}
}

// noteAnswer records that another machine answered a check, even if with a refusal.
func (c *Core) noteAnswer(p *health.TargetCheck, started time.Time) {
	if !IsLocal(p) && started.After(c.answered) {
		c.answered = started
	}
}
