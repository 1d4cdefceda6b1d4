package peer

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"saru/conntable"
	"saru/internal/seal"
)

// The paths between nodes differ and change. So each node's heartbeats report, for
// each peer, whether its multicast arrives and how large its datagrams may be.
// Switches that snoop IGMP or MLD without a querier stop forwarding multicast after
// some minutes. A peer that multicast misses gets unicast copies. Datagrams of
// records have the largest size that reaches all peers.
const (
	// groupSilent is how long a peer's multicast must be missing before we ask it for
	// unicast.
	groupSilent = silentAfter
	// probeEvery is how often a heartbeat is padded to probe the path MTU.
	probeEvery = time.Second
	// settleFor is how long a new peer's size reports are ignored. All sizes have
	// been probed by then.
	settleFor = 6 * time.Second
	// sizeFor is how long a received size counts as proof that it gets through. It
	// may count for up to twice as long.
	sizeFor = 10 * time.Second
	// roomFor is how long records avoid a size that the system refused to send. By
	// then the peers' reports are newer than the refusal. Probes of that size
	// continue, and each refusal restarts the period.
	roomFor = 3 * sizeFor

	// MaxDatagram is the largest UDP payload that is read.
	MaxDatagram = 9000
	// MinDatagram is the payload that fits every path (RFC 791: 576 bytes of IPv4).
	MinDatagram = 576 - 28
	// minIPv6Datagram is the payload that fits every IPv6 link (RFC 8200).
	minIPv6Datagram = 1280 - 48
)

// sizes returns the sizes to probe, besides the local link's maximum.
func (s *Session) sizes() [3]int { return [...]int{MinDatagram, minIPv6Datagram, s.usual} }

// peerPath holds our observations of the path from a peer, and its report on the
// reverse path.
type peerPath struct {
	groupAt time.Time // when its last multicast arrived
	size    [2]uint16 // largest datagram since sizeAt, and in the period before
	sizeAt  time.Time

	reported bool // the peer has reported path
	path          // from us to it
}

func (p *peerPath) note(size int, group bool, now time.Time) {
	if group {
		p.groupAt = now
	}
	if now.Sub(p.sizeAt) > sizeFor {
		p.size[1], p.size[0] = p.size[0], 0
		p.sizeAt = now
	}
	p.size[0] = max(p.size[0], uint16(min(size, MaxDatagram)))
}

// needsAlone reports whether p's multicast fails to arrive.
func (s *Session) needsAlone(p *peerState, now time.Time) bool {
	return s.cfg.Transport.Group() && now.Sub(p.way.groupAt) > groupSilent
}

// noteArrival notes that a datagram of a peer came.
func (s *Session) noteArrival(node conntable.NodeID, size int, group bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peers[node]; p != nil {
		p.way.note(size, group, now)
	}
}

// pathsLocked returns the path reports for our next heartbeat.
func (s *Session) pathsLocked(now time.Time) (out []path) {
	for _, p := range s.peers {
		out = append(out, path{node: p.node, size: max(p.way.size[0], p.way.size[1]), alone: s.needsAlone(p, now)})
	}
	return out
}

// notePathLocked stores p's report on the path from us.
func (s *Session) notePathLocked(p *peerState, hb *heartbeat, now time.Time) {
	was := p.way.alone && p.way.reported
	p.way.reported = false
	for _, w := range hb.paths {
		if w.node == s.self {
			p.way.reported, p.way.path = true, w
		}
	}
	if is := p.way.reported && p.way.alone; is != was {
		if is {
			s.log.Warn("multicast does not reach a peer, using unicast; is there an IGMP or MLD querier on the LAN?", "peer", p.name, "addr", p.addr)
		} else {
			s.log.Info("multicast reaches a peer again", "peer", p.name)
		}
	}
	s.chooseSizeLocked(now)
}

// chooseSizeLocked selects the largest datagram size that reaches all live peers.
// When the size shrinks, earlier datagrams cannot be retransmitted; a pull repairs
// their loss.
func (s *Session) chooseSizeLocked(now time.Time) {
	size := s.cfg.Datagram
	for _, p := range s.peers {
		switch {
		case !p.up(now):
		case !p.way.reported || p.way.path.size == 0 || now.Sub(p.since) < settleFor:
			size = min(size, s.usual)
		default:
			size = min(size, s.fitting(int(p.way.path.size)))
		}
	}
	if len(s.peers) == 0 {
		size = s.usual
	}
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	if now.Sub(s.roomAt) < roomFor {
		size = min(size, s.room)
	}
	s.resizeLocked(size)
}

// resizeLocked is called with ringMu held.
func (s *Session) resizeLocked(size int) {
	was := int(s.size.Swap(int64(size)))
	if size < was {
		s.ring.forget()
	}
	if size != was {
		s.log.Info("size of datagrams", "bytes", size)
	}
}

// noteRefused lowers the datagram size below one that the system refused. The
// link's MTU has shrunk, or a router has reported a smaller path MTU.
func (s *Session) noteRefused(bytes int, now time.Time) {
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	room := s.fitting(bytes - 1)
	if now.Sub(s.roomAt) < roomFor {
		room = min(room, s.room)
	}
	s.room, s.roomAt = room, now
	if int(s.size.Load()) > room {
		s.resizeLocked(room)
	}
}

// fitting returns the largest probed size that is not above heard.
func (s *Session) fitting(heard int) int {
	own := s.cfg.Datagram
	if heard >= own {
		return own
	}
	fit := min(own, MinDatagram)
	for _, n := range s.sizes() {
		if n <= heard && n <= own {
			fit = n
		}
	}
	return fit
}

// pad pads a heartbeat if a size probe is due. It probes the largest size, or each
// size in turn while the largest does not reach all peers. Only beat calls it.
func (s *Session) pad(message []byte, now time.Time) []byte {
	if now.Sub(s.probeAt) < probeEvery {
		return message
	}
	s.probeAt = now
	s.probes++
	size, sizes := s.cfg.Datagram, s.sizes()
	if at := s.probes % (len(sizes) + 1); at < len(sizes) && int(s.size.Load()) < size {
		size = min(size, sizes[at])
	}
	if n := size - seal.Overhead - len(message); n > 0 {
		message = append(message, make([]byte, n)...)
	}
	return message
}

// broadcast sends to the group, and by unicast to peers that multicast misses.
// Silent peers get heartbeats by unicast too, because they may be unable to ask for
// it.
func (s *Session) broadcast(datagrams [][]byte, heartbeat bool) {
	s.sentOr(datagrams, s.cfg.Transport.Broadcast(datagrams))
	s.mu.Lock()
	var room [maxPeers]netip.AddrPort
	to := room[:0]
	now := time.Now()
	for _, p := range s.peers {
		if s.cfg.Transport.Group() && (p.up(now) && p.way.reported && p.way.alone || heartbeat && !p.up(now)) {
			to = append(to, p.addr)
		}
	}
	s.mu.Unlock()
	for _, addr := range to {
		s.sentOr(datagrams, s.cfg.Transport.SendTo(datagrams, addr))
	}
}

// sentOr handles the error, if any, of sending datagrams. ringMu must not be held.
func (s *Session) sentOr(datagrams [][]byte, err error) {
	if err == nil {
		return
	}
	s.drops.count(DropSend)
	s.log.Debug("send to peers", "err", err)
	if errors.Is(err, syscall.EMSGSIZE) {
		largest := 0
		for _, d := range datagrams {
			largest = max(largest, len(d))
		}
		s.noteRefused(largest, time.Now())
	}
}

// Trouble says why no peer can be reached from this machine, or is empty.
func (s *Session) Trouble() string {
	if way, ok := s.cfg.Transport.(interface{ Trouble() string }); ok {
		return way.Trouble()
	}
	return "" // a network in memory has no interface
}

// Warnings describes what is wrong with the peers or the paths to them.
func (s *Session) Warnings() (out []string) {
	if trouble := s.Trouble(); trouble != "" {
		out = append(out, trouble)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.clashAt) < clashFor {
		out = append(out, s.clashTextLocked())
	}
	for _, p := range s.peers {
		if now.Sub(p.clashAt) < clashFor {
			out = append(out, fmt.Sprintf("two nodes are called %q, at %v and %v: only one is heard; give each its own name with sync.node", p.name, p.addr, p.clashAddr))
		}
		if p.up(now) && s.needsAlone(p, now) {
			out = append(out, fmt.Sprintf("multicast of %s does not come: it uses unicast; is there an IGMP or MLD querier on the LAN?", p.name))
		}
		if p.up(now) && p.way.reported && p.way.alone {
			out = append(out, fmt.Sprintf("our multicast does not reach %s: using unicast", p.name))
		}
	}
	slices.Sort(out)
	return out
}
