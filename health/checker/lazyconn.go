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
const maxUnpolledIOCalls = 4

// A lazyPollConn is a TCP connection that is registered with the runtime's poller only if it has
// to wait. A server on the LAN has usually answered by the time that the other runs of the
// batch have sent their requests.
//
// Only one goroutine may use it. It ends its own waits when its context is canceled, so nobody
// else has to close it.
type lazyPollConn struct {
	socket
	ctx         context.Context
	deadline    time.Time
	ioCallCount int
	closed      bool

	// polledConn is the socket as registered with the poller. Once it is set, it owns the
	// descriptor.
	polledConn      fileConn
	stopWatchingCtx func() bool
}

// connectWithLazyPolling is like connectAndRegisterWithPoller, but returns a lazyPollConn.
func (s socket) connectWithLazyPolling(ctx context.Context, deadline time.Time) (net.Conn, error) {
	c := &lazyPollConn{socket: s, ctx: ctx, deadline: deadline}
	err := c.connect()
	if err == unix.EALREADY {
		if err = c.registerWithPoller(); err == nil {
			err = c.awaitHandshake(ctx, c.polledConn)
		}
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// registerWithPoller gives the socket to the poller, unless that has happened.
func (c *lazyPollConn) registerWithPoller() error {
	if c.closed {
		return net.ErrClosed
	}
	if c.polledConn.File != nil {
		return nil
	}
	polled := fileConn{os.NewFile(uintptr(c.fd), "socket")}
	c.polledConn, c.stopWatchingCtx = polled, context.AfterFunc(c.ctx, func() { _ = polled.SetDeadline(expiredDeadline) })
	if unpollable := polled.SetDeadline(c.deadline); unpollable != nil {
		return localError{unpollable}
	}
	// If ctx has just ended, SetDeadline may have replaced the deadline that the cancellation
	// set.
	return c.ctx.Err()
}

func (c *lazyPollConn) mayBypassPoller(b []byte) bool {
	c.ioCallCount++
	return c.ioCallCount <= maxUnpolledIOCalls && c.polledConn.File == nil && !c.closed && len(b) > 0
}

func (c *lazyPollConn) Read(b []byte) (int, error) {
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
	return c.polledConn.Read(b)
}

func (c *lazyPollConn) Write(b []byte) (written int, err error) {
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
	n, err := c.polledConn.Write(b[written:])
	return written + n, err
}

func (c *lazyPollConn) Close() error {
	if c.closed {
		return net.ErrClosed
	}
	c.closed = true
	if c.polledConn.File == nil {
		c.close()
		return nil
	}
	c.stopWatchingCtx()
	return c.polledConn.Close()
}

// The methods below are needed only for a PROXY header, and for TLS after a redirect, so they
// simply register the socket with the poller.

func (c *lazyPollConn) ensurePolledConn() fileConn {
	_ = c.registerWithPoller()
	return c.polledConn
}

func (c *lazyPollConn) LocalAddr() net.Addr           { return c.ensurePolledConn().LocalAddr() }
func (c *lazyPollConn) RemoteAddr() net.Addr          { return c.ensurePolledConn().RemoteAddr() }
func (c *lazyPollConn) SetDeadline(t time.Time) error { return c.ensurePolledConn().SetDeadline(t) }
func (c *lazyPollConn) SetReadDeadline(t time.Time) error {
	return c.ensurePolledConn().SetReadDeadline(t)
}

func (c *lazyPollConn) SetWriteDeadline(t time.Time) error {
	return c.ensurePolledConn().SetWriteDeadline(t)
}
