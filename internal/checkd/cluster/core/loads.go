package core

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

// loadSize is the length of a load record's value: percent, flags, and four bytes of maxconn.
const loadSize = 6

// A loadGauge holds the load that a check reports. One of the directors that can read the load
// runs the Damper, and the others keep their Dampers ready to take over.
type loadGauge struct {
	key   Key
	check *checkState
	// weight is the servers' configured weight, to which keepalived's exit status refers.
	weight uint32
	damper health.Damper
}

func gaugeKey(id health.TargetCheckID, weight uint32) Key {
	return recordKey(kindLoad, string(binary.BigEndian.AppendUint32(id[:], weight)))
}

// encode returns the value of the gauge's record.
func (g *loadGauge) encode() (b [loadSize]byte) {
	load := g.damper.Load()
	byPercent, byWord := g.damper.DrainCauses()
	b[0], b[1] = byte(load.Percent), packFlags(load.Down, byPercent, byWord)
	binary.BigEndian.PutUint32(b[2:], load.MaxConn)
	return b
}

func (c *Core) addGauge(p *checkState, weight uint32, old map[Key]*loadGauge) {
	if slices.ContainsFunc(p.gauges, func(g *loadGauge) bool { return g.weight == weight }) {
		return
	}
	g := &loadGauge{key: gaugeKey(p.sharedID, weight), check: p, weight: weight}
	if was := old[g.key]; was != nil {
		g.damper = was.damper
	}
	c.gauges[g.key], p.gauges = g, append(p.gauges, g)
}

// markPeerUnableToReadLoad records that a peer cannot get the server's load from the check p.
// For a while, another director is then chosen to publish that load.
func (p *checkState) markAbsentReader(from *peer, now time.Time) {
	if len(p.gauges) == 0 {
		return
	}
	maps.DeleteFunc(p.absentReaders, func(_ netip.AddrPort, until time.Time) bool { return now.After(until) })
	if p.absentReaders == nil {
		p.absentReaders = map[netip.AddrPort]time.Time{}
	}
	p.absentReaders[from.addr] = now.Add(p.Check.Interval + p.pollTimeout())
}

// measureLoad reads the server's load from the output of a check that passed, and publishes it
// if it has changed. Only the director that was elected for this load does so.
func (c *Core) measureLoad(p *checkState, r *Result, now time.Time) {
	isAbsent := func(other *peer) bool { return now.Before(p.absentReaders[other.addr]) }
	if len(p.gauges) == 0 || !p.isLocal && !c.isWriterOf(p.sharedID, isAbsent) {
		return
	}
	for _, g := range p.gauges {
		before := g.encode()
		switch program, is := p.Check.Protocol.(*health.Program); {
		case !is:
			g.damper.RecordAgentLine(r.Output, now)
		case program.Convention == health.Keepalived:
			g.damper.RecordExitStatus(r.ExitStatus, g.weight, now)
		default:
			g.damper.RecordSummary(r.Output, now)
		}
		if after := g.encode(); after != before {
			c.recordLoad(g, after, now)
		}
	}
}

func (c *Core) recordLoad(g *loadGauge, value [loadSize]byte, now time.Time) {
	if g.check.isLocal {
		c.adoptLoad(g, value, now)
	} else {
		c.writeRecord(g.key, string(value[:]), now)
	}
}

func (c *Core) applyLoad(r *record) bool {
	g, b := c.gauges[r.Key], []byte(r.value)
	if g == nil || len(b) != loadSize || b[0] > 100 {
		return false
	}
	if !g.check.isLocal {
		c.adoptLoad(g, [loadSize]byte(b), r.since)
	}
	return true
}

func (c *Core) adoptLoad(g *loadGauge, b [loadSize]byte, since time.Time) {
	flagsChanged := g.encode()[1] != b[1]
	if g.encode() != b {
		load := health.Load{Percent: uint32(b[0]), Down: b[1]&1 != 0, MaxConn: binary.BigEndian.Uint32(b[2:])}
		g.damper.Resume(load, b[1]&2 != 0, b[1]&4 != 0, since)
	}
	for _, u := range g.check.dependents {
		c.state.Loads[u.member()] = c.combinedLoad(u.server)
		if c.invalidateEntry(u.service); flagsChanged {
			u.service.recordReadmissionCause(since)
		}
	}
	// The daemon must save the AgentFlags, even if no weight changes.
	c.changes.Table = true
}

// AgentFlags has, for each load-reporting agent on a real server, the flags by which it keeps
// its servers from getting clients: "down", "drain" and "0%". An agent may send such a word
// once and then stop, so the flags must outlast reloads and restarts.
type AgentFlags map[string]byte

// agentKey returns the key of an agent check in AgentFlags: the agent's address and the text
// that is sent to it. The flags thus outlast a change of the check's other settings. The text
// is hashed, because it may hold a password.
func (p *checkState) agentKey() string {
	if agent, is := p.Check.Protocol.(*health.Agent); is {
		return fmt.Sprintf("%v %x", p.Target, hash64([]byte(agent.Send)))
	}
	return hex.EncodeToString(p.ID[:])
}

// AgentFlags returns the flags that are in force.
func (c *Core) AgentFlags() AgentFlags {
	all := maps.Clone(c.restoredAgentFlags)
	for _, g := range c.gauges {
		if flags := g.encode()[1]; flags != 0 {
			if all == nil {
				all = AgentFlags{}
			}
			all[g.check.agentKey()] |= flags
		}
	}
	return all
}

// RestoreAgentFlags gives the next Configure the flags of an earlier run.
func (c *Core) RestoreAgentFlags(flags AgentFlags) { c.restoredAgentFlags = flags }

// restoreLoads puts the agents' saved down and drain flags back into effect for each load that
// has no record yet. Any peer's record replaces them.
func (c *Core) resumeLoads(agentFlags AgentFlags, now time.Time) {
	c.restoredAgentFlags = nil
	for _, g := range c.gauges {
		value := g.encode()
		if len(agentFlags) > 0 && value == [loadSize]byte{} {
			value[1] = agentFlags[g.check.agentKey()] & 7
		}
		switch {
		case value == [loadSize]byte{}:
		case g.check.isLocal:
			c.adoptLoad(g, value, now)
		case c.store.records[g.key] == nil:
			c.storeRecord(record{Key: g.key, precedence: precedenceStale, value: string(value[:]), since: now})
		}
	}
}

// clearAgentFlags clears the agents' flags of the selected servers. An agent that still runs
// may set them again.
func (c *Core) clearAgentFlags(s health.Selector, now time.Time) {
	for _, p := range c.checks {
		for _, g := range p.gauges {
			if value := g.encode(); value[1] != 0 && slices.ContainsFunc(p.dependents, func(u dependent) bool { return coversMember(s, u.member()) }) {
				value[1] = 0
				c.recordLoad(g, value, now)
			}
		}
	}
}

// combinedLoad merges the loads that a server's checks report. The most restrictive values
// count.
func (c *Core) combinedLoad(server *health.Server) (all health.Load) {
	for _, p := range server.Probes {
		if g := c.gauges[gaugeKey(c.sharedID(p.ID), server.Weight)]; g != nil {
			l := g.damper.Load()
			all.Percent, all.MaxConn = tighterLimit(all.Percent, l.Percent), tighterLimit(all.MaxConn, l.MaxConn)
			all.Drain, all.Down = all.Drain || l.Drain, all.Down || l.Down
		}
	}
	return all
}

// tighterLimit returns the lower of two limits, where 0 stands for none.
func tighterLimit(a, b uint32) uint32 {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}
