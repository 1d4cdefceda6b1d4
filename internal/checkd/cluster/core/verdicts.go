package core

import (
	"slices"
	"strings"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/wire"
	"saru/internal/printable"
)

// A verdict's value is a byte of these flags, then the cause.
const (
	flagUp    = 1 << iota
	flagFirst // the probe had no verdict before
	flagInUse // its server had traffic before
	flagLone
	flagDisputed // it won a tie

	maxCause = 120 // bytes
)

// A Result is one run of a probe.
type Result struct {
	Probe         health.ProbeID
	Status        health.Status // Unknown if this machine could not run the check
	Start         time.Time
	Requested     bool // through Options.RunNow
	Answered      bool // the server sent something
	Cause, Output string
	ExitStatus    int
}

// A probe is this director's knowledge of one health.Probe.
type probe struct {
	*health.Probe
	uses   []use
	gauges []*gauge
	role   role

	tracker health.Tracker
	finding health.Status // what this director's results call for; Unknown if they are mixed
	last    health.Status // the latest result
	cause   string
	lastAt  time.Time
	caution caution

	inconclusive int    // runs in a row
	obstacle     string // the cause of the latest one
	standInUntil time.Time

	poll      *poll
	dissent   int  // polls lost in a row
	disputed  bool // see flagDisputed
	nextPoll  time.Time
	questions []question
}

// A use is a real server that depends on a probe.
type use struct {
	service *service
	server  *health.Server
}

func (u use) member() health.Member {
	return health.Member{Service: u.service.ID, Server: u.server.Addr}
}

func (p *probe) key() wire.Key { return wire.Key{Kind: kindVerdict, ID: p.ID} }

func (p *probe) status() health.Status { return p.tracker.Verdict().Status }

func (c *Core) isLone(p *probe) bool { return c.lone[p.ID] > 0 }

func (p *probe) isAgent() bool {
	_, is := p.Check.Protocol.(*health.Agent)
	return is
}

// Report handles a result.
func (c *Core) Report(r *Result, now time.Time) {
	p, passed := c.byID[r.Probe], r.Status == health.Up
	if r.Answered && p != nil {
		c.noteAnswer(p.Probe, r.Start)
	} else if passed && c.gateway != nil && r.Probe == c.gateway.ID {
		c.noteAnswer(c.gateway, r.Start)
	}
	if p == nil {
		return
	}
	if r.Status == health.Unknown {
		c.noteInconclusive(p, r, now)
		return
	}
	p.inconclusive = 0
	if passed && p.role == firstOwner && c.settled {
		c.measure(p, r, now)
	}
	if p.isAgent() {
		return
	}
	if r.Status != p.last {
		p.caution = caution{}
		c.endDissent(p)
	}
	p.last, p.lastAt, p.cause = r.Status, now, r.Cause
	c.answerWaiting(p, r.Requested, now)
	if p.role == idle && !p.standsIn(now) {
		return
	}
	if !passed {
		c.noteFailure(p, r.Start, now)
	}
	if p.finding = p.tracker.Observe(p.Check, passed, now); p.finding != r.Status {
		p.finding = health.Unknown
	}
	c.forewarn(p, now)
	c.propose(p, now)
}

// decide makes this director's finding the verdict, with the given votes.
func (c *Core) decide(p *probe, yes, no int, now time.Time) {
	old, up := p.tracker.Verdict(), p.finding == health.Up
	first := old.Status == health.Unknown
	inUse := old.Status == health.Up || first && slices.ContainsFunc(p.uses, func(u use) bool { return c.state.Adopted[u.member()] > 0 })
	flags := wire.Flags(up, first, inUse, yes == 1 && inUse && !up, yes == no)
	cause := strings.ToValidUTF8(p.cause[:min(len(p.cause), maxCause)], "")

	r := record{Key: p.key(), standing: firm, value: string([]byte{flags}) + cause, since: now}
	if old.Status == p.finding { // a lone verdict is confirmed
		r.since = old.Since
	}
	if !up && c.isolated() {
		r.standing = isolated
	}
	c.counters.Decisions++
	c.publish(r, now)
}

// doubt lets any peer's verdict on p replace this director's.
func (c *Core) doubt(p *probe) {
	if r := c.store.records[p.key()]; r != nil && r.standing != doubted {
		c.store.put(record{r.Key, doubted, r.serial, r.value, r.since})
	}
}

func (c *Core) applyVerdict(r *record) bool {
	p := c.byID[r.ID]
	if p == nil || r.value == "" {
		return false
	}
	flags := r.value[0]
	v := health.Verdict{Status: health.Down, Since: r.since, First: flags&flagFirst != 0}
	p.disputed = flags&flagDisputed != 0
	delete(c.lone, p.ID)
	if flags&flagUp != 0 {
		v.Status = health.Up
	} else if flags&flagLone != 0 {
		c.lone[p.ID] = r.serial
	}
	if v.Status != p.status() {
		c.addEvent(Event{p.Probe, v.Status, printable.Line(r.value[1:], '?'), r.since, p.status() == health.Unknown})
		c.endDissent(p)
		p.finding, c.replan = health.Unknown, true
	}
	p.tracker.Adopt(p.Check, v)

	// The directors' kernels had different tables, so the decider says who starts slowly.
	if v.First = false; v.Status == health.Up && flags&flagInUse != 0 {
		v.Since = time.Time{}
	}
	c.state.Verdicts[p.ID] = v
	for _, u := range p.uses {
		c.touch(u.service)
	}
	return true
}
