package core

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/cespare/xxhash/v2"

	"saru/health"
)

// An Identity is how directors name a configuration and its probes to each other.
//
// A check's source and interface belong to one director, so they do not count. They do count
// for version 0.2.0, and while a director of that version is heard, all use its exact names.
type Identity struct {
	exact, shared uint64                                        // These digests are equal unless a check has a source or an interface.
	sharedIDs     map[health.TargetCheckID]health.TargetCheckID // These probes have a source or an interface.
}

// Identify returns the identity of a configuration.
func Identify(config *health.Config) Identity {
	id := Identity{exact: Digest(config), sharedIDs: shareIDs(config.Probes)}
	ids := id.sharedIDs
	if config.Template != nil {
		ids = shareIDs(config.Template.Probes)
	}
	if id.shared = id.exact; len(ids) > 0 {
		id.shared = digest(config, ids)
	}
	return id
}

// shareIDs returns the IDs that probes would have without their source and interface.
// Probes that differ in nothing else, such as those over two links, are numbered in their order.
func shareIDs(probes []*health.TargetCheck) map[health.TargetCheckID]health.TargetCheckID {
	isBound := func(p *health.TargetCheck) bool { return p.Check.Source.IsValid() || p.Check.Interface != "" }
	if !slices.ContainsFunc(probes, isBound) {
		return nil
	}
	ids, taken := map[health.TargetCheckID]health.TargetCheckID{}, map[health.TargetCheckID]bool{}
	for _, p := range probes {
		taken[p.ID] = true
	}
	probers := map[*health.Check]*health.TargetCheckBuilder{}
	for _, p := range probes {
		if !isBound(p) {
			continue
		}
		if probers[p.Check] == nil {
			unbound := *p.Check
			unbound.Source, unbound.Interface = netip.Addr{}, ""
			probers[p.Check] = &health.TargetCheckBuilder{Check: &unbound}
		}
		same, err := probers[p.Check].ForTarget(p.Target, p.Service)
		if p.Tunnel != nil {
			same, err = probers[p.Check].ForPath(health.Real{Addr: p.Target, Forward: health.Tunneling, Tunnel: *p.Tunnel}, p.Service)
		}
		if err != nil { // the probe keeps its own ID
			continue
		}
		for taken[same.ID] {
			same.ID = keyOf(kindVerdict, string(same.ID[:])).ID
		}
		ids[p.ID], taken[same.ID] = same.ID, true
	}
	return ids
}

// Digest identifies all of a configuration that the table depends on, as version 0.2.0 does.
// Names and the order of the services do not count. It is never 0.
func Digest(config *health.Config) uint64 { return digest(config, nil) }

// digest lists the fields one by one, since directors of different versions must agree.
func digest(config *health.Config, sharedIDs map[health.TargetCheckID]health.TargetCheckID) (sum uint64) {
	if config.Template != nil {
		config = config.Template
	}
	var b []byte
	for i := range config.Services {
		s := &config.Services[i]
		b = fmt.Appendln(b[:0], s.ID, s.Scheduler, uint8(s.Flags), s.OnePacket, int64(s.Persistent), s.Netmask.AsSlice(), s.Engine,
			s.FailOpen, s.Quorum, s.Hysteresis, int64(s.SlowStart), s.ByLoad, len(s.Servers))
		for _, server := range s.Servers {
			b = append(appendReal(b, &server.Real), packFlags(server.Quiesce), byte(len(server.Probes)))
			for _, p := range server.Probes {
				id, isBound := sharedIDs[p.ID]
				if !isBound {
					id = p.ID
				}
				b = append(b, id[:]...)
			}
		}
		if s.Fallback != nil {
			b = appendReal(b, s.Fallback)
		}
		sum += xxhash.Sum64(b)
	}
	return sum | 1
}

func appendReal(b []byte, r *health.Real) []byte {
	b = append(append(r.Addr.AppendTo(b), r.Tunnel.Type...), r.Tunnel.Checksum...)
	for _, n := range [...]uint32{uint32(r.Forward), uint32(r.Tunnel.Port), r.Weight, r.Upper, r.Lower} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return b
}

func (c *Core) digestOf(id Identity) uint64 {
	if c.exactNames {
		return id.exact
	}
	return id.shared
}

// nextDigest returns the digest that announces a reload. If only sources or interfaces change, it is
// the current one with a bit flipped, so that the peers still read their files.
func (c *Core) nextDigest(id Identity) uint64 {
	if c.digestOf(id) == c.self.Config && id.exact != c.identity.exact {
		return c.self.Config ^ 2
	}
	return c.digestOf(id)
}

func (c *Core) sharedID(id health.TargetCheckID) health.TargetCheckID {
	if shared, isBound := c.identity.sharedIDs[id]; isBound && !c.exactNames {
		return shared
	}
	return id
}

// findProbe returns the probe that a peer means by either of its IDs, or nil.
func (c *Core) findProbe(id health.TargetCheckID) *probe { return cmp.Or(c.byID[id], c.bySharedID[id]) }

// followVersions changes the names when the first director of version 0.2.0 comes, or the last
// one goes.
func (c *Core) followVersions() {
	exact := slices.ContainsFunc(c.peers, func(p *peer) bool { return !p.ChecksAll })
	if exact == c.exactNames {
		return
	}
	c.exactNames = exact
	if c.self.Config = c.digestOf(c.identity); c.self.Next != 0 {
		c.self.Next = c.nextDigest(c.reload.next)
	}
	c.renameProbes()
}

// renameProbes gives each probe its current shared ID, and moves its verdict and its loads to the
// new keys. One probe may take the ID that another has just had.
func (c *Core) renameProbes() {
	var moved []record
	move := func(from, to Key) {
		if r := c.store.records[from]; r != nil {
			c.store.remove(r)
			r.Key = to
			moved = append(moved, *r)
		}
	}
	gauges := make(map[Key]*gauge, len(c.gauges))
	for _, p := range c.probes {
		if id := c.sharedID(p.ID); id != p.sharedID {
			move(p.key(), Key{Kind: kindVerdict, ID: id})
			for _, g := range p.gauges {
				move(g.key, gaugeKey(id, g.weight))
				g.key = gaugeKey(id, g.weight)
			}
			p.sharedID = id
		}
		for _, g := range p.gauges {
			gauges[g.key] = g
		}
	}
	for _, r := range moved {
		c.store.put(r)
	}
	c.gauges = gauges
}
