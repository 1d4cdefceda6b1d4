package settings

import (
	"bytes"
	"fmt"
	"net/netip"

	"saru/internal/config"
)

// Several shares have only their process in common. Each has its own heartbeats, gossip,
// ports, master, table, lease and control socket. So a fault in one never opens
// another's bucket. The share with the lowest id uses the configured ports and socket,
// and answers for all.

const (
	// MaxShares is how many shares a cluster can have.
	MaxShares = 16
	// portsPerShare is the distance between two shares' ports: each has one for gossip and one
	// for heartbeats. The same step makes the metrics skip syncd's port.
	portsPerShare = 2
)

// assignOwnEndpoints gives a share after the first its own ports and control socket.
func (s *Share) assignOwnEndpoints() error {
	by := s.index * portsPerShare
	move := func(key string, at netip.AddrPort) (netip.AddrPort, error) {
		if int(at.Port())+by > 65534 {
			return at, config.Invalidf("%s = %q: share %d takes the ports from %d on; use a lower one", key, at, s.ID, int(at.Port())+by)
		}
		return netip.AddrPortFrom(at.Addr(), at.Port()+uint16(by)), nil
	}
	var err error
	if s.Bind, err = move("cluster.bind", s.Bind); err != nil {
		return err
	}
	for i := range s.Join {
		if s.Join[i], err = move("cluster.join", s.Join[i]); err != nil {
			return err
		}
	}
	if at, perr := netip.ParseAddrPort(s.Metrics); perr == nil {
		if at, err = move("control.metrics", at); err != nil {
			return err
		}
		s.Metrics = at.String()
	}
	s.Socket = fmt.Sprintf("%s.%d", s.Socket, s.ID)
	return nil
}

// checkNoConflict refuses two shares with the same id or MAC, or with overlapping addresses.
func checkNoConflict(a, b *Share) error {
	if a.ID == b.ID {
		return config.Invalidf("share.id = %d names two shares; give each its own", a.ID)
	}
	for _, v := range a.VIPs {
		for _, w := range b.VIPs {
			if v.Overlaps(w) {
				return config.Invalidf("share.addresses: %s of share %d and %s of share %d overlap", VIPText(v), a.ID, VIPText(w), b.ID)
			}
		}
	}
	// Shares on one interface may all use that interface's own MAC.
	if len(a.MAC) > 0 && !(a.Mode.UsesOwnMAC() && b.Mode.UsesOwnMAC()) && bytes.Equal(a.MAC, b.MAC) {
		return config.Invalidf("share.mac = %q is used by shares %d and %d; give each its own", a.MAC, a.ID, b.ID)
	}
	return checkNoInsideConflict(a, b)
}

// checkNoInsideConflict refuses overlapping insides. A reply's source and gateway must
// identify its share.
func checkNoInsideConflict(a, b *Share) error {
	for _, pair := range [][2]*Share{{a, b}, {b, a}} {
		in, other := pair[0].Inside, pair[1]
		if in == nil {
			continue
		}
		if bytes.Equal(in.MAC, other.MAC) {
			return config.Invalidf("share.inside.mac = %q of share %d is share.mac of share %d; give each its own", in.MAC, pair[0].ID, other.ID)
		}
		for _, n := range in.Networks {
			for _, v := range other.VIPs {
				if n.Overlaps(v) {
					return config.Invalidf("share.inside.networks = %q of share %d: the virtual address %s of share %d is in it", n, pair[0].ID, VIPText(v), other.ID)
				}
			}
		}
	}
	if a.Inside == nil || b.Inside == nil {
		return nil
	}
	if a.Inside.Address == b.Inside.Address || bytes.Equal(a.Inside.MAC, b.Inside.MAC) {
		return config.Invalidf("share.inside: shares %d and %d have one gateway, %v at %v and %v at %v; give each its own address and MAC",
			a.ID, b.ID, a.Inside.Address, a.Inside.MAC, b.Inside.Address, b.Inside.MAC)
	}
	for _, n := range a.Inside.Networks {
		for _, m := range b.Inside.Networks {
			if n.Overlaps(m) {
				return config.Invalidf("share.inside.networks: %v of share %d and %v of share %d overlap; a real server's network belongs to one share", n, a.ID, m, b.ID)
			}
		}
	}
	return nil
}
