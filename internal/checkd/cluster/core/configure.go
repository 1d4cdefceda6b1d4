package core

import (
	"slices"
	"time"

	"saru/health"
)

const (
	// reloadAgreementTimeout is how long a reload waits for all peers to load the same new
	// configuration. After that this director switches without them.
	reloadTimeout = 5 * time.Second

	// configRereadInterval is how often a director reads its configuration file again while a
	// peer uses a different configuration.
	rereadInterval = 10 * time.Second
)

// A pendingReload is a reload that waits for the peers to read the same file.
type pendingReload struct {
	next     Identity
	deadline time.Time
	// hasPeerSwitched is true once a peer has switched to the next configuration.
	hasPeerSwitched bool
}

// PrepareReload announces that this director is ready to switch to another configuration.
func (c *Core) PrepareReload(next Identity, now time.Time) {
	c.self.Next, c.reload = c.nextDigest(next), pendingReload{next: next, deadline: now.Add(reloadTimeout)}
	c.updateGroup()
	c.sendHeartbeats(now)
}

// IsReloadAgreed reports whether it is time to switch to the prepared configuration.
func (c *Core) IsReloadAgreed(now time.Time) bool {
	next := c.self.Next
	lags := func(p *peer) bool { return p.Config != next && p.Next != next }
	return c.reload.hasPeerSwitched || !now.Before(c.reload.deadline) || !slices.ContainsFunc(c.peers, lags)
}

// expireReload stops announcing a prepared configuration if the daemon has failed to switch to
// it in time. Otherwise this director would count the peers that did switch as members of its
// group, although it does not receive their verdicts.
func (c *Core) expireReload(now time.Time) {
	if c.self.Next != 0 && now.Sub(c.reload.deadline) > reloadTimeout {
		c.self.Next, c.nextRereadAt = 0, now.Add(rereadInterval)
		c.updateGroup()
	}
}

// IsProposedByPeer reports whether a peer uses or prepares a configuration that this director
// does not use.
func (c *Core) IsProposedByPeer(id Identity) bool {
	digest := c.nextDigest(id)
	return digest != c.self.Config && slices.ContainsFunc(c.peers, func(p *peer) bool { return p.Next == digest || p.Config == digest })
}

// trackPeerReload compares two successive heartbeats of a peer, and notices when the peer
// prepares a reload or switches to the configuration that this director has prepared.
func (c *Core) trackPeerReload(old, h *Heartbeat) {
	if h.Next != 0 && h.Next != old.Next && h.Next != c.self.Config && h.Next != c.self.Next {
		c.changes.Reread = true
	}
	if (h.Config == c.self.Next || h.Next == 0 && old.Next == c.self.Next) && old.Config == c.self.Config {
		c.reload.hasPeerSwitched = true
	}
}

// requestRereadIfPeerDiffers makes the daemon read its file while a peer has another
// configuration. This director may have been out of reach at a reload, or may have received
// the file later.
func (c *Core) requestRereadIfPeerDiffers(now time.Time) {
	differs := func(p *peer) bool { return !c.isInGroup(p) }
	if c.isStartupDone && c.self.Next == 0 && !now.Before(c.nextRereadAt) && slices.ContainsFunc(c.peers, differs) {
		c.changes.Reread, c.nextRereadAt = true, now.Add(rereadInterval)
	}
}

// Configure switches to a configuration with the given Identity. Checks that are in both the
// old and the new configuration keep their verdicts. adopted has the weights that the servers
// have in the kernel now; see health.State.Adopted.
func (c *Core) Configure(config *health.Config, id Identity, adopted map[health.Member]uint32, now time.Time) {
	agentFlags := c.AgentFlags()
	// A change of the servers from DNS also calls Configure, and must not cancel a reload that
	// waits for the peers.
	if next := c.nextDigest(id); next != c.self.Config || next == c.self.Next {
		c.self.Config, c.self.Next = c.currentDigest(id), 0
	}
	c.identity = id
	c.state = health.State{
		Drains: c.state.Drains, Forced: c.state.Forced, Adopted: adopted, Readmitted: c.state.Readmitted,
		Verdicts: make(map[health.TargetCheckID]health.Verdict, len(config.Probes)),
		Loads:    map[health.Member]health.Load{},
		Quorate:  map[health.ServiceID]bool{},
	}
	c.loneVerdicts = health.LoneVerdicts{}
	c.indexChecks(config.Probes)
	c.indexServices(config.Services)
	for _, r := range c.store.records {
		if r.Kind < kindOrder && !c.applyRecord(r) {
			c.store.remove(r)
		}
	}
	for _, p := range c.checks {
		if p.isLocal && p.verdict.value != "" {
			c.adoptVerdict(p, p.verdict)
		}
	}
	c.resumeLoads(agentFlags, now)
	c.updateGroup()
	c.updateBlindness()
	c.sendHeartbeats(now)
	c.recomputeEntries(now)
	c.changes.Table = true
}

func (c *Core) indexChecks(checks []*health.TargetCheck) {
	old := c.checksByID
	c.checks, c.checksByID = make([]*checkState, len(checks)), make(map[health.TargetCheckID]*checkState, len(checks))
	for i, configured := range checks {
		p := old[configured.ID]
		if p == nil {
			p = &checkState{sharedID: c.sharedID(configured.ID), isLocal: IsLocal(configured)}
		}
		p.TargetCheck = configured
		c.checks[i], c.checksByID[p.ID] = p, p
	}
	c.checksBySharedID = make(map[health.TargetCheckID]*checkState, len(c.identity.sharedIDs))
	for id, shared := range c.identity.sharedIDs {
		c.checksBySharedID[shared] = c.checksByID[id]
	}
	c.rekeyChecks()
	for _, p := range c.checks {
		p.dependents, p.gauges = nil, nil
	}
	c.polls = slices.DeleteFunc(c.polls, func(v *poll) bool { return c.checksByID[v.check.ID] == nil })
}

func (c *Core) indexServices(services []health.Service) {
	oldGauges := c.gauges
	c.gauges, c.servicesByQuorumKey = map[Key]*loadGauge{}, map[Key]*service{}
	c.slowStartServices = map[string][]*service{}
	c.services, c.staleServices, c.table = nil, nil, make(health.Table, len(services))
	for i := range services {
		s := &service{Service: &services[i], entry: &c.table[i]}
		s.entry.Virtual = s.Virtual
		c.services = append(c.services, s)
		c.invalidateEntry(s)
		if s.SlowStart > 0 {
			value := readmissionNoteValue(s.ID)
			c.slowStartServices[value], s.hasNewReadmissionNote = append(c.slowStartServices[value], s), c.store.countByKind[kindNote] > 0
		}
		if s.Hysteresis > 0 {
			s.quorumKey = recordKey(kindQuorum, s.ID.String())
			c.servicesByQuorumKey[s.quorumKey] = s
			// Until the group's record of the quorum arrives, assume that the service has its
			// quorum if the kernel was sending clients to its servers.
			c.state.Quorate[s.ID] = c.wasServing(s)
		}
		for j := range s.Servers {
			server := &s.Servers[j]
			for _, configured := range server.Probes {
				p := c.checksByID[configured.ID]
				s.hasLocalCheck = s.hasLocalCheck || p.isLocal
				if p.dependents = append(p.dependents, dependent{s, server}); p.Check.ReportsLoad() {
					c.addGauge(p, server.Weight, oldGauges)
				}
			}
		}
	}
}
