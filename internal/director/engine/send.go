package engine

import (
	"maps"
	"net/netip"

	"saru/membership"
)

// maxPeers bounds the nodes that heartbeats are sent to.
const maxPeers = 64

// learn notes where a node takes datagrams.
func (e *Engine) learn(id membership.NodeID, at netip.AddrPort) {
	if w, room := e.peer(id); room {
		w.addr = at
		e.peers[id] = w
	}
}

// learnFrames notes the MAC that a node's frames come from.
func (e *Engine) learnFrames(id membership.NodeID, mac []byte) {
	if w, room := e.peer(id); room {
		w.frames = e.now()
		copy(w.mac[:], mac)
		e.peers[id] = w
	}
}

// peer returns what is known of a node, and whether there is room for it. Where
// there are too many, those that are not heard make room: hosts that are replaced
// take new names.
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

// sendOne sends what concerns one node alone: to its address, and in a frame to
// its own MAC. To the shared MAC and to the group it goes only while no frames
// come from that node: there it is opened by everybody, and each node answers
// each other one at every heartbeat.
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

// framed reports whether frames come from a node.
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
