package core

import (
	"fmt"
	"slices"

	"saru/health"
)

// A director misses a probe if its own runs fail while the verdict stays up. It reports that,
// and gives the server no new clients where that is safe. It is blind if it misses most servers
// of a service.
//
// A server that answers at random must not make a director blind. So a miss has to
// last for maxDissent polls, and one missed probe is not enough where there are more.

// Blind says why this director should give its clients away, or returns "".
func (c *Core) Blind() string { return c.blind }

func (c *Core) setMissed(p *probe, missed bool) {
	if missed != p.missed {
		p.missed, c.rejudge = missed, true
	}
}

func (p *probe) isMissed() bool { return p.missed }

func (c *Core) anyProbe(server *health.Server, holds func(*probe) bool) bool {
	return slices.ContainsFunc(server.Probes, func(p *health.TargetCheck) bool { return holds(c.byID[p.ID]) })
}

func (c *Core) judgeBlindness() {
	for _, s := range c.services {
		if s.hasMiss {
			c.touch(s)
		}
		s.hasMiss = false
	}
	up, missed, alone := 0, 0, c.isolated()
	for _, p := range c.probes {
		if alone && (p.dissent > 0 || p.missed) { // nobody contradicts this director any more
			p.endDissent()
			p.missed = false
		}
		if p.status() == health.Up && !p.local {
			up++
		}
		if p.missed {
			missed++
			for _, u := range p.uses {
				u.service.hasMiss = true
				c.touch(u.service)
			}
		}
	}
	c.blind, c.rejudge = "", false
	for _, s := range c.services {
		if s.hasMiss && missed >= min(2, up) && c.blind == "" {
			c.blind = c.blindFor(s)
		}
	}
	if blind := c.blind != ""; blind != c.self.Blind {
		c.self.Blind = blind
		c.regroup()
	}
}

func (c *Core) blindFor(s *service) string {
	up, missed := 0, 0
	for i := range s.Servers {
		if c.anyProbe(&s.Servers[i], func(p *probe) bool { return p.status() == health.Down }) {
			continue
		}
		if up++; c.anyProbe(&s.Servers[i], (*probe).isMissed) {
			missed++
		}
	}
	if 2*missed <= up {
		return ""
	}
	return fmt.Sprintf("this director cannot reach %d of the %d healthy real servers of %s", missed, up, s.ID.Label())
}

// interchangeable lists the schedulers with which it does not matter which server a new client
// gets. With sh, dh and mh all directors must choose the same one, and with fo a director
// must not start to use the standby by itself.
var interchangeable = []string{"rr", "wrr", "lc", "wlc", "sed", "nq", "twos", "ovf", "lblc", "lblcr"}

// avoidMissed gives the missed servers of an entry weight 0, provided that the servers which
// pass here have at least half of the weight. The rows stay in the kernel, because they have
// the copies of other directors' connections.
func (c *Core) avoidMissed(s *service, e *health.Entry) {
	if !slices.Contains(interchangeable, s.Scheduler) {
		return
	}
	var missed []*health.Row
	var total, passing uint64
	for i := range e.Rows {
		row := &e.Rows[i]
		at, isServer := slices.BinarySearchFunc(s.Servers, row, func(r health.Server, row *health.Row) int { return r.Addr.Compare(row.Addr) })
		if !isServer || row.Weight == 0 || row.Reason == health.FallenBack {
			continue
		}
		_, forced := c.state.Orders(health.Member{Service: s.ID, Server: row.Addr})
		switch total += uint64(row.Weight); {
		case forced != health.Up && c.anyProbe(&s.Servers[at], (*probe).isMissed):
			missed = append(missed, row)
		case !c.anyProbe(&s.Servers[at], func(p *probe) bool { return p.last == health.Down }):
			passing += uint64(row.Weight)
		}
	}
	if 2*passing >= total {
		for _, row := range missed {
			row.Weight, row.Reason = 0, health.Missed
		}
	}
}
