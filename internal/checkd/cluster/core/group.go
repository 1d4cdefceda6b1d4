package core

import (
	"encoding/binary"
	"slices"

	"saru/health"
)

// A Duty is a probe that this director runs regularly.
type Duty struct {
	Probe *health.TargetCheck
	Phase float64 // This is a part of the interval, so that the directors take turns.
}

// Duties returns all probes of the configuration, and the gateway's.
func (c *Core) Duties() []Duty {
	duties := make([]Duty, 0, len(c.probes)+1)
	phase := float64(c.Rank("checks")) / float64(len(c.peers)+1)
	for _, p := range c.probes {
		duties = append(duties, Duty{p.TargetCheck, phase})
	}
	if c.gateway != nil {
		duties = append(duties, Duty{Probe: c.gateway})
	}
	return duties
}

// inGroup reports whether p uses this director's configuration. The group holds together
// while its members switch to the next one.
func (c *Core) inGroup(p *peer) bool {
	return c.hasSameConfig(p) || p.Next == c.self.Config || p.Config == c.self.Next
}

// hasSameConfig accepts both digests of an Identity, because the directors do not notice a
// peer of version 0.2.0 at the same moment.
func (c *Core) hasSameConfig(p *peer) bool {
	return p.Config == c.identity.shared || p.Config == c.identity.exact
}

func (c *Core) isolated() bool { return !slices.ContainsFunc(c.peers, c.inGroup) }

// regroup follows a change of the peers.
func (c *Core) regroup() {
	c.followVersions()
	group := append(slices.DeleteFunc(slices.Clone(c.peers), func(p *peer) bool { return !c.inGroup(p) }), c.self)
	if c.voters = slices.DeleteFunc(slices.Clone(group), func(p *peer) bool { return p.Blind }); len(c.voters) == 0 {
		c.voters = group
	}
	c.rejudge, c.news.Peers, c.news.Duties, c.urgent = true, true, true, true
	for _, v := range c.polls { // a new voter gets its time to answer
		v.deadline = c.lastBeat.Add(v.probe.answerTime())
	}
	c.touchQuorums()
}

// score is the rendezvous hash, which orders the directors differently for each subject.
// The mixing is the finalizer of SplitMix64.
func (p *peer) score(id [16]byte) uint64 {
	x := p.seed ^ binary.BigEndian.Uint64(id[:])
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// leads reports whether this director writes a value that must have one writer. That is the
// voter with the highest score, among those that are not skipped. skip may be nil.
func (c *Core) leads(id [16]byte, skip func(*peer) bool) bool {
	return slices.Contains(c.voters, c.self) && !slices.ContainsFunc(c.voters, func(p *peer) bool {
		return p.score(id) > c.self.score(id) && (skip == nil || !skip(p))
	})
}
