package gossip

import (
	"encoding/json"
	"fmt"
	"net/netip"

	"github.com/hashicorp/memberlist"
)

// NotifyAlive implements memberlist.AliveDelegate. It refuses the members of other shares. They
// meet at one port while directors have different lists of shares, because ports go by a share's
// rank. The label cannot keep them apart, since released versions must be able to join.
func (node *Node) NotifyAlive(n *memberlist.Node) error {
	var m metadata
	// handleEvent reports metadata that cannot be read.
	_ = json.Unmarshal(n.Meta, &m)
	addr, _ := netip.AddrFromSlice(n.Addr)
	node.mu.Lock()
	own, knownAt := node.ownMeta.ShareID, node.knownAddrByName[n.Name]
	_, isMember := node.peersByName[n.Name]
	node.mu.Unlock()
	if m.ShareID == 0 || own == 0 || m.ShareID == own {
		return nil
	}
	// A member that restarts at once with another share goes on answering pings, so memberlist
	// would keep its old metadata for ever.
	if isMember && knownAt == netip.AddrPortFrom(addr.Unmap(), n.Port) {
		node.queueEvent(memberlist.NodeLeave, n)
	}
	return fmt.Errorf("it is a member of share %d, not %d", m.ShareID, own)
}
