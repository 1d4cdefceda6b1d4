package settings

import (
	"net/netip"

	"saru/internal/interdaemon/inherit"
)

// inheritFrom returns the values of saru.toml, or nil if syncd takes nothing from that file.
func (f *File) inheritFrom(saru *inherit.File) (*inherit.Values, error) {
	if f.namesDirectors() && !saru.Expects("syncd", true) || !saru.Exists() {
		return nil, nil
	}
	return saru.Values("syncd")
}

// namesDirectors reports whether the file itself says how the other directors are reached.
func (f *File) namesDirectors() bool { return f.Sync.Interface != "" || len(f.Sync.Peers) > 0 }

// fillInherited sets the keys that the file at path leaves open, and returns where each value
// comes from. v may be nil.
func (f *File) fillInherited(path string, v *inherit.Values) []inherit.Origin {
	directors := inherit.At(inherit.Join(f.Sync.Peers), "sync.peers", path)
	if len(f.Sync.Peers) == 0 && f.Sync.Interface != "" {
		directors = inherit.At("by multicast on "+f.Sync.Interface, "sync.interface", path)
	}
	key := inherit.Choose("key", inherit.At(f.Sync.KeyFile, "sync.key_file", path), v.KeyFileOrigin(), DefaultFile().Sync.KeyFile)
	node := inherit.Choose("name", inherit.At(f.Sync.Node, "sync.node", path), v.NodeOrigin(), "")
	f.Sync.KeyFile, f.Sync.Node = key.Value, node.Value
	return []inherit.Origin{inherit.Choose("directors", directors, v.DirectorsOrigin(), "this one alone"), key, node}
}

// inheritPeers makes the nodes of saru.toml the peers. syncd then uses saru's own address, since
// that is where the other directors send to.
func (s *Settings) inheritPeers() {
	s.UDP.OwnAddrs = s.InheritedDirectors.OwnAddrs
	s.UDP.Peers = s.PeersAt(s.InheritedDirectors.Nodes)
}

// PeersAt returns the addresses of the syncds on the given directors.
func (s *Settings) PeersAt(directors []netip.Addr) (peers []netip.AddrPort) {
	for _, host := range directors {
		peers = append(peers, netip.AddrPortFrom(host, s.UDP.Group.Port()))
	}
	return peers
}
