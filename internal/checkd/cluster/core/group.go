package core

import (
	"encoding/binary"
	"slices"

	"saru/health"
)

// A ScheduledCheck is a check that this director runs regularly.
type ScheduledCheck struct {
	TargetCheck *health.TargetCheck
	// Phase shifts the runs by a fraction of the interval, so that the directors take turns.
	Phase float64
}

// ScheduledChecks returns all checks of the configuration, and the gateway's.
func (c *Core) ScheduledChecks() []ScheduledCheck {
	scheduled := make([]ScheduledCheck, 0, len(c.checks)+1)
	phase := float64(c.JobRank("checks")) / float64(len(c.peers)+1)
	for _, p := range c.checks {
		scheduled = append(scheduled, ScheduledCheck{p.TargetCheck, phase})
	}
	if c.gatewayCheck != nil {
		scheduled = append(scheduled, ScheduledCheck{TargetCheck: c.gatewayCheck})
	}
	return scheduled
}

// isInGroup reports whether p uses this director's configuration. During a reload a peer also
// counts if one of the two directors already uses the configuration that the other has
// prepared.
func (c *Core) isInGroup(p *peer) bool {
	return c.hasSameConfig(p) || p.PendingConfig == c.self.Config || p.Config == c.self.PendingConfig
}

// hasSameConfig reports whether p announces this director's configuration, by either of the
// two digests of its ConfigIdentity. Both count, because the directors change digests at different
// moments when a peer of version 0.2.0 comes or goes.
func (c *Core) hasSameConfig(p *peer) bool {
	return p.Config == c.configIdentity.digestWithoutSources || p.Config == c.configIdentity.digestWithSources
}

// isAlone reports whether no peer is in this director's group.
func (c *Core) isAlone() bool { return !slices.ContainsFunc(c.peers, c.isInGroup) }

// updateGroup recomputes the voters after a change of the peers or of their configurations.
func (c *Core) updateGroup() {
	c.adaptToPeerVersions()
	group := append(slices.DeleteFunc(slices.Clone(c.peers), func(p *peer) bool { return !c.isInGroup(p) }), c.self)
	c.voters = slices.DeleteFunc(slices.Clone(group), func(p *peer) bool { return p.CannotReachServers })
	if len(c.voters) == 0 {
		c.voters = group
	}
	c.isReachabilityStale = true
	c.changesSinceTick.PeersChanged = true
	c.changesSinceTick.ScheduleChanged = true
	c.needsTick = true
	// A new voter must get its full time to answer the open polls.
	for _, v := range c.openPolls {
		v.deadline = c.lastHeartbeatAt.Add(v.check.pollTimeout())
	}
	c.invalidateHysteresisEntries()
}

// rendezvousScore is a hash that orders the directors differently for each ID. The mixing is
// the finalizer of SplitMix64.
func (p *peer) rendezvousScore(id [16]byte) uint64 {
	x := p.hashSeed ^ binary.BigEndian.Uint64(id[:])
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// isElectedWriter reports whether this director is the one that writes the shared value with
// this ID, such as a server's load. That is the voter with the highest rendezvous hash for the
// ID, among those for which skip is false. skip may be nil.
func (c *Core) isElectedWriter(id [16]byte, skip func(*peer) bool) bool {
	return slices.Contains(c.voters, c.self) && !slices.ContainsFunc(c.voters, func(p *peer) bool {
		return p.rendezvousScore(id) > c.self.rendezvousScore(id) && (skip == nil || !skip(p))
	})
}
