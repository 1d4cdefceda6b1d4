package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"

	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"saru/internal/netif"
	"saru/internal/sock"
)

// DefaultGroup is the default multicast group, and DefaultGroup6 an example for
// IPv6. The kernel's own sync threads use 224.0.0.81:8848.
var (
	DefaultGroup  = netip.MustParseAddrPort("239.192.0.81:8849")
	DefaultGroup6 = netip.MustParseAddrPort("[ff12::81]:8849")
)

const (
	// receiveBatch datagrams are read by one system call: one at a time lost
	// 2.4 % at 130,000/s where batches of 16 lost none.
	receiveBatch  = 32
	receiveBuffer = 16 << 20 // bytes asked of the kernel, which doubles it
)

// A UDP is the Transport of real networks. It uses IPv4 or IPv6 multicast on one
// interface, or unicast to a list of peers, and TCP on the same port.
//
// It binds only to the address that peers know it by. So its packets have that
// source, and the port stays closed, and free for other programs, on other
// addresses such as the VIPs.
//
// While Receive runs, the sockets follow the interface and its address.
type UDP struct {
	cfg   UDPConfig
	bound *netif.Binding[*sockets]
	ln    *listener
	to    []*net.UDPAddr

	mu sync.Mutex
	ms []ipv4.Message // for sending
}

var errAway = errors.New("the network to the peers is down")

// UDPConfig says where a UDP sends and listens.
type UDPConfig struct {
	Interface *net.Interface   // of the group; with Peers it may be nil
	Group     netip.AddrPort   // its port is where all nodes listen
	Peers     []netip.AddrPort // of one address family
	Log       *slog.Logger     // nil: none
}

// IsIPv6 reports whether the transport uses IPv6.
func (cfg *UDPConfig) IsIPv6() bool {
	if len(cfg.Peers) > 0 {
		return cfg.Peers[0].Addr().Is6()
	}
	return cfg.Group.Addr().Is6()
}

// Locate returns the interface and source address that a UDP would use now, or says
// what is missing.
func (cfg *UDPConfig) Locate() (netif.Location, error) { return netif.Locate(cfg.want()) }

func (cfg *UDPConfig) want() netif.Spec {
	to := cfg.destinations()[0].Addr()
	if cfg.Interface != nil {
		w := netif.Spec{Key: "sync.interface", Name: cfg.Interface.Name, Peer: to}
		if to.IsMulticast() {
			w.Group = to
		}
		return w
	}
	w := netif.Spec{Key: "sync.peers", Name: to.Zone(), Peer: to}
	for _, other := range cfg.destinations()[1:] {
		w.OtherPeers = append(w.OtherPeers, other.Addr())
	}
	return w
}

func (cfg *UDPConfig) destinations() []netip.AddrPort {
	if len(cfg.Peers) > 0 {
		return cfg.Peers
	}
	return []netip.AddrPort{cfg.Group}
}

// NewUDP opens the sockets. It finds cfg.Interface by its name.
func NewUDP(cfg UDPConfig) (*UDP, error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	bound, err := netif.Bind(cfg.want(), cfg.open)
	if err != nil {
		return nil, err
	}
	u := &UDP{cfg: cfg, bound: bound, ln: newListener(bound), ms: make([]ipv4.Message, receiveBatch)}
	for _, to := range cfg.destinations() {
		u.to = append(u.to, net.UDPAddrFromAddrPort(withoutZone(to)))
	}
	return u, nil
}

// Receive delivers datagrams, one at a time, until ctx ends.
func (u *UDP) Receive(ctx context.Context, deliver Deliverer) error {
	return u.bound.Run(ctx, u.cfg.Log, func(ctx context.Context, s *sockets) error { return s.receive(ctx, deliver) })
}

// Trouble says why no peer can be reached from this machine, or is empty.
func (u *UDP) Trouble() string { return u.bound.Problem() }

// Group implements Transport.
func (u *UDP) Group() bool { return len(u.cfg.Peers) == 0 }

// Close closes the sockets. The Session closes the Listener when it ends.
func (u *UDP) Close() error { return errors.Join(u.ln.Close(), u.bound.Close()) }

// Port returns the local UDP and TCP port.
func (u *UDP) Port() uint16 { return u.cfg.Group.Port() }

// Sizes of the IP and UDP headers, in bytes.
const (
	ipUDPHeaders   = 20 + 8
	ipv6UDPHeaders = 40 + 8
)

// Headers implements Transport.
func (u *UDP) Headers() int {
	if u.cfg.IsIPv6() {
		return ipv6UDPHeaders
	}
	return ipUDPHeaders
}

// Listener accepts peers' streams.
func (u *UDP) Listener() net.Listener { return u.ln }

// Dial connects to a peer.
func (u *UDP) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	s, ok := u.bound.Sockets()
	if !ok {
		return nil, errAway
	}
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: s.Addr.AsSlice()}, Control: s.scope(to.Addr())}
	return d.DialContext(ctx, "tcp", withoutZone(to).String())
}

// Broadcast sends to the group, or to each peer.
func (u *UDP) Broadcast(datagrams [][]byte) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	var errs []error
	for _, to := range u.to {
		errs = append(errs, u.sendLocked(datagrams, to))
	}
	return errors.Join(errs...)
}

// SendTo sends to one peer.
func (u *UDP) SendTo(datagrams [][]byte, to netip.AddrPort) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.sendLocked(datagrams, net.UDPAddrFromAddrPort(withoutZone(to)))
}

func (u *UDP) sendLocked(datagrams [][]byte, to *net.UDPAddr) (tooLarge error) {
	s, ok := u.bound.Sockets()
	if !ok {
		return errAway
	}
	for len(datagrams) > 0 {
		n := min(len(datagrams), len(u.ms))
		for i, d := range datagrams[:n] {
			if u.ms[i].Buffers == nil {
				u.ms[i].Buffers = make([][]byte, 1)
			}
			u.ms[i].Buffers[0], u.ms[i].Addr = d, to
		}
		sent, err := s.out.WriteBatch(u.ms[:n], 0)
		switch {
		case errors.Is(err, unix.EMSGSIZE): // the first of them is too large; the others may not be
			tooLarge = fmt.Errorf("send %d bytes to %v: %w", len(datagrams[0]), to, err)
			sent = 1
		case err != nil:
			return fmt.Errorf("send to %v: %w", to, err)
		}
		datagrams = datagrams[sent:]
	}
	return tooLarge
}

// A Deliverer takes a datagram, and whether it came through the group.
type Deliverer = func(datagram []byte, from netip.AddrPort, group bool)

// receive delivers c's datagrams, one at a time, until a read fails.
func receive(c *net.UDPConn, pc sock.BatchConn, one *sync.Mutex, group bool, deliver Deliverer) error {
	ms := make([]ipv4.Message, receiveBatch)
	for i := range ms {
		ms[i].Buffers = [][]byte{make([]byte, MaxDatagram)}
	}
	for {
		n, err := pc.ReadBatch(ms, 0)
		if err != nil {
			return fmt.Errorf("receive from peers on %v: %w", c.LocalAddr(), err)
		}
		one.Lock()
		for i := range ms[:n] {
			if from, ok := ms[i].Addr.(*net.UDPAddr); ok {
				ap := from.AddrPort()
				deliver(ms[i].Buffers[0][:ms[i].N], netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port()), group)
			}
		}
		one.Unlock()
	}
}
