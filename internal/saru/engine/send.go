package engine

import (
	"maps"
	"net/netip"

	"saru/membership"
)

// maxPeers bounds the nodes that heartbeats are sent to.
const maxPeers = 64

// recordPeerAddr records a node's UDP address.
func (e *Engine) recordPeerAddr(id membership.NodeID, at netip.AddrPort) {
	if peer, room := e.lookUpPeer(id); room {
		peer.addr = at
		e.peers[id] = peer
	}
}

// recordPeerMAC records a node's MAC.
func (e *Engine) recordPeerMAC(id membership.NodeID, mac []byte) {
	if peer, room := e.lookUpPeer(id); room {
		peer.lastFrameAt = e.now()
		copy(peer.mac[:], mac)
		e.peers[id] = peer
	}
}

// lookUpPeer returns a node's addresses, and whether the table has room for them. A full table
// evicts the nodes that are not heard, because replaced hosts have new names.
func (e *Engine) lookUpPeer(id membership.NodeID) (peer peerAddr, room bool) {
	peer, known := e.peers[id]
	if !known && len(e.peers) >= maxPeers {
		heard := map[membership.NodeID]bool{}
		for _, m := range e.core.Snapshot(e.now()).Members {
			heard[m.Node] = m.Heard
		}
		maps.DeleteFunc(e.peers, func(id membership.NodeID, _ peerAddr) bool { return !heard[id] })
	}
	return peer, known || len(e.peers) < maxPeers
}

// send sends m to one node, or to all nodes on all paths if to is 0.
func (e *Engine) send(to membership.NodeID, m membership.Message) {
	e.sendBuf = m.Append(e.sendBuf[:0])
	if to != 0 {
		e.sendOne(to, e.sendBuf)
		return
	}
	at := append(e.destinations[:0], e.seeds...)
	for _, peer := range e.peers {
		if peer.addr.IsValid() {
			at = append(at, peer.addr)
		}
	}
	at = removeDuplicates(at)
	e.destinations = at
	for _, p := range e.paths {
		p.Send(e.sendBuf, at)
	}
}

// sendOne sends a message to one node: to its address, and in a frame to its MAC. It uses the
// shared MAC and the multicast group only while no frames arrive from that node, because every
// node would have to decrypt every ack on those paths.
func (e *Engine) sendOne(to membership.NodeID, plain []byte) {
	peer := e.peers[to]
	at := e.destinations[:0]
	if peer.addr.IsValid() {
		at = append(at, peer.addr)
	}
	e.destinations = at
	framed := e.hasRecentFrame(peer)
	for _, p := range e.paths {
		switch {
		case framed && p.Header != nil:
			p.SendFrame(plain, peer.mac)
		case framed && p.Group:
		default:
			p.Send(plain, at)
		}
	}
}

// hasRecentFrame reports whether a frame of the node has arrived within a lease.
func (e *Engine) hasRecentFrame(peer peerAddr) bool {
	return peer.lastFrameAt != 0 && e.now()-peer.lastFrameAt < e.config.Lease
}

func removeDuplicates(all []netip.AddrPort) []netip.AddrPort {
	out := all[:0]
next:
	for _, a := range all {
		for _, o := range out {
			if o == a {
				continue next
			}
		}
		out = append(out, a)
	}
	return out
}
