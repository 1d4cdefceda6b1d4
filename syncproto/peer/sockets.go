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
	"saru/internal/netif"
	"saru/internal/sock"
)

// longAgo is a deadline that interrupts a blocked call.
var longAgo = time.Unix(1, 0)

// sockets are the sockets of a UDP on one interface and address.
//
// They are bound to the interface and their addresses have no zone. Package net caches
// a zone's index, which is wrong after the interface was created again.
type sockets struct {
	netif.Location
	// unicast sends all datagrams, and receives those sent to this node alone.
	unicast *net.UDPConn
	// batchWriter sends on unicast.
	batchWriter sock.BatchConn
	// multicast receives from the group. It is nil with a list of peers.
	multicast *net.UDPConn
	ln        *net.TCPListener
}

func (cfg *UDPConfig) open(at netif.Location) (*sockets, error) {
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
	s.batchWriter = sock.NewBatchConn(s.unicast, s.Addr.Is6())
	if len(cfg.Peers) > 0 {
		return nil
	}
	if s.multicast, err = s.listen(cfg.Group); err != nil {
		return err
	}
	err = sock.NewBatchConn(s.multicast, s.Addr.Is6()).JoinGroup(s.Interface(), net.UDPAddrFromAddrPort(cfg.Group))
	if err = errors.Join(err, sock.RestrictMulticastToLink(s.batchWriter, s.Interface())); err != nil {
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
	c, err := sock.ListenMulticast(at, sock.MulticastConfig{Device: s.Name, ReceiveBufferSize: receiveBuffer, DontFragment: true})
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
			defer context.AfterFunc(ctx, func() { c.SetReadDeadline(longAgo) })()
			return receiveLoop(c, sock.NewBatchConn(c, s.Addr.Is6()), &deliverMu, c == s.multicast, deliver)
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

// A listener accepts streams on whichever sockets a UDP has at the time.
type listener struct {
	bound *netif.Binding[*sockets]
	// open is cancelled by Close.
	open  context.Context
	close context.CancelFunc
}

func newListener(bound *netif.Binding[*sockets]) *listener {
	open, cancel := context.WithCancel(context.Background())
	return &listener{bound, open, cancel}
}

func (l *listener) Accept() (c net.Conn, err error) {
	err = l.bound.WithSockets(l.open, func(s *sockets) (err error) {
		defer context.AfterFunc(l.open, func() { s.ln.SetDeadline(longAgo) })()
		c, err = s.ln.Accept()
		return err
	})
	if err != nil && l.open.Err() != nil {
		return nil, net.ErrClosed
	}
	return c, err
}

func (l *listener) Close() error { l.close(); return nil }

func (l *listener) Addr() net.Addr {
	// Closed sockets still know their address.
	s, _ := l.bound.Sockets()
	return s.ln.Addr()
}
