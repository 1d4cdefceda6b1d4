package balancer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
)

const (
	// maxSockets bounds the addresses of a Listener.
	maxSockets = 256
	// acceptRetryDelay is the pause after a failed accept.
	acceptRetryDelay = 100 * time.Millisecond
)

// A Listener is a net.Listener for one TCP port at a changing list of addresses, which need not be
// local yet. A wildcard socket would also open the port at the machine's other addresses.
type Listener struct {
	port      uint16
	accepted  chan net.Conn
	ctx       context.Context
	cancel    context.CancelFunc
	acceptors sync.WaitGroup

	mu      sync.Mutex
	sockets map[netip.Addr]net.Listener
}

// NewListener returns a Listener without addresses.
func NewListener(port uint16) *Listener {
	l := &Listener{port: port, accepted: make(chan net.Conn), sockets: map[netip.Addr]net.Listener{}}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Set makes l listen at the first address of each of vips, and nowhere else. After an error it has
// done all that it could.
func (l *Listener) Set(vips []netip.Prefix) (failure error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(vips) > maxSockets {
		failure = fmt.Errorf("only the first %d of %d addresses are served", maxSockets, len(vips))
		vips = vips[:maxSockets]
	}
	isWanted := map[netip.Addr]bool{}
	for _, p := range vips {
		a := p.Addr()
		isWanted[a] = true
		if l.sockets[a] != nil || l.ctx.Err() != nil {
			continue
		}
		socket, err := (&net.ListenConfig{Control: allowAnyAddress}).Listen(l.ctx, "tcp", netip.AddrPortFrom(a, l.port).String())
		if err != nil {
			failure = err
			continue
		}
		l.sockets[a] = socket
		l.acceptors.Go(func() { l.acceptFrom(socket) })
	}
	for a, socket := range l.sockets {
		if !isWanted[a] {
			socket.Close()
			delete(l.sockets, a)
		}
	}
	return failure
}

// allowAnyAddress sets IP_FREEBIND, which also holds for a socket of IPv6.
func allowAnyAddress(_, _ string, c syscall.RawConn) (err error) {
	controlErr := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1) })
	return errors.Join(controlErr, err)
}

func (l *Listener) acceptFrom(socket net.Listener) {
	for {
		c, err := socket.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) || !task.Pause(l.ctx, acceptRetryDelay) {
				return
			}
			continue
		}
		select {
		case l.accepted <- c:
		case <-l.ctx.Done():
			c.Close()
		}
	}
}

// Accept returns the next connection to any of the addresses.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Addr returns the port alone.
func (l *Listener) Addr() net.Addr { return &net.TCPAddr{Port: int(l.port)} }

// Close closes all sockets. It may be called twice.
func (l *Listener) Close() error {
	l.cancel()
	defer l.acceptors.Wait()
	return l.Set(nil)
}
