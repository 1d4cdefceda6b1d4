package core

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cespare/xxhash/v2"

	"saru/health"
	"saru/internal/check/checkspec"
)

// A ConfigIdentity holds the digests and check IDs by which directors refer to a configuration and
// its checks in their datagrams.
//
// A check's source address and interface differ between directors, so the shared digest and
// IDs leave them out. Version 0.2.0 includes them. While a peer runs that version, all
// directors therefore use the exact digest and IDs, which include them too.
type ConfigIdentity struct {
	// digestWithSources covers the checks' sources and interfaces, and digestWithoutSources
	// leaves them out. The two are equal unless a check has a source or an interface.
	digestWithSources, digestWithoutSources uint64
	// unsharedDigest covers what the checks' IDs leave out: retry intervals, and verify = false. It is
	// never sent.
	unsharedDigest uint64
	// sharedIDByCheckID maps the ID of each check with a source or an interface to its shared ID.
	sharedIDByCheckID map[health.TargetCheckID]health.TargetCheckID
}

// IdentifyConfig returns the identity of a configuration.
func IdentifyConfig(config *health.Config) ConfigIdentity {
	id := ConfigIdentity{digestWithSources: ConfigDigest(config), sharedIDByCheckID: computeSharedIDs(config.Probes)}
	ids := id.sharedIDByCheckID
	if config.Template != nil {
		ids = computeSharedIDs(config.Template.Probes)
	}
	for _, p := range cmp.Or(config.Template, config).Probes {
		id.unsharedDigest += binary.BigEndian.Uint64(p.ID[:]) * uint64(p.Check.RetryInterval)
		if checkspec.TLSOf(p.Check).WaivesVerification() {
			id.unsharedDigest += binary.BigEndian.Uint64(p.ID[8:])
		}
	}
	id.digestWithoutSources = id.digestWithSources
	if len(ids) > 0 {
		id.digestWithoutSources = computeDigest(config, ids)
	}
	return id
}

// computeSharedIDs returns the IDs that checks would have without their source and interface.
// Checks that differ in nothing else, such as those over two links, are numbered in their
// order.
func computeSharedIDs(checks []*health.TargetCheck) map[health.TargetCheckID]health.TargetCheckID {
	isBound := func(p *health.TargetCheck) bool { return p.Check.Source.IsValid() || p.Check.Interface != "" }
	if !slices.ContainsFunc(checks, isBound) {
		return nil
	}
	ids, taken := map[health.TargetCheckID]health.TargetCheckID{}, map[health.TargetCheckID]bool{}
	for _, p := range checks {
		taken[p.ID] = true
	}
	builders := map[*health.Check]*health.TargetCheckBuilder{}
	for _, p := range checks {
		if !isBound(p) {
			continue
		}
		if builders[p.Check] == nil {
			unbound := *p.Check
			unbound.Source, unbound.Interface = netip.Addr{}, ""
			builders[p.Check] = &health.TargetCheckBuilder{Check: &unbound}
		}
		same, err := builders[p.Check].ForTarget(p.Target, p.Service)
		if p.Tunnel != nil {
			same, err = builders[p.Check].ForPath(health.Real{Addr: p.Target, Forward: health.Tunneling, Tunnel: *p.Tunnel}, p.Service)
		}
		// After an error the check keeps its own ID.
		if err != nil {
			continue
		}
		for taken[same.ID] {
			same.ID = recordKey(kindVerdict, string(same.ID[:])).ID
		}
		ids[p.ID], taken[same.ID] = same.ID, true
	}
	return ids
}

// ConfigDigest returns a hash of every part of a configuration that the IPVS table depends on,
// computed as version 0.2.0 does. Names and the order of the services do not count. It is
// never 0.
func ConfigDigest(config *health.Config) uint64 { return computeDigest(config, nil) }

// computeDigest hashes a configuration, with the IDs in sharedIDs in place of the checks' own.
// It names each field explicitly, so that a new field cannot change the digest between
// versions.
func computeDigest(config *health.Config, sharedIDs map[health.TargetCheckID]health.TargetCheckID) (sum uint64) {
	if config.Template != nil {
		config = config.Template
	}
	var b []byte
	for i := range config.Services {
		s := &config.Services[i]
		scheduler := s.Scheduler
		if s.IsSchedulerForSlowStart {
			// The same file must have the same digest on a director of 0.6.0, which uses wlc for it.
			scheduler = "wlc"
		}
		b = fmt.Appendln(b[:0], s.ID, scheduler, uint8(s.Flags), s.OnePacket, int64(s.Persistent), s.Netmask.AsSlice(), s.Engine,
			s.FailOpen, s.Quorum, s.Hysteresis, int64(s.SlowStart), s.ByLoad, len(s.Servers))
		for _, server := range s.Servers {
			b = append(appendRealServer(b, &server.Real), packFlags(server.Quiesce), byte(len(server.Probes)))
			for _, p := range server.Probes {
				id, isBound := sharedIDs[p.ID]
				if !isBound {
					id = p.ID
				}
				b = append(b, id[:]...)
			}
		}
		if s.Fallback != nil {
			b = appendRealServer(b, s.Fallback)
		}
		if s.HasOnePrimary {
			b = append(b, "primary"...)
		}
		if s.EndsConnections {
			b = append(b, "end_connections"...)
		}
		sum += xxhash.Sum64(b)
	}
	return sum | 1
}

func appendRealServer(b []byte, r *health.Real) []byte {
	b = append(append(r.Addr.AppendTo(b), r.Tunnel.Type...), r.Tunnel.Checksum...)
	for _, n := range [...]uint32{uint32(r.Forward), uint32(r.Tunnel.Port), r.Weight, r.Upper, r.Lower} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return b
}

// currentDigest returns the digest of id that the present peers understand.
func (c *Core) currentDigest(id ConfigIdentity) uint64 {
	if c.usesOlderReleaseIDs {
		return id.digestWithSources
	}
	return id.digestWithoutSources
}

// reloadDigest returns the digest that announces a reload. If only sources, interfaces or unshared
// keys change, it is the current one with a bit flipped, so that the peers still read their files.
func (c *Core) reloadDigest(id ConfigIdentity) uint64 {
	hasChanged := id.digestWithSources != c.configIdentity.digestWithSources || id.unsharedDigest != c.configIdentity.unsharedDigest
	if c.currentDigest(id) == c.self.Config && hasChanged {
		return c.self.Config ^ 2
	}
	return c.currentDigest(id)
}

func (c *Core) sharedID(id health.TargetCheckID) health.TargetCheckID {
	if shared, isBound := c.configIdentity.sharedIDByCheckID[id]; isBound && !c.usesOlderReleaseIDs {
		return shared
	}
	return id
}

// findCheck returns the check that a peer means by either of its IDs, or nil.
func (c *Core) findCheck(id health.TargetCheckID) *checkState {
	return cmp.Or(c.checksByID[id], c.checksBySharedID[id])
}

// adaptToPeerVersions switches to the exact IDs when the first director of version 0.2.0
// comes, and back to the shared IDs when the last one goes.
func (c *Core) adaptToPeerVersions() {
	exact := slices.ContainsFunc(c.peers, func(p *peer) bool { return !p.RunsAllChecks })
	if exact == c.usesOlderReleaseIDs {
		return
	}
	c.usesOlderReleaseIDs = exact
	c.self.Config = c.currentDigest(c.configIdentity)
	if c.self.PendingConfig != 0 {
		c.self.PendingConfig = c.reloadDigest(c.pendingReload.next)
	}
	c.rekeyChecks()
}

// rekeyChecks gives each check the ID that the present peers expect, and moves its verdict and
// load records to the keys for that ID. All records are removed before any is put back,
// because one check's new ID may be another's old one.
func (c *Core) rekeyChecks() {
	var moved []record
	move := func(from, to Key) {
		if r := c.store.records[from]; r != nil {
			c.store.remove(r)
			r.Key = to
			moved = append(moved, *r)
		}
	}
	gauges := make(map[Key]*loadGauge, len(c.loadGaugesByKey))
	for _, p := range c.checks {
		if id := c.sharedID(p.ID); id != p.sharedID {
			move(p.verdictKey(), Key{Kind: kindVerdict, ID: id})
			for _, g := range p.loadGauges {
				move(g.recordKey, loadRecordKey(id, g.configuredWeight))
				g.recordKey = loadRecordKey(id, g.configuredWeight)
			}
			p.sharedID = id
		}
		for _, g := range p.loadGauges {
			gauges[g.recordKey] = g
		}
	}
	for _, r := range moved {
		c.store.put(r)
	}
	c.loadGaugesByKey = gauges
}
