package core

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"saru/health"
	"saru/internal/checkd/cluster/wire"
)

// reloadTime is how long a reload waits for directors that have another file.
const reloadTime = 5 * time.Second

// A reload waits for the peers to read the same file.
type reload struct {
	deadline time.Time
	begun    bool // a peer has switched
}

// Digest identifies all of a configuration that the table depends on. Names and the order
// of the services do not count. It is never 0.
//
// The fields are listed one by one, since directors of different versions must agree.
func Digest(config *health.Config) (digest uint64) {
	if config.Template != nil {
		config = config.Template
	}
	var b []byte
	for i := range config.Services {
		s := &config.Services[i]
		b = fmt.Appendln(b[:0], s.ID, s.Scheduler, uint8(s.Flags), s.OnePacket, int64(s.Persistent), s.Netmask.AsSlice(), s.Engine,
			s.FailOpen, s.Quorum, s.Hysteresis, int64(s.SlowStart), s.ByLoad, len(s.Servers))
		for _, server := range s.Servers {
			b = append(appendReal(b, &server.Real), wire.Flags(server.Quiesce), byte(len(server.Probes)))
			for _, p := range server.Probes {
				b = append(b, p.ID[:]...)
			}
		}
		if s.Fallback != nil {
			b = appendReal(b, s.Fallback)
		}
		digest += xxhash.Sum64(b)
	}
	return digest | 1
}

func appendReal(b []byte, r *health.Real) []byte {
	b = append(append(r.Addr.AppendTo(b), r.Tunnel.Type...), r.Tunnel.Checksum...)
	for _, n := range [...]uint32{uint32(r.Forward), uint32(r.Tunnel.Port), r.Weight, r.Upper, r.Lower} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return b
}

// Prepare announces that this director is ready to switch to another configuration.
func (c *Core) Prepare(digest uint64, now time.Time) {
	c.self.Next, c.reload = digest, reload{deadline: now.Add(reloadTime)}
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
// would otherwise leave probes to a group whose verdicts it does not receive.
func (c *Core) expireReload(now time.Time) {
	if c.self.Next != 0 && now.Sub(c.reload.deadline) > reloadTime {
		c.self.Next = 0
		c.regroup()
	}
}

// Proposed reports whether a peer uses or prepares a configuration that this director
// does not use.
func (c *Core) Proposed(digest uint64) bool {
	return digest != c.self.Config && slices.ContainsFunc(c.peers, func(p *peer) bool { return p.Next == digest || p.Config == digest })
}

func (c *Core) followReload(old, h *wire.Heartbeat) {
	if h.Next != 0 && h.Next != old.Next && h.Next != c.self.Config && h.Next != c.self.Next {
		c.news.Reread = true
	}
	if h.Config == c.self.Next && old.Config == c.self.Config {
		c.reload.begun = true
	}
}

// Configure switches to a configuration with the given Digest. Probes that stay keep their
// verdicts. adopted is health.State.Adopted.
func (c *Core) Configure(config *health.Config, digest uint64, adopted map[health.Member]uint32, now time.Time) {
	if digest != c.self.Config || digest == c.self.Next { // New servers from DNS do not end a reload that waits.
		c.self.Config, c.self.Next = digest, 0
	}
	c.state = health.State{
		Drains: c.state.Drains, Forced: c.state.Forced, Adopted: adopted, Released: c.state.Released,
		Verdicts: make(map[health.ProbeID]health.Verdict, len(config.Probes)),
		Loads:    map[health.Member]health.Load{},
		Quorate:  map[health.ServiceID]bool{},
	}
	c.lone = health.Lone{}
	c.indexProbes(config.Probes)
	c.indexServices(config.Services)
	for _, r := range c.store.records {
		if r.Kind < kindOrder && !c.apply(r) {
			c.store.remove(r)
		}
	}
	c.regroup()
	c.judgeBlindness()
	c.assignDuties()
	c.announce(now)
	c.refresh(now)
	c.news.Table, c.news.Duties = true, true
}

func (c *Core) indexProbes(probes []*health.Probe) {
	old := c.byID
	c.probes, c.byID = make([]*probe, len(probes)), make(map[health.ProbeID]*probe, len(probes))
	for i, configured := range probes {
		p := old[configured.ID]
		if p == nil {
			p = new(probe)
		}
		p.Probe, p.uses, p.gauges = configured, nil, nil
		c.probes[i], c.byID[p.ID] = p, p
	}
	c.polls = slices.DeleteFunc(c.polls, func(v *poll) bool { return c.byID[v.probe.ID] == nil })
}

func (c *Core) indexServices(services []health.Service) {
	oldGauges := c.gauges
	c.gauges, c.quorums = map[wire.Key]*gauge{}, map[wire.Key]*service{}
	c.services, c.outdated, c.table = nil, nil, make(health.Table, len(services))
	for i := range services {
		s := &service{Service: &services[i], entry: &c.table[i]}
		s.entry.Virtual = s.Virtual
		c.services = append(c.services, s)
		c.touch(s)
		if s.Hysteresis > 0 {
			s.quorum = keyOf(kindQuorum, s.ID.String())
			c.quorums[s.quorum] = s
			c.state.Quorate[s.ID] = c.wasServing(s) // until there is a record
		}
		for j := range s.Servers {
			server := &s.Servers[j]
			for _, configured := range server.Probes {
				p := c.byID[configured.ID]
				if p.uses = append(p.uses, use{s, server}); p.Check.ReportsLoad() {
					c.addGauge(p, server.Weight, oldGauges)
				}
			}
		}
	}
}
