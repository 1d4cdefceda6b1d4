package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/kernel/sock"
	"saru/internal/netif"
)

// expiredDeadline is a deadline that interrupts a blocked call.
var expiredDeadline = time.Unix(1, 0)

// sockets are the UDP and TCP sockets of the transport, on one interface and address.
//
// They are bound to the interface and their addresses have no zone. Package net caches
// a zone's index, which is wrong after the interface was created again.
type sockets struct {
	netif.Location
	// unicast sends all datagrams, and receives those sent to this node alone.
	unicast *net.UDPConn
	// sender sends on unicast.
	sender *sock.BatchSender
	// multicast receives from the group. It is nil with a list of peers.
	multicast *net.UDPConn
	ln        *net.TCPListener
}

func (cfg *UDPConfig) openSockets(at netif.Location) (*sockets, error) {
	s := &sockets{Location: at}
	if err := s.open(cfg); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *sockets) open(cfg *UDPConfig) error {
	at := netip.AddrPortFrom(s.Addr, cfg.Group.Port())
	ln, err := (&net.ListenConfig{Control: s.bindIfLinkLocal(s.Addr)}).Listen(context.Background(), "tcp", at.String())
	if err != nil {
		return explainListenError("TCP", at, err)
	}
	s.ln = ln.(*net.TCPListener)
	if s.unicast, err = s.listen(at); err != nil {
		return err
	}
	if s.sender, err = sock.NewBatchSender(s.unicast, sendCallSize); err != nil || len(cfg.Peers) > 0 {
		return err
	}
	if s.multicast, err = s.listen(cfg.Group); err != nil {
		return err
	}
	err = sock.NewBatchConn(s.multicast, s.Addr.Is6()).JoinGroup(s.Interface(), net.UDPAddrFromAddrPort(cfg.Group))
	if err = errors.Join(err, sock.RestrictMulticastToLink(sock.NewBatchConn(s.unicast, s.Addr.Is6()), s.Interface())); err != nil {
		return fmt.Errorf("sync.interface = %q: cannot do multicast to %v: %w; use an interface that can, or list the other directors in sync.peers", s.Name, cfg.Group, err)
	}
	return nil
}

// bindIfLinkLocal returns a function that binds a TCP socket to the interface, if the local or
// the remote address is link-local. Otherwise it returns nil.
func (s *sockets) bindIfLinkLocal(other netip.Addr) func(_, _ string, c syscall.RawConn) error {
	if !s.Addr.IsLinkLocalUnicast() && !other.IsLinkLocalUnicast() {
		return nil
	}
	return func(_, _ string, c syscall.RawConn) (err error) {
		failed := c.Control(func(fd uintptr) { err = unix.BindToDevice(int(fd), s.Name) })
		return errors.Join(failed, err)
	}
}

// listen opens a UDP socket on exactly the address at. The socket is bound to the interface,
// since a datagram from another one is not from a peer. It never fragments a datagram.
func (s *sockets) listen(at netip.AddrPort) (*net.UDPConn, error) {
	c, err := sock.ListenMulticast(at, sock.MulticastConfig{Device: s.Name, ReceiveBufferSize: receiveBufferSize, DontFragment: true})
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, explainListenError("UDP", at, err)
	}
	return c, err
}

func explainListenError(what string, at netip.AddrPort, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return config.ListenErrorf(err, "sync.group: %s port %d is taken on %v; stop the other syncd or program that has it, or name another port", what, at.Port(), at.Addr())
	}
	return fmt.Errorf("listen on %s %v: %w", what, at, err)
}

func withoutZone(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().WithZone(""), a.Port())
}

// receive delivers datagrams, one at a time, until ctx ends or the sockets are closed.
// It always returns an error.
func (s *sockets) receive(ctx context.Context, deliver Deliverer) error {
	var deliverMu sync.Mutex
	g, ctx := errgroup.WithContext(ctx)
	for _, c := range []*net.UDPConn{s.unicast, s.multicast} {
		if c == nil {
			continue
		}
		g.Go(func() error {
			defer context.AfterFunc(ctx, func() { c.SetReadDeadline(expiredDeadline) })()
			return s.receiveLoop(c, &deliverMu, deliver)
		})
	}
	return g.Wait()
}

func (s *sockets) Close() (err error) {
	if s.ln != nil {
		err = s.ln.Close()
	}
	for _, c := range []*net.UDPConn{s.unicast, s.multicast} {
		if c != nil {
			err = errors.Join(err, c.Close())
		}
	}
	return err
}

// A streamListener accepts the peers' TCP connections. It stays valid when the transport opens
// new sockets after a change of the interface.
type streamListener struct {
	binding *netif.Binding[*sockets]
	// openCtx is cancelled by Close.
	openCtx       context.Context
	cancelOpenCtx context.CancelFunc
}

func newListener(bound *netif.Binding[*sockets]) *streamListener {
	open, cancel := context.WithCancel(context.Background())
	return &streamListener{bound, open, cancel}
}

func (l *streamListener) Accept() (c net.Conn, err error) {
	err = l.binding.WithSockets(l.openCtx, func(s *sockets) (err error) {
		defer context.AfterFunc(l.openCtx, func() { s.ln.SetDeadline(expiredDeadline) })()
		c, err = s.ln.Accept()
		return err
	})
	if err != nil && l.openCtx.Err() != nil {
		return nil, net.ErrClosed
	}
	return c, err
}

func (l *streamListener) Close() error { l.cancelOpenCtx(); return nil }

func (l *streamListener) Addr() net.Addr {
	// Closed sockets still know their address.
	s, _ := l.binding.Sockets()
	return s.ln.Addr()
}
