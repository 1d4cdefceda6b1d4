package core

import (
	"errors"
	"net/netip"
	"slices"
	"time"

	"saru/internal/printable"
)

const (
	// MaxContacts bounds the addresses of other directors.
	MaxContacts = 64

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

	// outbox is the datagram that is being filled.
	outbox []byte
	// syncedPages marks the pages whose checksums have been equal on both directors at least
	// once.
	syncedPages [pageCount]bool
	// requestedBuckets are the store's buckets whose records the peer has asked for and not
	// yet been sent.
	requestedBuckets []int
	lastPushAt       time.Time
}

func newPeer(addr netip.AddrPort) *peer {
	return &peer{addr: addr, hashSeed: hash64([]byte(addr.String()))}
}

// SetContacts sets the addresses at which other directors may run.
func (c *Core) SetContacts(addrs []netip.AddrPort) {
	c.contacts = nil
	for _, a := range addrs {
		if a != c.Addr && !slices.Contains(c.contacts, a) && len(c.contacts) < MaxContacts {
			c.contacts = append(c.contacts, a)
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
	c.counters.Received++
	m := &c.inbox
	err := m.Parse(datagram)
	switch age := now.Sub(c.startedAt) - m.Echo.Uptime; {
	case errors.Is(err, errVersion):
		c.CountDrop("version")
	case err != nil:
		c.CountDrop("malformed")
	case !slices.Contains(c.contacts, from) || m.Sent.Run == c.Run:
		c.CountDrop("stranger")
	// A datagram without an echo is a hello. It may be a replay, so it gets a heartbeat in
	// answer but changes no state.
	case m.Echo.Run == 0:
		c.sendDatagram(from, c.buildHeartbeat().Append(c.buildHeader(m.Sent, now).Append(nil)))
	case m.Echo.Run != c.Run || age < 0 || age > maxEchoAge:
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
		c.answerQuestion(p, b, now)
	}
	for _, b := range m.Answers {
		c.handleAnswer(p, b, now)
	}
	for _, r := range m.CountRequests {
		c.queueCountRequest(p, r)
	}
	for _, n := range m.Counts {
		c.handleCount(p, n)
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
	p.lastStamp = stamp
	slices.SortFunc(c.peers, func(a, b *peer) int { return a.addr.Compare(b.addr) })
	c.queueItem(p, c.buildHeartbeat().Append(c.itemBuffer[:0]), now)
	return p
}

func (c *Core) handleHeartbeat(p *peer, h *Heartbeat) {
	old := p.Heartbeat
	p.Heartbeat = *h
	p.Name = printable.Line(h.Name, '?')
	for page, sum := range h.Sums {
		p.syncedPages[page] = p.syncedPages[page] || c.sharesPage(p, page) && sum == c.store.pageSums[page]
	}
	if old.Config != h.Config || old.Next != h.Next || old.Blind != h.Blind {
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
	for _, addr := range c.contacts {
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
	c.self.Settled, c.self.Sums = c.isStartupDone, c.store.pageSums
	return &c.self.Heartbeat
}

func (c *Core) buildHeader(echo Stamp, now time.Time) Header {
	return Header{Sent: Stamp{Run: c.Run, Uptime: now.Sub(c.startedAt)}, Echo: echo}
}

// queueItem adds an item to the next datagram for p. It takes over the item's memory.
func (c *Core) queueItem(p *peer, item []byte, now time.Time) {
	if len(p.outbox)+len(item) > MaxDatagram {
		c.flushOutbox(p, now)
	}
	if len(p.outbox) == 0 {
		// This only reserves room for the header, which flushOutbox fills in.
		p.outbox = Header{}.Append(p.outbox)
	}
	p.outbox, c.itemBuffer, c.needsTick = append(p.outbox, item...), item, true
}

func (c *Core) flushOutbox(p *peer, now time.Time) {
	if len(p.outbox) > 0 {
		c.buildHeader(p.lastStamp, now).Append(p.outbox[:0])
		c.sendDatagram(p.addr, p.outbox)
		p.outbox = p.outbox[:0]
	}
}

func (c *Core) sendDatagram(to netip.AddrPort, datagram []byte) {
	c.counters.Sent++
	c.Send(to, datagram)
}
