package core

import (
	"errors"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/printable"
)

const (
	// MaxPeerAddrs bounds the addresses of other directors.
	MaxPeerAddrs = 64

	// maxEchoAge is the replay window: a datagram is accepted only if it echoes a timestamp
	// that this director sent at most so long ago.
	maxEchoAge = 2 * time.Second
)

// A peer is a director that this one hears, and that hears this one.
type peer struct {
	Heartbeat
	addr netip.AddrPort
	// hashSeed is the peer's input to rendezvousScore.
	hashSeed uint64
	// lastStamp is the latest stamp that the peer has sent.
	lastStamp   Stamp
	lastHeardAt time.Time
	// metAt is when the peer was first heard after its start or a silence.
	metAt time.Time

	// pendingDatagram is the datagram that is being filled.
	pendingDatagram []byte
	// syncedPages marks the pages whose checksums have been equal on both directors at least
	// once.
	syncedPages [storePageCount]bool
	// requestedBuckets are the store's buckets whose records the peer has asked for and not
	// yet been sent.
	requestedBuckets  []int
	lastRecordBatchAt time.Time
}

func newPeer(addr netip.AddrPort) *peer {
	return &peer{addr: addr, hashSeed: hash64([]byte(addr.String()))}
}

// SetPeerAddrs sets the addresses at which other directors may run.
func (c *Core) SetPeerAddrs(addrs []netip.AddrPort) {
	c.candidatePeerAddrs = nil
	for _, a := range addrs {
		if a != c.Addr && !slices.Contains(c.candidatePeerAddrs, a) && len(c.candidatePeerAddrs) < MaxPeerAddrs {
			c.candidatePeerAddrs = append(c.candidatePeerAddrs, a)
		}
	}
}

func (c *Core) findPeer(addr netip.AddrPort) *peer {
	for _, p := range c.peers {
		if p.addr == addr {
			return p
		}
	}
	return nil
}

// Receive handles an authentic datagram.
func (c *Core) Receive(from netip.AddrPort, datagram []byte, now time.Time) {
	c.counters.DatagramsReceived++
	m := &c.parsedMessage
	err := m.Parse(datagram)
	switch age := now.Sub(c.startedAt) - m.Echo.Uptime; {
	case errors.Is(err, errUnknownVersion):
		c.CountDrop("version")
	case err != nil:
		c.CountDrop("malformed")
	case !slices.Contains(c.candidatePeerAddrs, from) || m.Sent.Run == c.Incarnation:
		c.CountDrop("stranger")
	// A datagram without an echo is a hello. It may be a replay, so it gets a heartbeat in
	// answer but changes no state.
	case m.Echo.Run == 0:
		c.sendDatagram(from, c.buildHeartbeat().Append(c.buildHeader(m.Sent, now).Append(nil)))
	case m.Echo.Run != c.Incarnation || age < 0 || age > maxEchoAge:
		c.CountDrop("stale")
	default:
		c.handleMessage(from, m, now)
	}
}

// handleMessage handles the items of a message that is known to be recent.
func (c *Core) handleMessage(from netip.AddrPort, m *Message, now time.Time) {
	p := c.findPeer(from)
	if p == nil || p.lastStamp.Run != m.Sent.Run {
		if len(m.Heartbeats) == 0 {
			c.CountDrop("stale")
			return
		}
		p = c.addPeer(from, m.Sent, now)
	}
	if m.Sent.Uptime >= p.lastStamp.Uptime {
		p.lastStamp, p.lastHeardAt = m.Sent, now
		for i := range m.Heartbeats {
			c.handleHeartbeat(p, &m.Heartbeats[i])
		}
	}
	for _, r := range m.Records {
		c.mergeRecord(p, r, now)
	}
	for _, b := range m.Questions {
		c.answerPollQuestion(p, b, now)
	}
	for _, b := range m.Answers {
		c.handlePollAnswer(p, b, now)
	}
	for _, r := range m.CountRequests {
		c.queueCountRequest(p, r)
	}
	for _, n := range m.ConnCounts {
		c.handleConnCount(p, n)
	}
	for _, s := range m.LeavingServers {
		c.handleLeavingServer(s, now)
	}
	for i := range m.Pulls {
		c.handlePull(p, &m.Pulls[i])
	}
}

// addPeer adds a peer, or resets its state if its daemon has restarted.
func (c *Core) addPeer(addr netip.AddrPort, stamp Stamp, now time.Time) *peer {
	p := c.findPeer(addr)
	if p == nil {
		p = new(peer)
		c.peers = append(c.peers, p)
	}
	*p = *newPeer(addr)
	p.lastStamp, p.metAt = stamp, now
	slices.SortFunc(c.peers, func(a, b *peer) int { return a.addr.Compare(b.addr) })
	c.queueItem(p, c.buildHeartbeat().Append(c.itemBuffer[:0]), now)
	c.announceLeavingServers(p, now)
	return p
}

func (c *Core) handleHeartbeat(p *peer, h *Heartbeat) {
	old := p.Heartbeat
	p.Heartbeat = *h
	p.Name = printable.Line(h.Name, '?')
	for page, sum := range h.Sums {
		p.syncedPages[page] = p.syncedPages[page] || c.sharesPage(p, page) && sum == c.store.pageChecksums[page]
	}
	if old.Config != h.Config || old.PendingConfig != h.PendingConfig || old.CannotReachServers != h.CannotReachServers || old.LosesClients != h.LosesClients {
		c.trackPeerReload(&old, h)
		c.updateGroup()
	}
}

func (c *Core) expirePeers(now time.Time) {
	before := len(c.peers)
	c.peers = slices.DeleteFunc(c.peers, func(p *peer) bool { return now.Sub(p.lastHeardAt) > peerTimeout })
	if len(c.peers) < before {
		c.updateGroup()
	}
}

// sendHellos sends an empty datagram to each known director that has not been heard lately.
// The answer echoes its timestamp, which lets the two exchange heartbeats.
func (c *Core) sendHellos(now time.Time) {
	for _, addr := range c.candidatePeerAddrs {
		if p := c.findPeer(addr); p == nil || now.Sub(p.lastHeardAt) > peerTimeout/2 {
			c.sendDatagram(addr, c.buildHeader(Stamp{}, now).Append(c.itemBuffer[:0]))
		}
	}
}

func (c *Core) sendHeartbeats(now time.Time) {
	for _, p := range c.peers {
		c.queueItem(p, c.buildHeartbeat().Append(c.itemBuffer[:0]), now)
	}
}

func (c *Core) buildHeartbeat() *Heartbeat {
	c.self.Settled, c.self.Sums = c.isStartupDone, c.store.pageChecksums
	return &c.self.Heartbeat
}

func (c *Core) buildHeader(echo Stamp, now time.Time) Header {
	return Header{Sent: Stamp{Run: c.Incarnation, Uptime: now.Sub(c.startedAt)}, Echo: echo}
}

// queueItem adds an item to the next datagram for p. It takes over the item's memory.
func (c *Core) queueItem(p *peer, item []byte, now time.Time) {
	if len(p.pendingDatagram)+len(item) > MaxDatagramSize {
		c.sendPendingDatagram(p, now)
	}
	if len(p.pendingDatagram) == 0 {
		// This only reserves room for the header, which sendPendingDatagram fills in.
		p.pendingDatagram = Header{}.Append(p.pendingDatagram)
	}
	p.pendingDatagram = append(p.pendingDatagram, item...)
	c.itemBuffer = item
	c.needsTick = true
}

func (c *Core) sendPendingDatagram(p *peer, now time.Time) {
	if len(p.pendingDatagram) > 0 {
		c.buildHeader(p.lastStamp, now).Append(p.pendingDatagram[:0])
		c.sendDatagram(p.addr, p.pendingDatagram)
		p.pendingDatagram = p.pendingDatagram[:0]
	}
}

func (c *Core) sendDatagram(to netip.AddrPort, datagram []byte) {
	c.counters.DatagramsSent++
	c.Send(to, datagram)
}
