package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"saru/internal/limit"
	"saru/internal/task"
)

// Any host that reaches the gossip port can connect and send before memberlist
// asks for a key. These limits are for such hosts; members and configured
// addresses have room of their own.
const (
	gossipStrangers = 64        // connections; memberlist ends each after TCPTimeout
	gossipFrom      = 8         // connections from one address
	gossipAccepts   = 1000      // connections accepted in a second
	gossipState     = 256 << 10 // bytes read from one connection; 64 members need 40 KiB
	gossipDatagrams = 100       // datagrams of strangers in a second
	gossipMember    = 1000      // from the address of a member, which others can write too; it sends some 100
	gossipBuffer    = 1 << 20   // bytes asked of the kernel for datagrams
)

// A gossipNet is memberlist's way to the network: its Transport.
type gossipNet struct {
	bind     netip.AddrPort
	known    func(netip.Addr) bool // a member, or to be one
	tcp      net.Listener
	udp      *net.UDPConn
	packets  chan *memberlist.Packet
	streams  chan net.Conn
	requests chan net.Conn
	ended    context.Context
	end      context.CancelFunc
	tasks    sync.WaitGroup

	guests    limit.ConnLimiter
	accepts   limit.RateLimiter
	datagrams limit.RateLimiter   // of strangers
	members   limit.SenderLimiter // of the others
}

func openGossipNet(bind netip.AddrPort, known func(netip.Addr) bool) (*gossipNet, error) {
	n := &gossipNet{
		bind: bind, known: known, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), requests: make(chan net.Conn),
		guests:    limit.ConnLimiter{MaxUnknown: gossipStrangers, MaxPerAddr: gossipFrom},
		accepts:   limit.RateLimiter{Interval: time.Second / gossipAccepts, Burst: gossipStrangers},
		datagrams: limit.RateLimiter{Interval: time.Second / gossipDatagrams, Burst: gossipDatagrams},
		members:   limit.SenderLimiter{Interval: time.Second / gossipMember, Burst: gossipMember},
	}
	var err error
	if n.tcp, err = net.Listen("tcp", bind.String()); err != nil {
		return nil, err
	}
	if n.udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(bind)); err != nil {
		return nil, errors.Join(err, n.tcp.Close())
	}
	// A smaller buffer works too.
	_ = n.udp.SetReadBuffer(gossipBuffer)
	n.ended, n.end = context.WithCancel(context.Background())
	n.tasks.Go(n.accept)
	n.tasks.Go(n.read)
	return n, nil
}

// accept admits connections until the end.
func (n *gossipNet) accept() {
	for n.accepts.Wait(n.ended) {
		c, err := n.tcp.Accept()
		if err != nil { // the end, or no descriptors for a moment
			task.Pause(n.ended, 100*time.Millisecond)
			continue
		}
		at, _ := netip.ParseAddrPort(c.RemoteAddr().String())
		from := limit.Conn{From: at.Addr().Unmap()}
		from.Unknown = !n.known(from.From)
		if !n.guests.Acquire(from) {
			c.Close()
			continue
		}
		g := &gossipConn{Conn: c, left: gossipState, leave: sync.OnceFunc(func() { n.guests.Release(from) })}
		n.tasks.Go(func() { n.route(g) })
	}
}

// read hands datagrams to memberlist until the end.
func (n *gossipNet) read() {
	buf := make([]byte, 64<<10)
	for n.ended.Err() == nil {
		size, from, err := n.udp.ReadFromUDPAddrPort(buf)
		if err != nil { // the end, or no memory for a moment
			task.Pause(n.ended, 10*time.Millisecond)
			continue
		}
		if size == 0 || !n.allows(from.Addr().Unmap()) {
			continue
		}
		p := &memberlist.Packet{Buf: append([]byte(nil), buf[:size]...), From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}
		select {
		case n.packets <- p:
		case <-n.ended.Done():
		}
	}
}

// allows reports whether a datagram from an address may be looked at now.
func (n *gossipNet) allows(from netip.Addr) bool {
	if n.known(from) {
		return n.members.Allow(from, time.Now())
	}
	return n.datagrams.Allow()
}

// unread returns how many datagrams were dropped beyond the limits.
func (n *gossipNet) unread() uint64 { return n.datagrams.Delayed() + n.members.Refused() }

// A gossipConn is a connection with a limit on the bytes read. Close frees its slot.
type gossipConn struct {
	net.Conn
	peeked []byte // read ahead by route
	left   int
	leave  func()
}

func (c *gossipConn) Read(b []byte) (int, error) {
	if len(c.peeked) > 0 {
		size := copy(b, c.peeked)
		c.peeked = c.peeked[size:]
		return size, nil
	}
	if c.left == 0 {
		return 0, fmt.Errorf("more than %d bytes of gossip: %w", gossipState, io.ErrUnexpectedEOF)
	}
	size, err := c.Conn.Read(b[:min(len(b), c.left)])
	c.left -= size
	return size, err
}

func (c *gossipConn) Close() error {
	defer c.leave()
	return c.Conn.Close()
}

// FinalAdvertiseAddr, WriteTo, PacketCh, DialTimeout, StreamCh and Shutdown
// implement memberlist.Transport.
func (n *gossipNet) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return n.bind.Addr().AsSlice(), int(n.bind.Port()), nil
}

// WriteTo sends a datagram.
func (n *gossipNet) WriteTo(b []byte, to string) (time.Time, error) {
	at, err := netip.ParseAddrPort(to)
	if err != nil {
		return time.Time{}, fmt.Errorf("gossip to %q: %w", to, err)
	}
	_, err = n.udp.WriteToUDPAddrPort(b, at)
	return time.Now(), err
}

// PacketCh delivers received datagrams.
func (n *gossipNet) PacketCh() <-chan *memberlist.Packet { return n.packets }

// DialTimeout connects to a member.
func (n *gossipNet) DialTimeout(to string, within time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", to, within)
}

// StreamCh delivers accepted connections.
func (n *gossipNet) StreamCh() <-chan net.Conn { return n.streams }

// Shutdown closes the port.
func (n *gossipNet) Shutdown() error {
	n.end()
	err := errors.Join(n.tcp.Close(), n.udp.Close())
	n.tasks.Wait()
	return err
}
