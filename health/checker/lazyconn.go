package checker

import (
	"context"
	"io"
	"net"
	"os"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxUnpolledIOCalls is how many reads and writes of a lazyPollConn may bypass the runtime's
// poller, which is enough for a short request and its response. Later ones go through the
// poller, because only the poller enforces the deadline on an endless answer.
const maxDirectCalls = 4

// A lazyConn is a TCP connection that is registered with the runtime's poller only if it has
// to wait. A server on the LAN has usually answered by the time that the other runs of the
// batch have sent their requests.
//
// Only one goroutine may use it. It ends its own waits when its context is canceled, so nobody
// else has to close it.
type lazyConn struct {
	socket
	ctx      context.Context
	deadline time.Time
	calls    int
	closed   bool

	// polledConn is the socket as registered with the poller. Once it is set, it owns the
	// descriptor.
	polled          fileConn
	stopWatchingCtx func() bool
}

// establishLazily is like establish, but returns a lazyConn.
func (s socket) establishLazily(ctx context.Context, deadline time.Time) (net.Conn, error) {
	c := &lazyConn{socket: s, ctx: ctx, deadline: deadline}
	err := c.connect()
	if err == unix.EALREADY {
		if err = c.registerWithPoller(); err == nil {
			err = c.awaitHandshake(ctx, c.polled)
		}
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// registerWithPoller gives the socket to the poller, unless that has happened.
func (c *lazyConn) registerWithPoller() error {
	if c.closed {
		return net.ErrClosed
	}
	if c.polled.File != nil {
		return nil
	}
	polled := fileConn{os.NewFile(uintptr(c.fd), "socket")}
	c.polled, c.stopWatchingCtx = polled, context.AfterFunc(c.ctx, func() { _ = polled.SetDeadline(longAgo) })
	if unpollable := polled.SetDeadline(c.deadline); unpollable != nil {
		return localError{unpollable}
	}
	// If ctx has just ended, SetDeadline may have replaced the deadline that the cancellation
	// set.
	return c.ctx.Err()
}

func (c *lazyConn) mayBypassPoller(b []byte) bool {
	c.calls++
	return c.calls <= maxDirectCalls && c.polled.File == nil && !c.closed && len(b) > 0
}

func (c *lazyConn) Read(b []byte) (int, error) {
	if c.mayBypassPoller(b) {
		runtime.Gosched()
		n, _, errno := unix.RawSyscall6(unix.SYS_RECVFROM, uintptr(c.fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), 0, 0, 0)
		switch {
		case errno == 0 && n == 0:
			return 0, io.EOF
		case errno == 0:
			return int(n), nil
		case errno != unix.EAGAIN:
			return 0, errno
		}
	}
	if err := c.registerWithPoller(); err != nil {
		return 0, err
	}
	return c.polled.Read(b)
}

func (c *lazyConn) Write(b []byte) (written int, err error) {
	if c.mayBypassPoller(b) {
		n, _, errno := unix.RawSyscall6(unix.SYS_SENDTO, uintptr(c.fd), uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), unix.MSG_NOSIGNAL, 0, 0)
		if errno == 0 {
			written = int(n)
		} else if errno != unix.EAGAIN {
			return 0, errno
		}
		if written == len(b) {
			return written, nil
		}
	}
	if err := c.registerWithPoller(); err != nil {
		return written, err
	}
	n, err := c.polled.Write(b[written:])
	return written + n, err
}

func (c *lazyConn) Close() error {
	if c.closed {
		return net.ErrClosed
	}
	if c.closed = true; c.polled.File == nil {
		c.close()
		return nil
	}
	c.stopWatchingCtx()
	return c.polled.Close()
}

// The methods below are needed only for a PROXY header, and for TLS after a redirect, so they
// simply register the socket with the poller.

func (c *lazyConn) file() fileConn {
	_ = c.registerWithPoller()
	return c.polled
}

func (c *lazyConn) LocalAddr() net.Addr                { return c.file().LocalAddr() }
func (c *lazyConn) RemoteAddr() net.Addr               { return c.file().RemoteAddr() }
func (c *lazyConn) SetDeadline(t time.Time) error      { return c.file().SetDeadline(t) }
func (c *lazyConn) SetReadDeadline(t time.Time) error  { return c.file().SetReadDeadline(t) }
func (c *lazyConn) SetWriteDeadline(t time.Time) error { return c.file().SetWriteDeadline(t) }
