package core

import (
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

const (
	// reloadAgreementTimeout is how long a reload waits for all peers to load the same new
	// configuration. After that this director switches without them.
	reloadAgreementTimeout = 5 * time.Second

	// configRereadInterval is how often a director reads its configuration file again while a
	// peer uses a different configuration.
	configRereadInterval = 10 * time.Second
)

// A pendingReload is a reload that waits for the peers to read the same file.
type pendingReload struct {
	next     ConfigIdentity
	deadline time.Time
	// hasPeerSwitched is true once a peer has switched to the next configuration.
	hasPeerSwitched bool
}

// PrepareReload announces that this director is ready to switch to another configuration.
func (c *Core) PrepareReload(next ConfigIdentity, now time.Time) {
	c.self.PendingConfig, c.pendingReload = c.reloadDigest(next), pendingReload{next: next, deadline: now.Add(reloadAgreementTimeout)}
	c.updateGroup()
	c.sendHeartbeats(now)
}

// IsReloadAgreed reports whether it is time to switch to the prepared configuration.
func (c *Core) IsReloadAgreed(now time.Time) bool {
	next := c.self.PendingConfig
	lags := func(p *peer) bool { return p.Config != next && p.PendingConfig != next }
	return c.pendingReload.hasPeerSwitched || !now.Before(c.pendingReload.deadline) || !slices.ContainsFunc(c.peers, lags)
}

// expireReload stops announcing a prepared configuration if the daemon has failed to switch to
// it in time. Otherwise this director would count the peers that did switch as members of its
// group, although it does not receive their verdicts.
func (c *Core) expireReload(now time.Time) {
	if c.self.PendingConfig != 0 && now.Sub(c.pendingReload.deadline) > reloadAgreementTimeout {
		c.self.PendingConfig, c.nextConfigRereadAt = 0, now.Add(configRereadInterval)
		c.updateGroup()
	}
}

// IsProposedByPeer reports whether a peer uses or prepares a configuration that this director
// does not use.
func (c *Core) IsProposedByPeer(id ConfigIdentity) bool {
	digest := c.reloadDigest(id)
	return digest != c.self.Config && slices.ContainsFunc(c.peers, func(p *peer) bool { return p.PendingConfig == digest || p.Config == digest })
}

// trackPeerReload compares two successive heartbeats of a peer, and notices when the peer
// prepares a reload or switches to the configuration that this director has prepared.
func (c *Core) trackPeerReload(old, h *Heartbeat) {
	if h.PendingConfig != 0 && h.PendingConfig != old.PendingConfig && h.PendingConfig != c.self.Config && h.PendingConfig != c.self.PendingConfig {
		c.changesSinceTick.ShouldRereadConfig = true
	}
	hasEndedSameReload := h.PendingConfig == 0 && old.PendingConfig == c.self.PendingConfig
	if old.Config == c.self.Config && (h.Config == c.self.PendingConfig || hasEndedSameReload) {
		c.pendingReload.hasPeerSwitched = true
	}
}

// requestRereadIfPeerDiffers makes the daemon read its file while a peer has another
// configuration. This director may have been out of reach at a reload, or may have received
// the file later.
func (c *Core) requestRereadIfPeerDiffers(now time.Time) {
	differs := func(p *peer) bool { return !c.isInGroup(p) }
	if c.isStartupDone && c.self.PendingConfig == 0 && !now.Before(c.nextConfigRereadAt) && slices.ContainsFunc(c.peers, differs) {
		c.changesSinceTick.ShouldRereadConfig, c.nextConfigRereadAt = true, now.Add(configRereadInterval)
	}
}

// Configure switches to a configuration with the given ConfigIdentity. Checks that are in both the
// old and the new configuration keep their verdicts. adopted has the weights that the servers
// have in the kernel now; see health.State.Adopted.
func (c *Core) Configure(config *health.Config, id ConfigIdentity, adopted map[health.Member]uint32, now time.Time) {
	agentFlags := c.AgentFlags()
	// A change of the servers from DNS also calls Configure, and must not cancel a reload that
	// waits for the peers.
	if next := c.reloadDigest(id); next != c.self.Config || next == c.self.PendingConfig {
		c.self.Config, c.self.PendingConfig = c.currentDigest(id), 0
	}
	c.configIdentity = id
	c.state = health.State{
		Drains: c.state.Drains, Forced: c.state.Forced, Adopted: adopted, Readmitted: c.state.Readmitted,
		Verdicts: make(map[health.TargetCheckID]health.Verdict, len(config.Probes)),
		Symptoms: map[health.TargetCheckID]health.Symptoms{},
		Loads:    map[health.Member]health.Load{},
		Quorate:  map[health.ServiceID]bool{},

		Primaries:       map[health.ServiceID]netip.AddrPort{},
		FormerPrimaries: map[health.ServiceID]netip.AddrPort{},
		SecondPrimaries: map[health.ServiceID][]netip.AddrPort{},
	}
	c.unconfirmedFailures = health.LoneVerdicts{}
	oldTable := c.table
	c.indexChecks(config.Probes)
	c.indexServices(config.Services)
	c.doubtServersOutOfUse(oldTable)
	for _, r := range c.store.records {
		if r.Kind < kindOrder && !c.applyRecord(r) {
			c.store.remove(r)
		}
	}
	for _, p := range c.checks {
		if p.isLoopback && p.verdict.value != "" {
			c.adoptVerdict(p, p.verdict)
		}
	}
	c.adoptPrimaries(now)
	c.restoreLoads(agentFlags, now)
	c.updateGroup()
	c.updateServerReachability()
	c.sendHeartbeats(now)
	c.recomputeEntries(now)
	c.changesSinceTick.TableChanged = true
}

func (c *Core) indexChecks(checks []*health.TargetCheck) {
	old := c.checksByID
	c.checks, c.checksByID = make([]*checkState, len(checks)), make(map[health.TargetCheckID]*checkState, len(checks))
	for i, configured := range checks {
		p := old[configured.ID]
		if p == nil {
			p = &checkState{sharedID: c.sharedID(configured.ID), isLoopback: IsLoopbackCheck(configured)}
		}
		p.TargetCheck = configured
		c.checks[i], c.checksByID[p.ID] = p, p
	}
	c.checksBySharedID = make(map[health.TargetCheckID]*checkState, len(c.configIdentity.sharedIDByCheckID))
	for id, shared := range c.configIdentity.sharedIDByCheckID {
		c.checksBySharedID[shared] = c.checksByID[id]
	}
	c.rekeyChecks()
	for _, p := range c.checks {
		p.dependentServers, p.loadGauges = nil, nil
	}
	c.openPolls = slices.DeleteFunc(c.openPolls, func(v *poll) bool { return c.checksByID[v.check.ID] == nil })
}

func (c *Core) indexServices(services []health.Service) {
	oldGauges := c.loadGaugesByKey
	c.loadGaugesByKey, c.servicesByQuorumKey = map[Key]*loadGauge{}, map[Key]*serviceState{}
	c.slowStartServicesByNote = map[string][]*serviceState{}
	c.services = nil
	c.staleServices = nil
	c.table = make(health.Table, len(services))
	for i := range services {
		s := &serviceState{Service: &services[i], tableEntry: &c.table[i]}
		s.tableEntry.Virtual = s.Virtual
		c.services = append(c.services, s)
		c.invalidateEntry(s)
		if s.SlowStart > 0 {
			value := readmissionNoteValue(s.ID)
			c.slowStartServicesByNote[value], s.hasNewReadmissionNote = append(c.slowStartServicesByNote[value], s), c.store.countByKind[kindNote] > 0
		}
		if s.HasOnePrimary {
			s.quorumKey = choiceKey(s.ID)
			c.servicesByQuorumKey[s.quorumKey] = s
		}
		if s.Hysteresis > 0 {
			s.quorumKey = recordKey(kindQuorum, s.ID.String())
			c.servicesByQuorumKey[s.quorumKey] = s
			// Until the group's record of the quorum arrives, assume that the service has its
			// quorum if the kernel was sending clients to its servers.
			c.state.Quorate[s.ID] = c.hadTrafficInKernel(s)
		}
		for j := range s.Servers {
			server := &s.Servers[j]
			for _, configured := range server.Probes {
				p := c.checksByID[configured.ID]
				s.hasLoopbackCheck = s.hasLoopbackCheck || p.isLoopback
				p.dependentServers = append(p.dependentServers, dependentServer{s, server})
				if p.Check.ReportsLoad() {
					c.addLoadGauge(p, server.Weight, oldGauges)
				}
			}
		}
	}
}
