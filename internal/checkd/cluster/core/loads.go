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

// loadRecordSize is the length of a load record's value: percent, flags, and four bytes of maxconn.
const loadRecordSize = 6

// A loadGauge holds the load that a check reports. One of the directors that can read the load
// runs the Damper, and the others keep their Dampers ready to take over.
type loadGauge struct {
	recordKey Key
	check     *checkState
	// configuredWeight is the servers' configured weight, to which keepalived's exit status refers.
	configuredWeight uint32
	damper           health.Damper
}

func loadRecordKey(id health.TargetCheckID, weight uint32) Key {
	return recordKey(kindLoad, string(binary.BigEndian.AppendUint32(id[:], weight)))
}

// encode returns the load as the value of the record that the directors share.
func (g *loadGauge) encode() (b [loadRecordSize]byte) {
	load := g.damper.Load()
	byPercent, byWord := g.damper.DrainCauses()
	b[0], b[1] = byte(load.Percent), packFlags(load.Down, byPercent, byWord)
	binary.BigEndian.PutUint32(b[2:], load.MaxConn)
	return b
}

func (c *Core) addLoadGauge(p *checkState, weight uint32, old map[Key]*loadGauge) {
	if slices.ContainsFunc(p.loadGauges, func(g *loadGauge) bool { return g.configuredWeight == weight }) {
		return
	}
	g := &loadGauge{recordKey: loadRecordKey(p.sharedID, weight), check: p, configuredWeight: weight}
	if was := old[g.recordKey]; was != nil {
		g.damper = was.damper
	}
	c.loadGaugesByKey[g.recordKey], p.loadGauges = g, append(p.loadGauges, g)
}

// markPeerUnableToReadLoad records that a peer cannot get the server's load from the check s.
// For a while, another director is then chosen to publish that load.
func (s *checkState) markPeerUnableToReadLoad(from *peer, now time.Time) {
	if len(s.loadGauges) == 0 {
		return
	}
	maps.DeleteFunc(s.peersUnableToReadLoad, func(_ netip.AddrPort, until time.Time) bool { return now.After(until) })
	if s.peersUnableToReadLoad == nil {
		s.peersUnableToReadLoad = map[netip.AddrPort]time.Time{}
	}
	s.peersUnableToReadLoad[from.addr] = now.Add(s.Check.Interval + s.pollTimeout())
}

// measureLoad reads the server's load from the output of a check that passed, and publishes it
// if it has changed. Only the director that was elected for this load does so.
func (c *Core) measureLoad(p *checkState, r *CheckResult, now time.Time) {
	isAbsent := func(other *peer) bool { return now.Before(p.peersUnableToReadLoad[other.addr]) }
	if len(p.loadGauges) == 0 || !p.isLoopback && !c.isElectedWriter(p.sharedID, isAbsent) {
		return
	}
	for _, g := range p.loadGauges {
		before := g.encode()
		switch program, is := p.Check.Protocol.(*health.Program); {
		case !is:
			g.damper.RecordAgentLine(r.Output, now)
		case program.Convention == health.Keepalived:
			g.damper.RecordExitStatus(r.ExitStatus, g.configuredWeight, now)
		default:
			g.damper.RecordSummary(r.Output, now)
		}
		if after := g.encode(); after != before {
			c.recordLoad(g, after, now)
		}
	}
}

func (c *Core) recordLoad(g *loadGauge, value [loadRecordSize]byte, now time.Time) {
	if g.check.isLoopback {
		c.adoptLoad(g, value, now)
	} else {
		c.writeRecord(g.recordKey, string(value[:]), now)
	}
}

func (c *Core) applyLoadRecord(r *record) bool {
	g, b := c.loadGaugesByKey[r.Key], []byte(r.value)
	if g == nil || len(b) != loadRecordSize || b[0] > 100 {
		return false
	}
	if !g.check.isLoopback {
		c.adoptLoad(g, [loadRecordSize]byte(b), r.writtenAt)
	}
	return true
}

func (c *Core) adoptLoad(g *loadGauge, b [loadRecordSize]byte, since time.Time) {
	flagsChanged := g.encode()[1] != b[1]
	if g.encode() != b {
		load := health.Load{Percent: uint32(b[0]), Down: b[1]&1 != 0, MaxConn: binary.BigEndian.Uint32(b[2:])}
		g.damper.Resume(load, b[1]&2 != 0, b[1]&4 != 0, since)
	}
	for _, u := range g.check.dependentServers {
		c.state.Loads[u.member()] = c.combinedLoad(u.server)
		c.invalidateEntry(u.service)
		if flagsChanged {
			u.service.recordReadmissionCause(since)
		}
	}
	// The daemon must save the AgentFlags, even if no weight changes.
	c.changesSinceTick.TableChanged = true
}

// AgentFlags has, for each load-reporting agent on a real server, the flags by which it keeps
// its servers from getting clients: "down", "drain" and "0%". An agent may send such a word
// once and then stop, so the flags must outlast reloads and restarts.
type AgentFlags map[string]byte

// agentKey returns the key of an agent check in AgentFlags: the agent's address and the text
// that is sent to it. The flags thus outlast a change of the check's other settings. The text
// is hashed, because it may hold a password.
func (s *checkState) agentKey() string {
	if agent, is := s.Check.Protocol.(*health.Agent); is {
		return fmt.Sprintf("%v %x", s.Target, hash64([]byte(agent.Send)))
	}
	return hex.EncodeToString(s.ID[:])
}

// AgentFlags returns the flags that are in force.
func (c *Core) AgentFlags() AgentFlags {
	all := maps.Clone(c.restoredAgentFlags)
	for _, g := range c.loadGaugesByKey {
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
func (c *Core) restoreLoads(agentFlags AgentFlags, now time.Time) {
	c.restoredAgentFlags = nil
	for _, g := range c.loadGaugesByKey {
		value := g.encode()
		if len(agentFlags) > 0 && value == [loadRecordSize]byte{} {
			value[1] = agentFlags[g.check.agentKey()] & 7
		}
		switch {
		case value == [loadRecordSize]byte{}:
		case g.check.isLoopback:
			c.adoptLoad(g, value, now)
		case c.store.records[g.recordKey] == nil:
			c.storeRecord(record{Key: g.recordKey, precedence: precedenceStale, value: string(value[:]), writtenAt: now})
		}
	}
}

// clearAgentFlags clears the agents' flags of the selected servers. An agent that still runs
// may set them again.
func (c *Core) clearAgentFlags(s health.Selector, now time.Time) {
	for _, p := range c.checks {
		for _, g := range p.loadGauges {
			if value := g.encode(); value[1] != 0 && slices.ContainsFunc(p.dependentServers, func(u dependentServer) bool { return coversMember(s, u.member()) }) {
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
		if g := c.loadGaugesByKey[loadRecordKey(c.sharedID(p.ID), server.Weight)]; g != nil {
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
