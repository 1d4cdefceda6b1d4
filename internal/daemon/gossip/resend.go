package gossip

import "math/rand/v2"

// resendMetadata sends metadata that may be unsent to one member over TCP. That member passes it on.
//
// memberlist can lose a broadcast before it has sent it once: its queue reuses ids, so another
// member's message of the same length may replace it (hashicorp/memberlist, pull request 263).
// memberlist itself would repair that only after about 30 s.
func (node *Node) resendMetadata() {
	if !node.swapMayBeUnsent(false) {
		return
	}
	addrs := mapValues(node.memberAddrs())
	if len(addrs) == 0 {
		// A member that joins gets the whole state.
		return
	}
	// Joining a member again only exchanges the state with it.
	at := addrs[rand.N(len(addrs))].String()
	if _, err := node.list.Join([]string{at}); err != nil {
		node.log.Debug("gossip: cannot resend the metadata", "to", at, "err", err)
		node.swapMayBeUnsent(true)
	}
}

func (node *Node) swapMayBeUnsent(value bool) (was bool) {
	node.mu.Lock()
	defer node.mu.Unlock()
	was, node.mayBeUnsent = node.mayBeUnsent, value
	return was
}
