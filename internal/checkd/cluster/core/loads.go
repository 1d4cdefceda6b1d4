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

const loadSize = 6 // percent, flags, and four bytes of maxconn

// A gauge is the load that a probe reports. The leading director among those that can read it
// runs the Damper, and the others keep theirs ready to take over.
type gauge struct {
	key    Key
	probe  *probe
	weight uint32 // the servers' configured weight, which keepalived's exit status refers to
	damper health.Damper
}

func gaugeKey(id health.TargetCheckID, weight uint32) Key {
	return keyOf(kindLoad, string(binary.BigEndian.AppendUint32(id[:], weight)))
}

func (g *gauge) value() (b [loadSize]byte) {
	load := g.damper.Load()
	byPercent, byWord := g.damper.DrainCauses()
	b[0], b[1] = byte(load.Percent), packFlags(load.Down, byPercent, byWord)
	binary.BigEndian.PutUint32(b[2:], load.MaxConn)
	return b
}

func (c *Core) addGauge(p *probe, weight uint32, old map[Key]*gauge) {
	if slices.ContainsFunc(p.gauges, func(g *gauge) bool { return g.weight == weight }) {
		return
	}
	g := &gauge{key: gaugeKey(p.sharedID, weight), probe: p, weight: weight}
	if was := old[g.key]; was != nil {
		g.damper = was.damper
	}
	c.gauges[g.key], p.gauges = g, append(p.gauges, g)
}

func (p *probe) noteAbsentReader(from *peer, now time.Time) {
	if len(p.gauges) == 0 {
		return
	}
	maps.DeleteFunc(p.absentReaders, func(_ netip.AddrPort, until time.Time) bool { return now.After(until) })
	if p.absentReaders == nil {
		p.absentReaders = map[netip.AddrPort]time.Time{}
	}
	p.absentReaders[from.addr] = now.Add(p.Check.Interval + p.answerTime())
}

// measure takes the load from a result that passed.
func (c *Core) measure(p *probe, r *Result, now time.Time) {
	isAbsent := func(other *peer) bool { return now.Before(p.absentReaders[other.addr]) }
	if len(p.gauges) == 0 || !p.local && !c.leads(p.sharedID, isAbsent) {
		return
	}
	for _, g := range p.gauges {
		before := g.value()
		switch program, is := p.Check.Protocol.(*health.Program); {
		case !is:
			g.damper.RecordAgentLine(r.Output, now)
		case program.Convention == health.Keepalived:
			g.damper.RecordExitStatus(r.ExitStatus, g.weight, now)
		default:
			g.damper.RecordSummary(r.Output, now)
		}
		if after := g.value(); after != before {
			c.recordLoad(g, after, now)
		}
	}
}

func (c *Core) recordLoad(g *gauge, value [loadSize]byte, now time.Time) {
	if g.probe.local {
		c.adoptLoad(g, value, now)
	} else {
		c.write(g.key, string(value[:]), now)
	}
}

func (c *Core) applyLoad(r *record) bool {
	g, b := c.gauges[r.Key], []byte(r.value)
	if g == nil || len(b) != loadSize || b[0] > 100 {
		return false
	}
	if !g.probe.local {
		c.adoptLoad(g, [loadSize]byte(b), r.since)
	}
	return true
}

func (c *Core) adoptLoad(g *gauge, b [loadSize]byte, since time.Time) {
	wordChanged := g.value()[1] != b[1]
	if g.value() != b {
		load := health.Load{Percent: uint32(b[0]), Down: b[1]&1 != 0, MaxConn: binary.BigEndian.Uint32(b[2:])}
		g.damper.Resume(load, b[1]&2 != 0, b[1]&4 != 0, since)
	}
	for _, u := range g.probe.uses {
		c.state.Loads[u.member()] = c.loadOf(u.server)
		if c.touch(u.service); wordChanged {
			u.service.noteCause(since)
		}
	}
	c.news.Table = true // the daemon saves the Words, even if no weight changes
}

// Words has the flags of the loads that keep servers out: an agent's "down", "drain" and "0%".
// An agent may say such a word once and then stop, so it must outlast reloads and restarts.
type Words map[string]byte

// wordKey names an agent by its address and its question, so that its word also outlasts a change
// of the check's other keys. The question is hashed, because it may hold a password.
func (p *probe) wordKey() string {
	if agent, is := p.Check.Protocol.(*health.Agent); is {
		return fmt.Sprintf("%v %x", p.Target, hash([]byte(agent.Send)))
	}
	return hex.EncodeToString(p.ID[:])
}

// Words returns the words in force.
func (c *Core) Words() Words {
	words := maps.Clone(c.restoredWords)
	for _, g := range c.gauges {
		if flags := g.value()[1]; flags != 0 {
			if words == nil {
				words = Words{}
			}
			words[g.probe.wordKey()] |= flags
		}
	}
	return words
}

// RestoreWords gives the next Configure the words of an earlier run.
func (c *Core) RestoreWords(words Words) { c.restoredWords = words }

// resumeLoads gives the words to the gauges that have no record. Any peer's record replaces them.
func (c *Core) resumeLoads(words Words, now time.Time) {
	c.restoredWords = nil
	for _, g := range c.gauges {
		value := g.value()
		if len(words) > 0 && value == [loadSize]byte{} {
			value[1] = words[g.probe.wordKey()] & 7
		}
		switch {
		case value == [loadSize]byte{}:
		case g.probe.local:
			c.adoptLoad(g, value, now)
		case c.store.records[g.key] == nil:
			c.keep(record{Key: g.key, standing: doubted, value: string(value[:]), since: now})
		}
	}
}

// clearWords ends the words on the selected servers. An agent that still runs may repeat them.
func (c *Core) clearWords(s health.Selector, now time.Time) {
	for _, p := range c.probes {
		for _, g := range p.gauges {
			if value := g.value(); value[1] != 0 && slices.ContainsFunc(p.uses, func(u use) bool { return covers(s, u.member()) }) {
				value[1] = 0
				c.recordLoad(g, value, now)
			}
		}
	}
}

// loadOf combines a server's gauges. The most cautious one counts.
func (c *Core) loadOf(server *health.Server) (all health.Load) {
	for _, p := range server.Probes {
		if g := c.gauges[gaugeKey(c.sharedID(p.ID), server.Weight)]; g != nil {
			l := g.damper.Load()
			all.Percent, all.MaxConn = tighter(all.Percent, l.Percent), tighter(all.MaxConn, l.MaxConn)
			all.Drain, all.Down = all.Drain || l.Drain, all.Down || l.Down
		}
	}
	return all
}

// tighter returns the lower of two limits, where 0 stands for none.
func tighter(a, b uint32) uint32 {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}
