package core

import (
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/checkd/choice"
)

// The directors share the choice.Choice of a service with one primary as a record. Any director
// writes it whose own runs call for a change.
//
// A new primary gets a new serial, and each other change moves the serial by only one. So the
// latest primary wins when directors meet, whatever else they have written while they were apart.

const (
	serverIDSize = 8

	// adoptedChoiceSerial is the serial of a primary that only the kernel's table shows. It loses
	// against any primary that a director has chosen.
	adoptedChoiceSerial = 1
	// adoptedFormerSerial is the same for a former primary, which also loses against an adopted primary.
	adoptedFormerSerial = 0
)

// A SavedChoice is the choice of one service, as the daemon keeps it for its next run.
type SavedChoice struct {
	Service health.ServiceID `json:"service"`
	choice.Choice
	Serial uint64 `json:"serial"`
}

// A sharedChoice is the state of a service with one primary.
type sharedChoice struct {
	choice.Choice
	// learnedAt is when the choice came from a peer, a reload or the last run. isJustLearned is true
	// until updateChoice has noted that time.
	learnedAt     time.Time
	isJustLearned bool
}

// choiceKey has the kind of a quorum, because no other kind is free for a record that belongs to
// one configuration. Older versions cannot load such a service, and so never receive one.
func choiceKey(id health.ServiceID) Key { return recordKey(kindQuorum, "primary "+id.String()) }

func serverID(server netip.AddrPort) string {
	id := recordKey(kindQuorum, server.String()).ID
	return string(id[:serverIDSize])
}

// formerPrimaryID takes the place of the primary's ID in a record. A director that does not know
// such IDs rightly finds no primary there.
func formerPrimaryID(server netip.AddrPort) string {
	id := recordKey(kindQuorum, "former "+server.String()).ID
	return string(id[:serverIDSize])
}

func newChoiceRecord(id health.ServiceID, c choice.Choice, serial uint64, now time.Time) record {
	value := serverID(c.Primary)
	if c.Former.IsValid() {
		value = formerPrimaryID(c.Former)
	}
	for _, server := range c.Barred {
		value += serverID(server)
	}
	return record{choiceKey(id), precedenceNormal, min(serial, maxRecordSerial), value, now}
}

// applyChoiceRecord leaves out the servers that are no longer configured.
func (c *Core) applyChoiceRecord(s *serviceState, r *record) bool {
	if r.value == "" || len(r.value)%serverIDSize != 0 {
		return false
	}
	var next choice.Choice
	for _, server := range s.Servers {
		if r.value[:serverIDSize] == formerPrimaryID(server.Addr) {
			next.Former = server.Addr
		}
		for at := 0; at < len(r.value); at += serverIDSize {
			switch {
			case r.value[at:at+serverIDSize] != serverID(server.Addr):
			case at == 0:
				next.Primary = server.Addr
			default:
				next.Barred = append(next.Barred, server.Addr)
			}
		}
	}
	if !next.Equal(s.choice.Choice) {
		s.choice.Choice = next
		s.choice.isJustLearned = true
	}
	c.invalidateEntry(s)
	// The daemon saves the choice when the table has changed.
	c.changesSinceTick.TableChanged = true
	return true
}

// Choices returns the choices that the daemon must pass to RestoreChoices after a restart.
func (c *Core) Choices() (all []SavedChoice) {
	for _, s := range c.services {
		if r := c.store.records[s.quorumKey]; s.HasOnePrimary && r != nil {
			all = append(all, SavedChoice{s.ID, s.choice.Choice, r.serial})
		}
	}
	return all
}

// RestoreChoices adds the choices of an earlier run. Configure must follow, and applies them.
func (c *Core) RestoreChoices(saved []SavedChoice, now time.Time) {
	for _, s := range saved {
		c.store.put(newChoiceRecord(s.Service, s.Choice, s.Serial, now))
	}
}

// adoptPrimaries leaves the clients with the one server that has them in the kernel, in each service
// of which nothing else is known. If the kernel's only server has weight 0, it keeps its connections.
func (c *Core) adoptPrimaries(now time.Time) {
	hasWeight := func(m health.Member) bool { return c.state.Adopted[m] > 0 }
	isInKernel := func(m health.Member) bool {
		_, isAdopted := c.state.Adopted[m]
		return isAdopted
	}
	for _, s := range c.services {
		if !s.HasOnePrimary || c.store.records[s.quorumKey] != nil {
			continue
		}
		if server, isOnly := s.findOnlyServer(hasWeight); isOnly {
			c.storeRecord(newChoiceRecord(s.ID, choice.Choice{Primary: server}, adoptedChoiceSerial, now))
		} else if server, isOnly := s.findOnlyServer(isInKernel); isOnly {
			c.storeRecord(newChoiceRecord(s.ID, choice.Choice{Former: server}, adoptedFormerSerial, now))
		}
	}
}

// forcePrimaries makes a server the primary of each service in which it is the only one selected.
func (c *Core) forcePrimaries(selected health.Selector, now time.Time) {
	for _, s := range c.services {
		if !s.HasOnePrimary {
			continue
		}
		if server, isOnly := s.findOnlyServer(func(m health.Member) bool { return coversMember(selected, m) }); isOnly {
			c.publishRecord(newChoiceRecord(s.ID, s.choice.WithPrimary(server), 0, now), now)
		}
	}
}

func (s *serviceState) findOnlyServer(holds func(health.Member) bool) (found netip.AddrPort, isOnly bool) {
	count := 0
	for _, server := range s.Servers {
		if holds(health.Member{Service: s.ID, Server: server.Addr}) {
			found = server.Addr
			count++
		}
	}
	return found, count == 1
}

// updateChoice applies the rule to a service with one primary, and gives the result to package health.
func (c *Core) updateChoice(s *serviceState, now time.Time) {
	if s.choice.isJustLearned {
		s.choice.learnedAt = now
	}
	servers := make([]choice.Server, len(s.Servers))
	for i := range servers {
		servers[i] = c.describeCandidate(s, &s.Servers[i], now)
	}
	if next := s.choice.Next(servers, s.choice.learnedAt); !next.Equal(s.choice.Choice) && c.mayChangeChoices(now) {
		c.publishChoice(s, next, now)
	}
	s.choice.isJustLearned = false
	c.state.Primaries[s.ID] = s.choice.Primary
	c.state.FormerPrimaries[s.ID] = s.choice.Former
	c.state.SecondPrimaries[s.ID] = s.choice.ListRefused(servers, c.isPrimaryForcedUp(s))
}

// mayChangeChoices reports whether this director has had the time to fetch its peers' verdicts.
// Until then it may have failures that it found while it was cut off.
func (c *Core) mayChangeChoices(now time.Time) bool {
	isJustMet := func(p *peer) bool { return p.Settled && now.Sub(p.metAt) < peerTimeout }
	return c.isStartupDone && !slices.ContainsFunc(c.peers, isJustMet)
}

func (c *Core) isPrimaryForcedUp(s *serviceState) bool {
	_, forced := c.state.Orders(health.Member{Service: s.ID, Server: s.choice.Primary})
	return s.choice.Primary.IsValid() && forced == health.Up
}

func (c *Core) publishChoice(s *serviceState, next choice.Choice, now time.Time) {
	old := c.store.records[s.quorumKey]
	followsFailure := next.Primary != s.choice.Primary || len(next.Barred) < len(s.choice.Barred)
	switch {
	case old == nil, next.Primary.IsValid() && next.Primary != s.choice.Primary:
		c.publishRecord(newChoiceRecord(s.ID, next, 0, now), now)
	case followsFailure && c.isAlone():
		// The failure may be this director's own, so it must not overrule the peers when they return.
		c.shareRecord(newChoiceRecord(s.ID, next, max(old.serial, 1)-1, now), now)
	default:
		c.shareRecord(newChoiceRecord(s.ID, next, old.serial+1, now), now)
	}
}

// describeCandidate sums up a server's checks, which must all pass.
func (c *Core) describeCandidate(s *serviceState, server *health.Server, now time.Time) choice.Server {
	if _, forced := c.state.Orders(dependentServer{s, server}.member()); forced == health.Down {
		return choice.Server{Addr: server.Addr, Verdict: health.Down, LastFailureAt: now}
	}
	sum := choice.Server{Addr: server.Addr, Verdict: health.Up, LastPassAt: now}
	for _, configured := range server.Probes {
		p := c.checksByID[configured.ID]
		if p.verdictStatus() != health.Up && sum.Verdict != health.Down {
			sum.Verdict = p.verdictStatus()
		}
		// The failures of a director that may be cut off show nothing about the server.
		mayBeOwnFailure := p.isolationGuard.isBlockingFailure() && !p.isLoopback
		if p.hasJustFailed() && !mayBeOwnFailure && p.lastRunStartedAt.After(sum.LastFailureAt) {
			sum.LastFailureAt = p.lastRunStartedAt
		}
		if p.lastRunStartedAt.Before(sum.LastPassAt) {
			sum.LastPassAt = p.lastRunStartedAt
		}
		if p.sameResultSince.After(sum.PassingSince) {
			sum.PassingSince = p.sameResultSince
		}
	}
	if c.hasCheckWhere(server, func(p *checkState) bool { return p.lastResult != health.Up }) {
		sum.PassingSince, sum.LastPassAt = time.Time{}, time.Time{}
	}
	if server.Addr == s.choice.Primary && c.isPrimaryForcedUp(s) {
		sum.Verdict = health.Up
	}
	return sum
}

// reportRunToChoices has the rule applied after a run of p. If a standby has begun to pass, its
// rivals are checked at once, because only their later runs can tell a switchover from two primaries.
func (c *Core) reportRunToChoices(p *checkState) {
	for _, u := range p.dependentServers {
		if !u.service.HasOnePrimary {
			continue
		}
		c.invalidateEntry(u.service)
		if p.consecutivePasses != 1 || u.server.Addr == u.service.choice.Primary {
			continue
		}
		for _, rival := range u.service.Servers {
			if rival.Addr != u.server.Addr {
				for _, check := range rival.Probes {
					c.RunCheckNow(check)
				}
			}
		}
	}
}

func (s dependentServer) mayBeStandby() bool { return s.service.HasOnePrimary }

// findsPrimary reports whether a service with one primary depends on the check.
func (s *checkState) findsPrimary() bool {
	return slices.ContainsFunc(s.dependentServers, dependentServer.mayBeStandby)
}

// checksChosenPrimary reports whether the check's server has the clients of such a service.
func (s *checkState) checksChosenPrimary() bool {
	return slices.ContainsFunc(s.dependentServers, func(u dependentServer) bool {
		return u.service.HasOnePrimary && u.server.Addr == u.service.choice.Primary
	})
}

// mayFailNormally reports whether only such services depend on the check.
func (s *checkState) mayFailNormally() bool {
	return !slices.ContainsFunc(s.dependentServers, func(u dependentServer) bool { return !u.mayBeStandby() })
}
