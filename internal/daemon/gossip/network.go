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

	"saru/internal/base/limit"
	"saru/internal/base/task"
)

// Any host that reaches the gossip port can connect and send before memberlist asks for a key.
// These limits are for such hosts. Members and seeds have allowances of their own.
const (
	// maxConnsFromUnknownAddrs bounds the open connections from unknown addresses. memberlist ends each
	// after TCPTimeout.
	maxConnsFromUnknownAddrs = 64
	// maxConnsPerUnknownAddr bounds the open connections from one unknown address.
	maxConnsPerUnknownAddr = 8
	// maxConnsPerKnownAddr bounds those from a member's address, which its local users share.
	// However fast they connect, acceptsPerSecond then leaves the member 64 ms or more to show
	// its key.
	maxConnsPerKnownAddr = 128
	// acceptsPerSecond bounds the connections that are accepted in a second.
	acceptsPerSecond = 1000
	// maxBytesPerConn bounds the bytes that are read from one connection. The state of 64
	// members takes 40 KiB.
	maxBytesPerConn = 256 << 10
	// unknownAddrDatagramsPerSecond bounds the datagrams from all unknown addresses together.
	unknownAddrDatagramsPerSecond = 100
	// memberDatagramsPerSecond bounds the datagrams from one member's address, which anybody
	// can forge. A member sends about 100.
	memberDatagramsPerSecond = 1000
	// readBufferSize is the receive buffer, in bytes, that is requested for datagrams.
	readBufferSize = 1 << 20
)

// A limitedTransport is a memberlist.Transport with limits on unauthenticated traffic. It seals
// all that memberlist sends.
type limitedTransport struct {
	bindAddr netip.AddrPort
	sealer   messageSealer
	// isKnownAddr reports whether an address is that of a member or a seed.
	isKnownAddr func(netip.Addr) bool
	tcp         net.Listener
	udp         *net.UDPConn
	packets     chan *memberlist.Packet
	// gossipConns delivers the accepted connections that are for memberlist. requestConns
	// delivers all others, which carry requests from other directors.
	gossipConns  chan net.Conn
	requestConns chan net.Conn
	// ctx is canceled by Shutdown.
	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	connLimit            limit.ConnLimiter
	acceptLimit          limit.RateLimiter
	unknownDatagramLimit limit.RateLimiter
	memberDatagramLimit  limit.SenderLimiter
}

func openTransport(bind netip.AddrPort, sealer messageSealer, known func(netip.Addr) bool) (*limitedTransport, error) {
	n := &limitedTransport{
		bindAddr: bind, sealer: sealer, isKnownAddr: known, packets: make(chan *memberlist.Packet), gossipConns: make(chan net.Conn), requestConns: make(chan net.Conn),
		connLimit:            limit.ConnLimiter{MaxFromUnknownHosts: maxConnsFromUnknownAddrs, MaxPerUnknownAddr: maxConnsPerUnknownAddr, MaxPerKnownAddr: maxConnsPerKnownAddr},
		acceptLimit:          limit.RateLimiter{Interval: time.Second / acceptsPerSecond, Burst: maxConnsFromUnknownAddrs},
		unknownDatagramLimit: limit.RateLimiter{Interval: time.Second / unknownAddrDatagramsPerSecond, Burst: unknownAddrDatagramsPerSecond},
		memberDatagramLimit:  limit.SenderLimiter{Interval: time.Second / memberDatagramsPerSecond, Burst: memberDatagramsPerSecond},
	}
	var err error
	if n.tcp, err = net.Listen("tcp", bind.String()); err != nil {
		return nil, err
	}
	if n.udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(bind)); err != nil {
		return nil, errors.Join(err, n.tcp.Close())
	}
	// A smaller buffer works too.
	_ = n.udp.SetReadBuffer(readBufferSize)
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.tasks.Go(n.acceptConns)
	n.tasks.Go(n.readDatagrams)
	return n, nil
}

// acceptConns accepts connections until Shutdown.
func (t *limitedTransport) acceptConns() {
	for t.acceptLimit.Wait(t.ctx) {
		c, err := t.tcp.Accept()
		// Either Shutdown was called, or the process is out of descriptors for a moment.
		if err != nil {
			task.Pause(t.ctx, 100*time.Millisecond)
			continue
		}
		at, _ := netip.ParseAddrPort(c.RemoteAddr().String())
		from := limit.ConnOrigin{From: at.Addr().Unmap()}
		from.IsUnknownHost = !t.isKnownAddr(from.From)
		g := &limitedConn{Conn: c, bytesLeft: maxBytesPerConn, releaseSlot: t.connLimit.Admit(from, c)}
		t.tasks.Go(func() { t.routeConn(g) })
	}
}

// readDatagrams hands datagrams to memberlist until Shutdown.
func (t *limitedTransport) readDatagrams() {
	buf := make([]byte, 64<<10)
	for t.ctx.Err() == nil {
		size, from, err := t.udp.ReadFromUDPAddrPort(buf)
		// Either Shutdown was called, or the kernel is out of memory for a moment.
		if err != nil {
			task.Pause(t.ctx, 10*time.Millisecond)
			continue
		}
		if size == 0 || !t.allowDatagram(from.Addr().Unmap()) {
			continue
		}
		p := &memberlist.Packet{Buf: append([]byte(nil), buf[:size]...), From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}
		select {
		case t.packets <- p:
		case <-t.ctx.Done():
		}
	}
}

// allowDatagram reports whether a datagram from an address is within the rate limits.
func (t *limitedTransport) allowDatagram(from netip.Addr) bool {
	if t.isKnownAddr(from) {
		return t.memberDatagramLimit.Allow(from, time.Now())
	}
	return t.unknownDatagramLimit.Allow()
}

// droppedDatagrams returns how many datagrams the rate limits have dropped.
func (t *limitedTransport) droppedDatagrams() uint64 {
	return t.unknownDatagramLimit.Delayed() + t.memberDatagramLimit.Refused()
}

// A limitedConn is a connection with a limit on the bytes read. Close frees its slot in the
// connection limiter.
type limitedConn struct {
	net.Conn
	// peeked holds the byte that routeConn has read to identify the protocol. Read returns it
	// first.
	peeked      []byte
	bytesLeft   int
	releaseSlot func()
}

func (c *limitedConn) Read(b []byte) (int, error) {
	if len(c.peeked) > 0 {
		size := copy(b, c.peeked)
		c.peeked = c.peeked[size:]
		return size, nil
	}
	if c.bytesLeft == 0 {
		return 0, fmt.Errorf("more than %d bytes of gossip: %w", maxBytesPerConn, io.ErrUnexpectedEOF)
	}
	size, err := c.Conn.Read(b[:min(len(b), c.bytesLeft)])
	c.bytesLeft -= size
	return size, err
}

// MarkAuthenticated exempts the connection from the limit on connections without a key.
func (c *limitedConn) MarkAuthenticated() { c.releaseSlot() }

func (c *limitedConn) Close() error {
	defer c.releaseSlot()
	return c.Conn.Close()
}

// FinalAdvertiseAddr, WriteTo, PacketCh, DialTimeout, StreamCh and Shutdown
// implement memberlist.Transport.
func (t *limitedTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.bindAddr.Addr().AsSlice(), int(t.bindAddr.Port()), nil
}

// WriteTo sends a datagram.
func (t *limitedTransport) WriteTo(b []byte, to string) (time.Time, error) {
	at, err := netip.ParseAddrPort(to)
	if err != nil {
		return time.Time{}, fmt.Errorf("gossip to %q: %w", to, err)
	}
	_, err = t.udp.WriteToUDPAddrPort(t.sealer.sealDatagram(b), at)
	return time.Now(), err
}

// PacketCh delivers received datagrams.
func (t *limitedTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// DialTimeout connects to a member.
func (t *limitedTransport) DialTimeout(to string, within time.Duration) (net.Conn, error) {
	c, err := net.DialTimeout("tcp", to, within)
	if err != nil {
		return nil, err
	}
	return sealingConn{c, t.sealer}, nil
}

// StreamCh delivers accepted connections.
func (t *limitedTransport) StreamCh() <-chan net.Conn { return t.gossipConns }

// Shutdown closes the port.
func (t *limitedTransport) Shutdown() error {
	t.cancel()
	err := errors.Join(t.tcp.Close(), t.udp.Close())
	t.tasks.Wait()
	return err
}
