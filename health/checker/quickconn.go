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

// quickCalls is the number of reads and writes of a short exchange. Later ones go through
// the poller, which ends an endless answer at the deadline.
const quickCalls = 4

// A quickConn is a TCP connection that the runtime's poller gets to know only if it has to
// wait. A server on the LAN has usually answered by the time that the other runs of the
// batch have sent their requests.
//
// Only one goroutine may use it. It watches its context by itself.
type quickConn struct {
	socket
	ctx      context.Context
	deadline time.Time
	calls    int
	closed   bool

	polled fileConn // it owns the descriptor once it is set
	stop   func() bool
}

// establishQuickly is like establish.
func (s socket) establishQuickly(ctx context.Context, deadline time.Time) (net.Conn, error) {
	c := &quickConn{socket: s, ctx: ctx, deadline: deadline}
	err := c.connect()
	if err == unix.EALREADY {
		if err = c.poll(); err == nil {
			err = c.awaitHandshake(ctx, c.polled)
		}
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// poll gives the socket to the poller, unless that has happened.
func (c *quickConn) poll() error {
	if c.closed {
		return net.ErrClosed
	}
	if c.polled.File != nil {
		return nil
	}
	polled := fileConn{os.NewFile(uintptr(c.fd), "socket")}
	c.polled, c.stop = polled, context.AfterFunc(c.ctx, func() { _ = polled.SetDeadline(longAgo) })
	if unpollable := polled.SetDeadline(c.deadline); unpollable != nil {
		return localError{unpollable}
	}
	return c.ctx.Err() // or the deadline may have replaced that of the cancellation
}

func (c *quickConn) isQuick(b []byte) bool {
	c.calls++
	return c.calls <= quickCalls && c.polled.File == nil && !c.closed && len(b) > 0
}

func (c *quickConn) Read(b []byte) (int, error) {
	if c.isQuick(b) {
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
	if err := c.poll(); err != nil {
		return 0, err
	}
	return c.polled.Read(b)
}

func (c *quickConn) Write(b []byte) (written int, err error) {
	if c.isQuick(b) {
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
	if err := c.poll(); err != nil {
		return written, err
	}
	n, err := c.polled.Write(b[written:])
	return written + n, err
}

func (c *quickConn) Close() error {
	if c.closed {
		return net.ErrClosed
	}
	if c.closed = true; c.polled.File == nil {
		c.close()
		return nil
	}
	c.stop()
	return c.polled.Close()
}

// Only a PROXY header, and TLS after a redirect, need the other methods.

func (c *quickConn) file() fileConn {
	_ = c.poll()
	return c.polled
}

func (c *quickConn) LocalAddr() net.Addr                { return c.file().LocalAddr() }
func (c *quickConn) RemoteAddr() net.Addr               { return c.file().RemoteAddr() }
func (c *quickConn) SetDeadline(t time.Time) error      { return c.file().SetDeadline(t) }
func (c *quickConn) SetReadDeadline(t time.Time) error  { return c.file().SetReadDeadline(t) }
func (c *quickConn) SetWriteDeadline(t time.Time) error { return c.file().SetWriteDeadline(t) }
