package settings

import (
	"slices"

	"saru/internal/config"
)

// nodeName returns this node's name. s.Bind must be set, and s.Node must hold cluster.node or
// the host name. The bare host name is enough for a cluster of one. It is also kept if
// cluster.voters lists it, since the others count this node's vote by that name.
func (f *File) nodeName(s *Share) string {
	if c := &f.Cluster; c.Node != "" || c.Bind == "" || slices.Contains(c.Voters, s.Node) {
		return s.Node
	}
	return config.DefaultNodeName(s.Node, s.Bind.Addr())
}
