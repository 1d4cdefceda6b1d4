package core

import (
	"slices"
	"time"

	"saru/health"
)

const (
	// reloadTime is how long a reload waits for directors that have another file.
	reloadTime = 5 * time.Second

	// rereadEvery is how often a director reads its file while a peer has another configuration.
	rereadEvery = 10 * time.Second
)

// A reload waits for the peers to read the same file.
type reload struct {
	next     Identity
	deadline time.Time
	begun    bool // a peer has switched
}

// Prepare announces that this director is ready to switch to another configuration.
func (c *Core) Prepare(next Identity, now time.Time) {
	c.self.Next, c.reload = c.nextDigest(next), reload{next: next, deadline: now.Add(reloadTime)}
	c.regroup()
	c.announce(now)
}

// Agreed reports whether it is time to switch to the prepared configuration.
func (c *Core) Agreed(now time.Time) bool {
	next := c.self.Next
	lags := func(p *peer) bool { return p.Config != next && p.Next != next }
	return c.reload.begun || !now.Before(c.reload.deadline) || !slices.ContainsFunc(c.peers, lags)
}

// expireReload withdraws a configuration that the daemon failed to switch to. This director
// would otherwise count on a group whose verdicts it does not receive.
func (c *Core) expireReload(now time.Time) {
	if c.self.Next != 0 && now.Sub(c.reload.deadline) > reloadTime {
		c.self.Next, c.rereadAt = 0, now.Add(rereadEvery)
		c.regroup()
	}
}

// Proposed reports whether a peer uses or prepares a configuration that this director
// does not use.
func (c *Core) Proposed(id Identity) bool {
	digest := c.nextDigest(id)
	return digest != c.self.Config && slices.ContainsFunc(c.peers, func(p *peer) bool { return p.Next == digest || p.Config == digest })
}

func (c *Core) followReload(old, h *Heartbeat) {
	if h.Next != 0 && h.Next != old.Next && h.Next != c.self.Config && h.Next != c.self.Next {
		c.news.Reread = true
	}
	if (h.Config == c.self.Next || h.Next == 0 && old.Next == c.self.Next) && old.Config == c.self.Config {
		c.reload.begun = true
	}
}

// catchUp has the daemon read its file while a peer has another configuration. This director
// may have been out of reach at a reload, or have got the file later.
func (c *Core) catchUp(now time.Time) {
	differs := func(p *peer) bool { return !c.inGroup(p) }
	if c.settled && c.self.Next == 0 && !now.Before(c.rereadAt) && slices.ContainsFunc(c.peers, differs) {
		c.news.Reread, c.rereadAt = true, now.Add(rereadEvery)
	}
}

// Configure switches to a configuration with the given Identity. Probes that stay keep their
// verdicts. adopted is health.State.Adopted.
func (c *Core) Configure(config *health.Config, id Identity, adopted map[health.Member]uint32, now time.Time) {
	words := c.Words()
	if next := c.nextDigest(id); next != c.self.Config || next == c.self.Next { // New servers from DNS do not end a reload that waits.
		c.self.Config, c.self.Next = c.digestOf(id), 0
	}
	c.identity = id
	c.state = health.State{
		Drains: c.state.Drains, Forced: c.state.Forced, Adopted: adopted, Readmitted: c.state.Readmitted,
		Verdicts: make(map[health.TargetCheckID]health.Verdict, len(config.Probes)),
		Loads:    map[health.Member]health.Load{},
		Quorate:  map[health.ServiceID]bool{},
	}
	c.lone = health.LoneVerdicts{}
	c.indexProbes(config.Probes)
	c.indexServices(config.Services)
	for _, r := range c.store.records {
		if r.Kind < kindOrder && !c.apply(r) {
			c.store.remove(r)
		}
	}
	for _, p := range c.probes {
		if p.local && p.verdict.value != "" {
			c.adoptVerdict(p, p.verdict)
		}
	}
	c.resumeLoads(words, now)
	c.regroup()
	c.judgeBlindness()
	c.announce(now)
	c.refresh(now)
	c.news.Table = true
}

func (c *Core) indexProbes(probes []*health.TargetCheck) {
	old := c.byID
	c.probes, c.byID = make([]*probe, len(probes)), make(map[health.TargetCheckID]*probe, len(probes))
	for i, configured := range probes {
		p := old[configured.ID]
		if p == nil {
			p = &probe{sharedID: c.sharedID(configured.ID), local: IsLocal(configured)}
		}
		p.TargetCheck = configured
		c.probes[i], c.byID[p.ID] = p, p
	}
	c.bySharedID = make(map[health.TargetCheckID]*probe, len(c.identity.sharedIDs))
	for id, shared := range c.identity.sharedIDs {
		c.bySharedID[shared] = c.byID[id]
	}
	c.renameProbes()
	for _, p := range c.probes {
		p.uses, p.gauges = nil, nil
	}
	c.polls = slices.DeleteFunc(c.polls, func(v *poll) bool { return c.byID[v.probe.ID] == nil })
}

func (c *Core) indexServices(services []health.Service) {
	oldGauges := c.gauges
	c.gauges, c.quorums = map[Key]*gauge{}, map[Key]*service{}
	c.slowServices = map[string][]*service{}
	c.services, c.outdated, c.table = nil, nil, make(health.Table, len(services))
	for i := range services {
		s := &service{Service: &services[i], entry: &c.table[i]}
		s.entry.Virtual = s.Virtual
		c.services = append(c.services, s)
		c.touch(s)
		if s.SlowStart > 0 {
			value := releaseValue(s.ID)
			c.slowServices[value], s.releasesChanged = append(c.slowServices[value], s), c.store.count[kindNote] > 0
		}
		if s.Hysteresis > 0 {
			s.quorum = keyOf(kindQuorum, s.ID.String())
			c.quorums[s.quorum] = s
			c.state.Quorate[s.ID] = c.wasServing(s) // until there is a record
		}
		for j := range s.Servers {
			server := &s.Servers[j]
			for _, configured := range server.Probes {
				p := c.byID[configured.ID]
				s.local = s.local || p.local
				if p.uses = append(p.uses, use{s, server}); p.Check.ReportsLoad() {
					c.addGauge(p, server.Weight, oldGauges)
				}
			}
		}
	}
}
