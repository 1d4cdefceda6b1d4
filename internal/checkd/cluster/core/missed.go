package core

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

// A director "misses" a check if the check fails on this director while the group's verdict
// stays up. The director reports that, and gives the server no new clients where that is safe.
// If a missed server still gets clients, by its weight or by templates or flows, the director is
// "blind": it hands its clients to the others. It keeps its vote unless it misses most servers of
// a service, so that one broken path does not leave all verdicts to the other director of a pair.
//
// A server that answers at random must not make a director blind. So the director must be
// outvoted in lostPollsToConfirmMiss polls in a row on that server. If it misses most servers of a
// service, maxLostPolls on two checks are enough.
// A director that reaches no server at all has quicker evidence: see inquiry.
const lostPollsToConfirmMiss = 7

func (c *Core) setFailingOnlyHere(p *checkState, missed bool) {
	if missed != p.failsOnlyHere {
		p.failsOnlyHere = missed
		p.isMissConfirmed = false
		c.isReachabilityStale = true
	}
}

func (c *Core) setOnlyYielded(p *checkState, hasOnlyYielded bool) {
	if hasOnlyYielded != p.hasOnlyYielded {
		p.hasOnlyYielded = hasOnlyYielded
		c.isReachabilityStale = true
	}
}

// recordLostPoll counts a poll in which this director was outvoted.
func (c *Core) recordLostPoll(v *poll, now time.Time) {
	p := v.check
	p.consecutiveLostPolls++
	if p.consecutiveLostPolls < maxLostPolls {
		return
	}
	c.setFailingOnlyHere(p, !v.proposesUp && p.verdictStatus() == health.Up)
	if p.failsOnlyHere && !p.isMissConfirmed {
		if p.consecutiveLostPolls < lostPollsToConfirmMiss {
			return
		}
		p.isMissConfirmed = true
		c.isReachabilityStale = true
	}
	p.nextPollAt = now.Add(lostPollBackoff)
}

// MissedServersByService returns the servers that fail a check on this director alone.
func (c *Core) MissedServersByService() map[health.ServiceID][]netip.AddrPort {
	missed := map[health.ServiceID][]netip.AddrPort{}
	for _, p := range c.checks {
		if p.failsOnlyHere {
			for _, u := range p.dependentServers {
				missed[u.service.ID] = append(missed[u.service.ID], u.server.Addr)
			}
		}
	}
	return missed
}

// SetServersKeepingClients sets the missed servers to which templates or flows bring clients,
// whatever their weight. It takes effect at the next heartbeat.
func (c *Core) SetServersKeepingClients(servers map[health.Member]bool) { c.keepsClients = servers }

func (s *checkState) isFailingOnlyHere() bool { return s.failsOnlyHere }

func (c *Core) hasCheckWhere(server *health.Server, holds func(*checkState) bool) bool {
	return slices.ContainsFunc(server.Probes, func(p *health.TargetCheck) bool { return holds(c.checksByID[p.ID]) })
}

// updateServerReachability finds the services with checks that fail only on this director, and
// decides whether chance can explain those failures.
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
	hadMissesWithMajority := c.missesWithMajority
	c.missesWithMajority = false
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
			c.missesWithMajority = c.missesWithMajority || p.hasOnlyYielded
			for _, u := range p.dependentServers {
				u.service.hasLocallyFailingCheck = true
				c.invalidateEntry(u.service)
			}
		}
	}
	if c.missesWithMajority && !hadMissesWithMajority {
		c.repeatAnsweredChecks()
	}
	c.servicesWithMisses = slices.DeleteFunc(slices.Clone(c.services), func(s *serviceState) bool { return !s.hasLocallyFailingCheck })
	c.isReachabilityStale = false
	c.reachesNoServer = missed > 0 && c.holdsForEveryServer((*checkState).isFailingOnlyHere)
	c.missesSeveralChecks = c.reachesNoServer || missed > 0 && missed >= min(2, up)
}

// A serverCount counts the servers of a service that get clients, and the missed ones among them.
type serverCount struct {
	all, missed      int
	hasConfirmedMiss bool
}

// updateBlindness decides from the services' entries whether this director is blind.
func (c *Core) updateBlindness(now time.Time) {
	// A majority that has yielded needs its vote when a slow check is answered again.
	keepsVote := c.missesWithMajority && c.mayReachSomeServer
	problem, losesVote := "", c.reachesNoServer && !keepsVote
	for _, s := range c.servicesWithMisses {
		count := s.serversInUse
		missesMost := c.missesSeveralChecks && count.missed > count.all/2
		if (missesMost || count.hasConfirmedMiss) && problem == "" {
			problem = fmt.Sprintf("this director cannot reach %d of the %d real servers that have the clients of %s", count.missed, count.all, s.ID.Label())
		}
		losesVote = losesVote || missesMost && count.missed > 1 && !keepsVote
	}
	if c.reachesNoServer && problem == "" {
		problem = "this director cannot reach any healthy real server"
	}
	hadProblem := c.unreachableServersProblem != ""
	c.unreachableServersProblem = problem
	isBlind := problem != ""
	c.blindSpells.observe(isBlind, losesVote, now)
	// This is no blindness for the peers, so that one which becomes blind counts on this director.
	c.self.WasOftenBlind = !isBlind && c.blindSpells.isHolding(now)
	if c.self.WasOftenBlind && slices.ContainsFunc(c.peers, (*peer).isSteady) {
		c.unreachableServersProblem = fmt.Sprintf("this director keeps losing its way to real servers, and takes clients again after %v without a loss", blindHold)
	}
	if hasProblem := c.unreachableServersProblem != ""; hasProblem != hadProblem {
		c.changesSinceTick.PeersChanged = true
	}
	if isBlind != c.self.LosesClients || losesVote != c.self.CannotReachServers {
		c.self.LosesClients = isBlind
		c.self.CannotReachServers = losesVote
		c.updateGroup()
	}
}

func (p *peer) isBlind() bool { return p.LosesClients || p.CannotReachServers }

func (p *peer) isSteady() bool { return !p.isBlind() && !p.WasOftenBlind }

func (c *Core) canPeerTakeOver() bool {
	return slices.ContainsFunc(c.peers, func(p *peer) bool { return !p.isBlind() })
}

// handleMissedServers keeps clients away from the servers of an entry that this director misses.
// The count has as missed the servers whose clients should move to another director.
func (c *Core) handleMissedServers(s *serviceState, e *health.Entry) serverCount {
	if slices.Contains(schedulersWithInterchangeableServers, s.Scheduler) {
		c.avoidLocallyFailingServers(s, e)
	}
	count := c.countServersInUse(s, e)
	// If no director can help, serving the clients matters more than equal hashes and the copies
	// of connections. The director stays blind, so that the first one to recover takes over.
	if c.self.isBlind() && !c.canPeerTakeOver() && s.Scheduler != "fo" {
		c.avoidLocallyFailingServers(s, e)
		for i := range e.Rows {
			if row := &e.Rows[i]; row.Reason == health.Missed && s.ID.Protocol != "tcp" {
				// Only a deletion moves flows. It would also end the server's TCP connections.
				row.Absent = c.keepsClients[health.Member{Service: s.ID, Server: row.Addr}]
			}
		}
	}
	return count
}

func (c *Core) countServersInUse(s *serviceState, e *health.Entry) (count serverCount) {
	leastWeight := leastScheduledWeight(e)
	for i := range s.Servers {
		server := &s.Servers[i]
		row, _ := e.Row(server.Addr)
		if row.Weight < leastWeight && !c.keepsClients[dependentServer{s, server}.member()] {
			continue
		}
		count.all++
		if c.hasCheckWhere(server, (*checkState).isFailingOnlyHere) {
			count.missed++
		}
		if c.hasCheckWhere(server, func(p *checkState) bool { return p.failsOnlyHere && p.isMissConfirmed }) {
			count.hasConfirmedMiss = true
		}
	}
	return count
}

// leastScheduledWeight returns the weight that a server needs to get new clients. fo passes over
// a heavier server only when that has reached its limit of connections.
func leastScheduledWeight(e *health.Entry) uint32 {
	least := uint32(1)
	for _, row := range e.Rows {
		if e.Scheduler == "fo" && row.Upper == 0 {
			least = max(least, row.Weight)
		}
	}
	return least
}

// schedulersWithInterchangeableServers lists the schedulers with which it does not matter which
// server a new client gets. With sh, dh and mh all directors must choose the same one, and with
// fo a director must not start to use the standby by itself.
var schedulersWithInterchangeableServers = []string{"rr", "wrr", "lc", "wlc", "sed", "nq", "twos", "ovf", "lblc", "lblcr"}

// avoidLocallyFailingServers gives weight 0 to the servers that fail on this director alone,
// provided that the servers which pass here have at least half of the weight. The servers stay
// in the kernel, because they have the copies of other directors' connections.
func (c *Core) avoidLocallyFailingServers(s *serviceState, e *health.Entry) {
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
