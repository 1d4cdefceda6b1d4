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

	freshFor = 2 * time.Second // how long an echoed stamp proves that a datagram is recent
)

// A peer is a director that this one hears, and that hears this one.
type peer struct {
	Heartbeat
	addr  netip.AddrPort
	seed  uint64 // for rendezvous hashing
	stamp Stamp  // its latest
	heard time.Time

	outbox  []byte          // the datagram that is being filled
	matched [pageCount]bool // the page's sums have been equal once
	wanted  []int           // buckets that it has pulled
	pushed  time.Time
}

func newPeer(addr netip.AddrPort) *peer {
	return &peer{addr: addr, seed: hash([]byte(addr.String()))}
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

func (c *Core) peer(addr netip.AddrPort) *peer {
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
	switch age := now.Sub(c.started) - m.Echo.Uptime; {
	case errors.Is(err, errVersion):
		c.Drop("version")
	case err != nil:
		c.Drop("malformed")
	case !slices.Contains(c.contacts, from) || m.Sent.Run == c.Run:
		c.Drop("stranger")
	case m.Echo.Run == 0: // a hello may be a replay, so it leaves no state
		c.send(from, c.heartbeat().Append(c.header(m.Sent, now).Append(nil)))
	case m.Echo.Run != c.Run || age < 0 || age > freshFor:
		c.Drop("stale")
	default:
		c.accept(from, m, now)
	}
}

func (c *Core) accept(from netip.AddrPort, m *Message, now time.Time) {
	p := c.peer(from)
	if p == nil || p.stamp.Run != m.Sent.Run {
		if len(m.Heartbeats) == 0 {
			c.Drop("stale")
			return
		}
		p = c.meet(from, m.Sent, now)
	}
	if m.Sent.Uptime >= p.stamp.Uptime {
		p.stamp, p.heard = m.Sent, now
		for i := range m.Heartbeats {
			c.hear(p, &m.Heartbeats[i])
		}
	}
	for _, r := range m.Records {
		c.merge(p, r, now)
	}
	for _, b := range m.Questions {
		c.answer(p, b, now)
	}
	for _, b := range m.Answers {
		c.count(p, b, now)
	}
	for _, r := range m.CountRequests {
		c.queueCountRequest(p, r)
	}
	for _, n := range m.Counts {
		c.noteCount(p, n)
	}
	for i := range m.Pulls {
		c.compare(p, &m.Pulls[i])
	}
}

// meet adds a peer, or begins its next run.
func (c *Core) meet(addr netip.AddrPort, stamp Stamp, now time.Time) *peer {
	p := c.peer(addr)
	if p == nil {
		p = new(peer)
		c.peers = append(c.peers, p)
	}
	*p = *newPeer(addr)
	p.stamp = stamp
	slices.SortFunc(c.peers, func(a, b *peer) int { return a.addr.Compare(b.addr) })
	c.post(p, c.heartbeat().Append(c.item[:0]), now)
	return p
}

func (c *Core) hear(p *peer, h *Heartbeat) {
	old := p.Heartbeat
	p.Heartbeat = *h
	p.Name = printable.Line(h.Name, '?')
	for page, sum := range h.Sums {
		p.matched[page] = p.matched[page] || c.shares(p, page) && sum == c.store.pageSums[page]
	}
	if old.Config != h.Config || old.Next != h.Next || old.Blind != h.Blind {
		c.followReload(&old, h)
		c.regroup()
	}
}

func (c *Core) expirePeers(now time.Time) {
	before := len(c.peers)
	c.peers = slices.DeleteFunc(c.peers, func(p *peer) bool { return now.Sub(p.heard) > peerTimeout })
	if len(c.peers) < before {
		c.regroup()
	}
}

// greet sends a hello to each contact that is silent.
func (c *Core) greet(now time.Time) {
	for _, addr := range c.contacts {
		if p := c.peer(addr); p == nil || now.Sub(p.heard) > peerTimeout/2 {
			c.send(addr, c.header(Stamp{}, now).Append(c.item[:0]))
		}
	}
}

func (c *Core) announce(now time.Time) {
	for _, p := range c.peers {
		c.post(p, c.heartbeat().Append(c.item[:0]), now)
	}
}

func (c *Core) heartbeat() *Heartbeat {
	c.self.Settled, c.self.Sums = c.settled, c.store.pageSums
	return &c.self.Heartbeat
}

func (c *Core) header(echo Stamp, now time.Time) Header {
	return Header{Sent: Stamp{Run: c.Run, Uptime: now.Sub(c.started)}, Echo: echo}
}

// post adds an item to the next datagram for p. It takes over the item's memory.
func (c *Core) post(p *peer, item []byte, now time.Time) {
	if len(p.outbox)+len(item) > MaxDatagram {
		c.flush(p, now)
	}
	if len(p.outbox) == 0 {
		p.outbox = Header{}.Append(p.outbox) // flush fills it in
	}
	p.outbox, c.item, c.urgent = append(p.outbox, item...), item, true
}

func (c *Core) flush(p *peer, now time.Time) {
	if len(p.outbox) > 0 {
		c.header(p.stamp, now).Append(p.outbox[:0])
		c.send(p.addr, p.outbox)
		p.outbox = p.outbox[:0]
	}
}

func (c *Core) send(to netip.AddrPort, datagram []byte) {
	c.counters.Sent++
	c.Send(to, datagram)
}
