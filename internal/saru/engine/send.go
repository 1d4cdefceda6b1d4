package engine

import (
	"maps"
	"net/netip"

	"saru/membership"
)

// maxPeers bounds the nodes that heartbeats are sent to.
const maxPeers = 64

// learn records a node's UDP address.
func (e *Engine) learn(id membership.NodeID, at netip.AddrPort) {
	if w, room := e.peer(id); room {
		w.addr = at
		e.peers[id] = w
	}
}

// learnFrames records a node's MAC.
func (e *Engine) learnFrames(id membership.NodeID, mac []byte) {
	if w, room := e.peer(id); room {
		w.frames = e.now()
		copy(w.mac[:], mac)
		e.peers[id] = w
	}
}

// peer returns a node's addresses, and whether the table has room for them. A full table
// evicts the nodes that are not heard, because replaced hosts have new names.
func (e *Engine) peer(id membership.NodeID) (w peerAddr, room bool) {
	w, known := e.peers[id]
	if !known && len(e.peers) >= maxPeers {
		heard := map[membership.NodeID]bool{}
		for _, m := range e.core.Snapshot(e.now()).Members {
			heard[m.Node] = m.Heard
		}
		maps.DeleteFunc(e.peers, func(id membership.NodeID, _ peerAddr) bool { return !heard[id] })
	}
	return w, known || len(e.peers) < maxPeers
}

// send sends m to one node, or to all nodes on all paths if to is 0.
func (e *Engine) send(to membership.NodeID, m membership.Message) {
	e.out = m.Append(e.out[:0])
	if to != 0 {
		e.sendOne(to, e.out)
		return
	}
	at := append(e.to[:0], e.seeds...)
	for _, w := range e.peers {
		if w.addr.IsValid() {
			at = append(at, w.addr)
		}
	}
	at = dedupe(at)
	e.to = at
	for _, p := range e.paths {
		p.Send(e.out, at)
	}
}

// sendOne sends a message to one node: to its address, and in a frame to its MAC. It
// uses the shared MAC and the group only while no frames arrive from that node. Every
// node would have to decrypt every ack there.
func (e *Engine) sendOne(to membership.NodeID, plain []byte) {
	w := e.peers[to]
	at := e.to[:0]
	if w.addr.IsValid() {
		at = append(at, w.addr)
	}
	e.to = at
	framed := e.framed(w)
	for _, p := range e.paths {
		switch {
		case framed && p.Header != nil:
			p.SendFrame(plain, w.mac)
		case framed && p.Group:
		default:
			p.Send(plain, at)
		}
	}
}

// framed reports whether a frame of the node has arrived within a lease.
func (e *Engine) framed(w peerAddr) bool { return w.frames != 0 && e.now()-w.frames < e.config.Lease }

func dedupe(all []netip.AddrPort) []netip.AddrPort {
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
