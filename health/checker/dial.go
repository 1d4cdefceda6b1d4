package checker

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/health"
)

// stepConnect never changes, because directors of release 0.5.0 read it in the cause of a verdict.
const stepConnect = "connect"

// A connectFunc connects to a port of the check's target by "tcp" or "udp". The deadline also
// applies to all reads and writes of the connection.
type connectFunc func(ctx context.Context, p *health.TargetCheck, network string, port uint16, deadline time.Time) (net.Conn, error)

func (cc *compiledCheck) openSocket(ctx context.Context, p *health.TargetCheck, network string, port uint16, deadline time.Time) (net.Conn, error) {
	kind, protocol := unix.SOCK_STREAM, unix.IPPROTO_TCP
	if network == "udp" {
		kind, protocol = unix.SOCK_DGRAM, unix.IPPROTO_UDP
	}
	sock, err := cc.newSocket(p, kind, protocol, port)
	if err != nil {
		return nil, err
	}
	if network == "tcp" {
		// Without this option the first request over TLS 1.3 may wait for a delayed ACK.
		sock.setTCPOption(unix.TCP_NODELAY, 1)
		if cc.clientSpeaksFirst {
			sock.delayFinalHandshakeACK()
		}
	}
	if h, is := p.Check.Protocol.(*health.HTTP); is && p.Check.Kind == "http" && !h.HTTP2 {
		return sock.connectWithLazyPolling(ctx, deadline)
	}
	return sock.connectAndRegisterWithPoller(ctx, deadline)
}

// dial connects to the target. The connection ends with the session.
func (s *session) dial(network string) (net.Conn, error) {
	return s.dialPort(network, s.Probe.Target.Port())
}

func (s *session) dialPort(network string, port uint16) (net.Conn, error) {
	if network == "udp" && !s.mayUseUDP {
		if err := s.machine.closedPorts.allowSend(s.Probe, s.Requested, s.Start); err != nil {
			return nil, err
		}
		s.mayUseUDP = true
	}
	s.currentStep = stepConnect
	open := s.openConn
	if s.history.udpSourcePort != 0 {
		open = s.resumeUDPFlow
	}
	conn, err := open(s.ctx, s.Probe, network, port, s.deadline)
	if err != nil {
		return nil, err
	}
	s.closeOnCleanup(conn)
	s.currentStep, s.hasConnected = "", s.hasConnected || network == "tcp"
	return conn, nil
}

// dialWithImplicitTLS connects by TCP. For pops, imaps and ldaps it also does the TLS
// handshake.
func (s *session) dialWithImplicitTLS() (net.Conn, error) {
	conn, err := s.dial("tcp")
	if err != nil || s.tls == nil || !strings.HasSuffix(s.Probe.Check.Kind, "s") {
		return conn, err
	}
	return s.handshakeTLS(conn, "")
}

// closeOnCleanup closes a connection when the session ends or is canceled.
func (s *session) closeOnCleanup(conn net.Conn) {
	if _, is := conn.(*lazyPollConn); is {
		s.addCleanup(func() { conn.Close() })
		return
	}
	stop := context.AfterFunc(s.ctx, func() { conn.Close() })
	s.addCleanup(func() {
		stop()
		conn.Close()
	})
}

// contextWithDeadline returns a context that ends at the deadline or with the session.
func (s *session) contextWithDeadline(deadline time.Time) context.Context {
	ctx, cancel := context.WithDeadline(s.ctx, deadline)
	s.addCleanup(cancel)
	return ctx
}

// A dialFunc makes the connections of a database driver.
type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// newDriverDialer returns a dialFunc that takes only the port from the address. Drivers set
// deadlines of their own, so its connections are closed at the deadline. Drivers also
// dial from goroutines of their own, so it does not change the session.
func (s *session) newDriverDialer(deadline time.Time) dialFunc {
	ctx := s.contextWithDeadline(deadline)
	tc := s.Probe
	open := s.openConn
	return func(_ context.Context, _, address string) (net.Conn, error) {
		var port uint16
		if _, err := fmt.Sscan(address[strings.LastIndex(address, ":")+1:], &port); err != nil {
			return nil, fmt.Errorf("redirected to %s, which has no port", address)
		}
		conn, err := open(ctx, tc, "tcp", port, deadline)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		return &readLimitedConn{conn, maxBytesReadPerConn}, nil
	}
}
