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
	// multicastTimeout is how long a peer's multicast must be missing before we ask it for
	// unicast.
	multicastTimeout = peerTimeout
	// sizeProbeInterval is how often a heartbeat is padded to probe the path MTU.
	sizeProbeInterval = time.Second
	// sizeSettlePeriod is how long a new peer's reports of the largest datagram that reaches
	// it are ignored. By then padded heartbeats have tried all sizes.
	sizeSettlePeriod = 6 * time.Second
	// receivedSizeWindow is how long a received datagram counts as proof that its size gets
	// through. It may count for up to twice as long.
	receivedSizeWindow = 10 * time.Second
	// refusedSizePeriod is how long datagrams of records stay below a size that failed with
	// EMSGSIZE. By then the peers' reports are newer than the failure. Padded heartbeats go on
	// trying that size, and each failure restarts the period.
	refusedSizePeriod = 3 * receivedSizeWindow

	// MaxDatagram is the largest UDP payload that is read.
	MaxDatagram = 9000
	// MinDatagram is the payload that fits every path (RFC 791: 576 bytes of IPv4).
	MinDatagram = 576 - 28
	// minIPv6Datagram is the payload that fits every IPv6 link (RFC 8200).
	minIPv6Datagram = 1280 - 48
)

// probeSizes returns the datagram sizes to which heartbeats are padded to find the path MTU.
// The local link's maximum is tried too.
func (s *Session) probeSizes() [3]int {
	return [...]int{MinDatagram, minIPv6Datagram, s.defaultDatagramSize}
}

// A peerPath describes the network path to and from one peer: whether multicast gets through,
// and how large datagrams may be.
type peerPath struct {
	// lastMulticastAt is when the peer's last multicast arrived.
	lastMulticastAt time.Time
	// largestReceived has the size of the largest datagram since sizeWindowStart, and that of the
	// window before.
	largestReceived [2]uint16
	sizeWindowStart time.Time

	// hasReport is set if the peer's last heartbeat had a report on the path from us.
	hasReport bool
	// pathReport is the peer's newest report on the path from us.
	pathReport
}

func (p *peerPath) noteArrival(size int, group bool, now time.Time) {
	if group {
		p.lastMulticastAt = now
	}
	if now.Sub(p.sizeWindowStart) > receivedSizeWindow {
		p.largestReceived[1], p.largestReceived[0] = p.largestReceived[0], 0
		p.sizeWindowStart = now
	}
	p.largestReceived[0] = max(p.largestReceived[0], uint16(min(size, MaxDatagram)))
}

// isMulticastMissing reports whether p's multicast fails to arrive.
func (s *Session) isMulticastMissing(p *peerState, now time.Time) bool {
	return s.cfg.Transport.Group() && now.Sub(p.path.lastMulticastAt) > multicastTimeout
}

// noteArrival records the size of a peer's datagram, and whether it came by multicast.
func (s *Session) noteArrival(node conntable.NodeID, size int, group bool, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peers[node]; p != nil {
		p.path.noteArrival(size, group, now)
	}
}

// pathReportsLocked returns what our next heartbeat reports to each peer: the largest datagram
// that came from it, and whether its multicast is missing.
func (s *Session) pathReportsLocked(now time.Time) (out []pathReport) {
	for _, p := range s.peers {
		out = append(out, pathReport{node: p.node, largestDatagram: max(p.path.largestReceived[0], p.path.largestReceived[1]), needsUnicast: s.isMulticastMissing(p, now)})
	}
	return out
}

// notePathReportLocked stores what p's heartbeat reports about our datagrams: the largest that
// arrived, and whether our multicast is missing. If that is news, or p was not up, it chooses the
// datagram size again. That visits all peers, and runDueTasks does it regularly anyway.
func (s *Session) notePathReportLocked(p *peerState, hb *heartbeat, wasUp bool, now time.Time) {
	hadReport, oldReport := p.path.hasReport, p.path.pathReport
	was := p.path.needsUnicast && p.path.hasReport
	p.path.hasReport = false
	for _, w := range hb.pathReports {
		if w.node == s.ownID {
			p.path.hasReport, p.path.pathReport = true, w
		}
	}
	if is := p.path.hasReport && p.path.needsUnicast; is != was {
		if is {
			s.log.Warn("multicast does not reach a peer, using unicast; is there an IGMP or MLD querier on the LAN?", "peer", p.name, "addr", p.addr)
		} else {
			s.log.Info("multicast reaches a peer again", "peer", p.name)
		}
	}
	if !wasUp || !hadReport || !p.path.hasReport || p.path.pathReport != oldReport {
		s.chooseDatagramSizeLocked(now)
	}
}

// chooseDatagramSizeLocked selects the largest datagram size that reaches all live peers.
// When the size shrinks, earlier datagrams cannot be retransmitted; a pull repairs
// their loss.
func (s *Session) chooseDatagramSizeLocked(now time.Time) {
	size := s.cfg.Datagram
	for _, p := range s.peers {
		switch {
		case !p.isUp(now):
		case !p.path.hasReport || p.path.pathReport.largestDatagram == 0 || now.Sub(p.firstHeardAt) < sizeSettlePeriod:
			size = min(size, s.defaultDatagramSize)
		default:
			size = min(size, s.largestProbedSizeUpTo(int(p.path.pathReport.largestDatagram)))
		}
	}
	if len(s.peers) == 0 {
		size = s.defaultDatagramSize
	}
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	if now.Sub(s.sizeRefusedAt) < refusedSizePeriod {
		size = min(size, s.refusedSizeLimit)
	}
	s.setDatagramSizeLocked(size)
}

// setDatagramSizeLocked sets the size of datagrams of records. The caller holds ringMu.
func (s *Session) setDatagramSizeLocked(size int) {
	was := int(s.datagramSize.Swap(int64(size)))
	if size < was {
		s.resendRing.discardAll()
	}
	if size != was {
		s.log.Info("size of datagrams", "bytes", size)
	}
}

// noteDatagramTooLarge lowers the datagram size below one that the system refused. The
// link's MTU has shrunk, or a router has reported a smaller path MTU.
func (s *Session) noteDatagramTooLarge(bytes int, now time.Time) {
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	limit := s.largestProbedSizeUpTo(bytes - 1)
	if now.Sub(s.sizeRefusedAt) < refusedSizePeriod {
		limit = min(limit, s.refusedSizeLimit)
	}
	s.refusedSizeLimit, s.sizeRefusedAt = limit, now
	if int(s.datagramSize.Load()) > limit {
		s.setDatagramSizeLocked(limit)
	}
}

// largestProbedSizeUpTo returns the largest probed size that is not above limit.
func (s *Session) largestProbedSizeUpTo(limit int) int {
	own := s.cfg.Datagram
	if limit >= own {
		return own
	}
	fit := min(own, MinDatagram)
	for _, n := range s.probeSizes() {
		if n <= limit && n <= own {
			fit = n
		}
	}
	return fit
}

// padForSizeProbe pads a heartbeat if a size probe is due. It probes the largest size, or each
// size in turn while the largest does not reach all peers. Only sendHeartbeatIfDue calls it.
func (s *Session) padForSizeProbe(message []byte, now time.Time) []byte {
	if now.Sub(s.lastSizeProbeAt) < sizeProbeInterval {
		return message
	}
	s.lastSizeProbeAt = now
	s.sizeProbesSent++
	size, sizes := s.cfg.Datagram, s.probeSizes()
	if at := s.sizeProbesSent % (len(sizes) + 1); at < len(sizes) && int(s.datagramSize.Load()) < size {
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
	s.handleSendError(datagrams, s.cfg.Transport.Broadcast(datagrams))
	if !s.cfg.Transport.Group() {
		return
	}
	s.mu.Lock()
	var room [maxPeers]netip.AddrPort
	to := room[:0]
	now := time.Now()
	for _, p := range s.peers {
		isUp := p.isUp(now)
		asksForUnicast := isUp && p.path.hasReport && p.path.needsUnicast
		if asksForUnicast || heartbeat && !isUp {
			to = append(to, p.addr)
		}
	}
	s.mu.Unlock()
	for _, addr := range to {
		s.handleSendError(datagrams, s.cfg.Transport.SendTo(datagrams, addr))
	}
}

// handleSendError handles the error, if any, of sending datagrams. ringMu must not be held.
func (s *Session) handleSendError(datagrams [][]byte, err error) {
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
		s.noteDatagramTooLarge(largest, time.Now())
	}
}

// Trouble describes why no peer can be reached from this machine, or is empty.
func (s *Session) Trouble() string {
	if way, ok := s.cfg.Transport.(interface{ Trouble() string }); ok {
		return way.Trouble()
	}
	// The Transport of tests has no interface that could be down.
	return ""
}

// Warnings describes what is wrong with the peers or the paths to them.
func (s *Session) Warnings() (out []string) {
	if trouble := s.Trouble(); trouble != "" {
		out = append(out, trouble)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.ownNameSeenAt) < conflictWarningPeriod {
		out = append(out, s.nameConflictMessageLocked())
	}
	for _, p := range s.peers {
		if now.Sub(p.nameConflictAt) < conflictWarningPeriod {
			out = append(out, fmt.Sprintf("two nodes are called %q, at %v and %v: only one is heard; give each its own name with sync.node", p.name, p.addr, p.nameConflictAddr))
		}
		if p.isUp(now) && s.isMulticastMissing(p, now) {
			out = append(out, fmt.Sprintf("multicast of %s does not come: it uses unicast; is there an IGMP or MLD querier on the LAN?", p.name))
		}
		if p.isUp(now) && p.path.hasReport && p.path.needsUnicast {
			out = append(out, fmt.Sprintf("our multicast does not reach %s: using unicast", p.name))
		}
	}
	slices.Sort(out)
	return out
}
