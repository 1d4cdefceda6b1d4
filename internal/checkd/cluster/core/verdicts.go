package core

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/health"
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

	// unableAfter is a number of inconclusive runs in a row. A single one may be a stall.
	unableAfter = 2
)

// A Result is one run of a probe.
type Result struct {
	Probe         health.TargetCheckID
	Status        health.Status // Unknown if this machine could not run the check
	Start         time.Time
	Requested     bool // through Options.RunNow
	Answered      bool // the server sent something
	Cause, Output string
	ExitStatus    int
}

// A probe is this director's knowledge of one health.TargetCheck.
type probe struct {
	*health.TargetCheck
	sharedID health.TargetCheckID // This is the ID in datagrams; see Identity.
	local    bool                 // See IsLocal.
	uses     []use
	gauges   []*gauge

	verdict record // This version is in effect.
	tracker health.Tracker
	finding health.Status // what this director's results call for; Unknown if they are mixed
	last    health.Status // the latest result
	cause   string
	lastAt  time.Time
	caution caution

	inconclusive int    // runs in a row
	obstacle     string // the cause of the latest one
	passes       int    // This counts consecutive passes.

	absentReaders map[netip.AddrPort]time.Time // Until these times, peers cannot read the load.

	poll     *poll
	dissent  int  // polls lost in a row
	disputed bool // see flagDisputed
	nextPoll time.Time
	missed   bool // Its runs fail on this director alone.
}

// A use is a real server that depends on a probe.
type use struct {
	service *service
	server  *health.Server
}

func (u use) member() health.Member {
	return health.Member{Service: u.service.ID, Server: u.server.Addr}
}

func (p *probe) key() Key { return Key{Kind: kindVerdict, ID: p.sharedID} }

// IsLocal reports whether a probe tests another machine on each director, as one of 127.0.0.1
// does. Each director then has its own verdict and load.
func IsLocal(p *health.TargetCheck) bool { return p.Target.Addr().IsLoopback() }

// unable reports whether this director cannot run p, for lack of a program, a file or
// descriptors. It then abstains from polls.
func (p *probe) unable() bool { return p.inconclusive >= unableAfter }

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
		c.noteAnswer(p.TargetCheck, r.Start)
	} else if passed && c.gateway != nil && r.Probe == c.gateway.ID {
		c.noteAnswer(c.gateway, r.Start)
	}
	if p == nil {
		return
	}
	if r.Status != health.Unknown {
		p.inconclusive = 0
	} else if p.inconclusive, p.obstacle = p.inconclusive+1, r.Cause; p.unable() {
		c.warn(now)
	}
	if !r.Requested && (p.unable() || p.local || r.Status == health.Down && len(p.gauges) > 0) {
		c.announceAbsence(p, now)
	}
	if passed && c.settled {
		c.measure(p, r, now)
	}
	if r.Status != health.Unknown && !p.isAgent() {
		c.observe(p, r, now)
	}
}

// announceAbsence says that this director has no result of p for the others. The next
// director then records the load. One of version 0.2.0 leaves most probes to two owners, and
// acts as an owner on this notice. So it gets none for agents, or for a run that merely failed.
func (c *Core) announceAbsence(p *probe, now time.Time) {
	needsReader, needsOwner := len(p.gauges) > 0 && !p.local, !p.isAgent() && (p.unable() || p.local)
	for _, to := range c.voters {
		if to != c.self && (to.ChecksAll && needsReader || !to.ChecksAll && needsOwner) {
			c.post(to, Ballot{Probe: p.sharedID, Unable: true}.AppendQuestion(c.item[:0]), now)
		}
	}
}

// observe turns a pass or a failure into this director's finding.
func (c *Core) observe(p *probe, r *Result, now time.Time) {
	passed := r.Status == health.Up
	if r.Status != p.last {
		p.caution, p.passes = caution{}, 0
		p.endDissent()
	}
	if p.last, p.lastAt = r.Status, now; !passed || !p.missed {
		p.cause = r.Cause
	}
	if passed {
		p.passes++
		c.setMissed(p, p.missed && p.passes < p.Check.Rise)
	} else if p.missed {
		c.warn(now)
	}
	if !passed {
		c.noteFailure(p, r.Start, now)
	}
	if p.finding = p.tracker.Observe(p.Check, passed, now); p.finding != r.Status {
		p.finding = health.Unknown
	}
	c.propose(p, now)
}

// decide makes this director's finding the verdict, with the given votes.
func (c *Core) decide(p *probe, yes, no int, now time.Time) {
	old, up := p.tracker.Verdict(), p.finding == health.Up
	first := old.Status == health.Unknown
	inUse := old.Status == health.Up || first && slices.ContainsFunc(p.uses, func(u use) bool { return c.state.Adopted[u.member()] > 0 })
	flags := packFlags(up, first, inUse, yes == 1 && inUse && !up, yes == no)
	cause := strings.ToValidUTF8(p.cause[:min(len(p.cause), maxCause)], "")

	r := record{Key: p.key(), standing: firm, value: string([]byte{flags}) + cause, since: now}
	if old.Status == p.finding { // a lone verdict is confirmed
		r.since = old.Since
	}
	if !up && c.isolated() {
		r.standing = isolated
	}
	c.counters.Decisions++
	if p.local {
		r.serial = c.counters.Decisions
		c.adoptVerdict(p, r)
	} else {
		c.publish(r, now)
	}
}

// doubt lets any peer's verdict on p replace this director's.
func (c *Core) doubt(p *probe) {
	if r := c.store.records[p.key()]; r != nil && r.standing != doubted {
		c.store.put(record{r.Key, doubted, r.serial, r.value, r.since})
	}
}

func (c *Core) applyVerdict(r *record) bool {
	p := c.findProbe(r.ID)
	if p == nil || p.key() != r.Key || r.value == "" {
		return false
	}
	if !p.local { // otherwise the record is one of version 0.2.0, and only keeps the sums equal
		c.adoptVerdict(p, *r)
	}
	return true
}

func (c *Core) adoptVerdict(p *probe, r record) {
	p.verdict = r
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
		c.addEvent(Event{p.TargetCheck, v.Status, printable.Line(r.value[1:], '?'), r.since, p.status() == health.Unknown})
		p.endDissent()
		p.finding, p.missed, c.rejudge = health.Unknown, false, true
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
}
