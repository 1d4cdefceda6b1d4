package usersync

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// readBufferSize holds the largest message that the kernel sends at once: 32 KiB of
// a dump (net/netlink/af_netlink.c, netlink_dump), 8 KiB of events.
const readBufferSize = 64 << 10

// A socket is a generic netlink socket with one buffer. Only the kernel and processes with
// CAP_NET_ADMIN can send to it.
type socket struct {
	file *os.File
	raw  rawConn
	buf  []byte
	seq  uint32

	// readFunc is created once, so that receiving does not allocate. It stores its results in n
	// and err.
	readFunc func(fd uintptr) bool
	readLen  int
	readErr  error
}

type rawConn interface {
	Read(f func(fd uintptr) bool) error
	Control(f func(fd uintptr)) error
}

func openSocket() (*socket, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_GENERIC)
	if err != nil {
		return nil, fmt.Errorf("open generic netlink: %w", err)
	}
	err = errors.Join(
		unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}),
		unix.SetsockoptInt(fd, unix.SOL_NETLINK, unix.NETLINK_EXT_ACK, 1),
		unix.SetsockoptInt(fd, unix.SOL_NETLINK, unix.NETLINK_CAP_ACK, 1),
	)
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("set up generic netlink: %w", err)
	}
	s := &socket{file: os.NewFile(uintptr(fd), "netlink"), buf: make([]byte, readBufferSize)}
	if s.raw, err = s.file.SyscallConn(); err != nil {
		s.file.Close()
		return nil, err
	}
	s.readFunc = func(fd uintptr) bool {
		s.readLen, s.readErr = unix.Read(int(fd), s.buf)
		return !errors.Is(s.readErr, unix.EAGAIN)
	}
	return s, nil
}

func (s *socket) close() error { return s.file.Close() }

// control runs fn on the descriptor.
func (s *socket) control(fn func(fd int) error) error {
	var err error
	return errors.Join(s.raw.Control(func(fd uintptr) { err = fn(int(fd)) }), err)
}

// receive waits for messages, which are valid until the next call. It returns
// unix.ENOBUFS after an overrun, and os.ErrDeadlineExceeded at the deadline.
func (s *socket) receive() ([]byte, error) {
	if err := s.raw.Read(s.readFunc); err != nil {
		return nil, err
	}
	if s.readErr != nil {
		return nil, s.readErr
	}
	return s.buf[:s.readLen], nil
}

// interruptReadsWhenDone makes reads fail with os.ErrDeadlineExceeded once ctx ends. Call stop
// after the last read.
func (s *socket) interruptReadsWhenDone(ctx context.Context) (stop func() bool, err error) {
	if err := s.file.SetReadDeadline(time.Time{}); err != nil {
		return nil, err
	}
	return context.AfterFunc(ctx, func() {
		// A deadline in the past interrupts a blocked read.
		_ = s.file.SetReadDeadline(time.Unix(1, 0))
	}), nil
}

// nextMessages is like receive, but blocks only if wait is set. more is false if no message
// was queued.
func (s *socket) nextMessages(wait bool) (b []byte, more bool, err error) {
	if wait {
		b, err = s.receive()
		return b, true, err
	}
	err = s.control(func(fd int) (err error) {
		s.readLen, err = unix.Read(fd, s.buf)
		return err
	})
	if errors.Is(err, unix.EAGAIN) {
		return nil, false, nil
	}
	if err != nil {
		return nil, true, err
	}
	return s.buf[:s.readLen], true, nil
}

// send sends one request.
func (s *socket) send(family uint16, flags uint16, cmd uint8, attrs []byte) error {
	s.seq++
	b := make([]byte, 0, unix.SizeofNlMsghdr+genlHeaderLen+len(attrs))
	b, start := nl.BeginMessage(b, nl.Header{Type: family, Flags: unix.NLM_F_REQUEST | flags, Seq: s.seq})
	b = append(b, cmd, Version, 0, 0)
	b = nl.EndMessage(append(b, attrs...), start)
	return s.control(func(fd int) error {
		return unix.Sendto(fd, b, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
	})
}

// replyTimeout limits the wait for a reply. The kernel replies before send returns, or for a
// dump as the replies are read.
const replyTimeout = 10 * time.Second

// readReplies calls fn with the attributes of each reply to the last request, and returns the
// first error. It always reads all replies, so that the socket stays usable.
func (s *socket) readReplies(fn func(attrs []byte) error) error {
	var firstErr error
	for {
		if err := s.file.SetReadDeadline(time.Now().Add(replyTimeout)); err != nil {
			return err
		}
		b, err := s.receive()
		if err != nil {
			return err
		}
		for len(b) > 0 {
			h, body, rest, ok := nl.CutMessage(b)
			if !ok {
				return malformedError("netlink message list", len(b))
			}
			b = rest
			if h.Seq != s.seq {
				// This is a reply to an abandoned request.
				continue
			}
			switch h.Type {
			case unix.NLMSG_ERROR, unix.NLMSG_DONE:
				if firstErr == nil {
					firstErr = ackError(h, body)
				}
				return firstErr
			}
			if firstErr == nil && len(body) < genlHeaderLen {
				firstErr = malformedError("answer", len(body))
			}
			if firstErr == nil {
				firstErr = fn(body[genlHeaderLen:])
			}
		}
	}
}

// A KernelError is the kernel's errno with its extended message.
type KernelError struct {
	Errno unix.Errno
	// Text may be empty.
	Text string
}

func (e *KernelError) Error() string {
	if e.Text == "" {
		return e.Errno.Error()
	}
	return fmt.Sprintf("%s: %v", e.Text, e.Errno)
}

// Unwrap returns the errno.
func (e *KernelError) Unwrap() error { return e.Errno }

// ackError returns the error in an NLMSG_ERROR or NLMSG_DONE, or nil if there is none.
func ackError(h nl.Header, body []byte) error {
	if len(body) < 4 {
		if h.Type == unix.NLMSG_DONE {
			return nil
		}
		return malformedError("acknowledgement", len(body))
	}
	code := int32(nativeEndian.Uint32(body))
	if code == 0 {
		return nil
	}
	if code > 0 {
		return malformedError("acknowledgement with a positive error", int(code))
	}
	return &KernelError{unix.Errno(-code), ackText(h, body)}
}

// ackText finds the extended acknowledgement's message, or returns "".
func ackText(h nl.Header, body []byte) string {
	const ackMsg = 1 // NLMSGERR_ATTR_MSG
	// Both kinds of message begin with an errno.
	skip := 4
	if h.Type == unix.NLMSG_ERROR {
		// With NETLINK_CAP_ACK only the request's header follows.
		skip += unix.SizeofNlMsghdr
	}
	if h.Flags&unix.NLM_F_ACK_TLVS == 0 || len(body) < skip {
		return ""
	}
	if v := nl.FindAttr(body[skip:], ackMsg); len(v) > 0 && len(v) < 256 {
		return string(v[:len(v)-1])
	}
	return ""
}
