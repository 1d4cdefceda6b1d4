package core

import (
	"fmt"
	"slices"

	"saru/health"
)

// A director "misses" a check if the check fails on this director while the group's verdict
// stays up. The director reports that, and gives the server no new clients where that is safe.
// A director that misses most servers of a service cannot reach the servers, which the status
// calls "blind".
//
// A server that answers at random must not make a director count as blind. So the director
// must be outvoted in maxLostPolls polls in a row, and on at least two checks if two or more
// are up. A director that reaches no server at all has quicker evidence: see inquiry.

func (c *Core) setFailingOnlyHere(p *checkState, missed bool) {
	if missed != p.failsOnlyHere {
		p.failsOnlyHere, c.isReachabilityStale = missed, true
	}
}

func (s *checkState) isFailingOnlyHere() bool { return s.failsOnlyHere }

func (c *Core) hasCheckWhere(server *health.Server, holds func(*checkState) bool) bool {
	return slices.ContainsFunc(server.Probes, func(p *health.TargetCheck) bool { return holds(c.checksByID[p.ID]) })
}

// updateServerReachability finds the services with checks that fail only on this director, and
// decides whether this director counts as unable to reach the real servers.
func (c *Core) updateServerReachability() {
	for _, s := range c.services {
		if s.hasLocallyFailingCheck {
			c.invalidateEntry(s)
		}
		s.hasLocallyFailingCheck = false
	}
	up := 0
	missed := 0
	alone := c.isAlone()
	for _, p := range c.checks {
		// Without a group, no peer contradicts this director any more.
		if alone && (p.consecutiveLostPolls > 0 || p.failsOnlyHere) {
			p.resetPolls()
			p.failsOnlyHere = false
		}
		if p.verdictStatus() == health.Up && !p.isLoopback {
			up++
		}
		if p.failsOnlyHere {
			missed++
			for _, u := range p.dependentServers {
				u.service.hasLocallyFailingCheck = true
				c.invalidateEntry(u.service)
			}
		}
	}
	c.unreachableServersProblem, c.isReachabilityStale = "", false
	c.reachesNoServer = missed > 0 && c.holdsForEveryServer((*checkState).isFailingOnlyHere)
	for _, s := range c.services {
		if s.hasLocallyFailingCheck && (missed >= min(2, up) || c.reachesNoServer) && c.unreachableServersProblem == "" {
			c.unreachableServersProblem = c.describeUnreachableServers(s)
		}
	}
	if blind := c.unreachableServersProblem != ""; blind != c.self.CannotReachServers {
		c.self.CannotReachServers = blind
		c.updateGroup()
	}
}

// describeUnreachableServers describes the problem if most of the healthy servers of s fail
// their checks on this director alone. Otherwise it returns "".
func (c *Core) describeUnreachableServers(s *serviceState) string {
	up, missed := 0, 0
	for i := range s.Servers {
		if c.hasCheckWhere(&s.Servers[i], func(p *checkState) bool { return p.verdictStatus() == health.Down }) {
			continue
		}
		up++
		if c.hasCheckWhere(&s.Servers[i], (*checkState).isFailingOnlyHere) {
			missed++
		}
	}
	if 2*missed <= up {
		return ""
	}
	return fmt.Sprintf("this director cannot reach %d of the %d healthy real servers of %s", missed, up, s.ID.Label())
}

// schedulersWithInterchangeableServers lists the schedulers with which it does not matter which
// server a new client gets. With sh, dh and mh all directors must choose the same one, and with
// fo a director must not start to use the standby by itself.
var schedulersWithInterchangeableServers = []string{"rr", "wrr", "lc", "wlc", "sed", "nq", "twos", "ovf", "lblc", "lblcr"}

// avoidLocallyFailingServers gives weight 0 to the servers that fail on this director alone,
// provided that the servers which pass here have at least half of the weight. The servers stay
// in the kernel, because they have the copies of other directors' connections.
func (c *Core) avoidLocallyFailingServers(s *serviceState, e *health.Entry) {
	if !slices.Contains(schedulersWithInterchangeableServers, s.Scheduler) {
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
		total += uint64(row.Weight)
		switch {
		case forced != health.Up && c.hasCheckWhere(&s.Servers[at], (*checkState).isFailingOnlyHere):
			missed = append(missed, row)
		case !c.hasCheckWhere(&s.Servers[at], func(p *checkState) bool { return p.lastResult == health.Down }):
			passing += uint64(row.Weight)
		}
	}
	if 2*passing >= total {
		for _, row := range missed {
			row.Weight, row.Reason = 0, health.Missed
		}
	}
}
