package queue

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// batchSize is how many packets are read, decided and answered together.
	batchSize = 64

	// copyLen is how many bytes of a packet user space sees. That covers a whole Ethernet
	// payload, or the headers of a reassembled datagram.
	copyLen = 2048

	// maxQueueLen is how many packets of a queue may wait for a verdict. The kernel drops
	// further packets. At 5 µs a packet, the last one waits 10 ms.
	maxQueueLen = 2048

	// socketBufferSize has room for all waiting packets, with the kernel's overhead.
	socketBufferSize = 16 << 20

	bindSequence, listenSequence = 1, 2
)

// A decider decides packets. A reader locks it from the first decision of a batch until the
// batch's verdicts have taken effect.
type decider interface {
	lock(now time.Time)
	accept(q *queuedPacket) bool
	unlock()
}

// A reader serves one queue.
type reader struct {
	queue   uint16
	decider decider
	file    *os.File
	raw     syscall.RawConn

	buffers  [batchSize][copyLen + 256]byte
	vectors  [batchSize]unix.Iovec
	headers  [batchSize]mmsghdr
	received int
	errno    unix.Errno
	// receiveFunc and writeFunc are method values that are made once, so that a batch
	// allocates nothing.
	receiveFunc func(fd uintptr) bool
	writeFunc   func(fd uintptr) bool
	verdicts    []byte
	stats       *stats
}

// mmsghdr is the argument of recvmmsg(2).
type mmsghdr struct {
	header unix.Msghdr
	length uint32
	_      [4]byte
}

// newReader binds a queue. Packets arrive only during run.
func newReader(queue uint16, d decider, s *stats) (_ *reader, err error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("queue: open a netlink socket: %w", err)
	}
	r := &reader{queue: queue, decider: d, stats: s, file: os.NewFile(uintptr(fd), fmt.Sprintf("nfqueue %d", queue))}
	defer func() {
		if err != nil {
			r.file.Close()
		}
	}()
	if r.raw, err = r.file.SyscallConn(); err != nil {
		return nil, fmt.Errorf("queue: %w", err)
	}
	for i := range r.headers {
		r.vectors[i].Base = &r.buffers[i][0]
		r.vectors[i].SetLen(len(r.buffers[i]))
		r.headers[i].header.Iov = &r.vectors[i]
		r.headers[i].header.SetIovlen(1)
	}
	r.receiveFunc, r.writeFunc = r.receiveBatch, r.writeVerdicts
	err = errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, socketBufferSize),
		// The queue counts overruns. A failing read would only delay the next packets.
		unix.SetsockoptInt(fd, unix.SOL_NETLINK, unix.NETLINK_NO_ENOBUFS, 1),
		unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}),
	)
	if err != nil {
		return nil, fmt.Errorf("queue: %w", err)
	}
	// The kernel answers before the write returns.
	if _, err = r.file.Write(appendBind(nil, bindSequence, queue, maxQueueLen)); err != nil {
		return nil, bindError(queue, err)
	}
	n, err := r.file.Read(r.buffers[0][:])
	if err != nil {
		return nil, bindError(queue, err)
	}
	m, _, err := parseMessage(r.buffers[0][:n])
	if err == nil && (!m.isAck || m.sequence != bindSequence) {
		err = errInvalidMessage
	}
	if err = errors.Join(err, m.err); err != nil {
		return nil, bindError(queue, err)
	}
	return r, nil
}

// run gives verdicts on packets until ctx ends. It calls listening once it has asked for
// packets.
func (r *reader) run(ctx context.Context, listening func()) error {
	stop := context.AfterFunc(ctx, func() { r.file.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	if _, err := r.file.Write(appendListen(nil, listenSequence, r.queue, copyLen)); err != nil {
		return bindError(r.queue, err)
	}
	listening()
	for {
		err := r.raw.Read(r.receiveFunc)
		if err == nil && r.errno != 0 {
			err = r.errno
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return fmt.Errorf("queue: read number %d: %w", r.queue, err)
		}
		if err := r.sendVerdicts(); err != nil {
			return err
		}
	}
}

// receiveBatch is the callback for RawConn.Read. It returns false if the socket is empty.
func (r *reader) receiveBatch(fd uintptr) bool {
	n, _, errno := unix.Syscall6(unix.SYS_RECVMMSG, fd, uintptr(unsafe.Pointer(&r.headers[0])), batchSize, 0, 0, 0)
	if errno == unix.EAGAIN {
		return false
	}
	r.received, r.errno = int(n), errno
	if errno != 0 {
		r.received = 0
	}
	return true
}

// sendVerdicts decides the received packets, and sends the verdicts in one system call. The
// kernel applies them before that call returns.
func (r *reader) sendVerdicts() error {
	r.decider.lock(time.Now())
	defer r.decider.unlock()
	r.verdicts = r.verdicts[:0]
	dropped, last := false, uint32(0)
	flushDrops := func() {
		if dropped {
			r.verdicts = appendVerdict(r.verdicts, msgVerdictBatch, r.queue, verdictDrop, last)
			dropped = false
		}
	}
	for i := range r.received {
		for b := r.buffers[i][:min(int(r.headers[i].length), len(r.buffers[i]))]; len(b) > 0; {
			m, rest, err := parseMessage(b)
			if err != nil {
				return fmt.Errorf("%w: % .40x", err, b)
			}
			b = rest
			switch {
			case m.isAck && m.sequence == listenSequence && m.err != nil:
				return bindError(r.queue, m.err)
			case m.acksVerdict && m.err != nil:
				// Only accepted packets get a verdict of their own, so this one was flushed.
				r.stats.flushed.Add(1)
			case m.isAck:
			case r.decider.accept(&m.queuedPacket):
				flushDrops()
				r.verdicts = appendVerdict(r.verdicts, msgVerdict, r.queue, verdictAccept, m.id)
			default:
				dropped, last = true, m.id
			}
		}
	}
	flushDrops()
	if len(r.verdicts) == 0 {
		return nil
	}
	if err := r.raw.Write(r.writeFunc); err != nil {
		return fmt.Errorf("queue: write to number %d: %w", r.queue, err)
	}
	if r.errno != 0 {
		return fmt.Errorf("queue: give verdicts to number %d: %w", r.queue, r.errno)
	}
	return nil
}

// writeVerdicts is the callback for RawConn.Write. It never blocks, because the kernel handles
// the message within the call.
func (r *reader) writeVerdicts(fd uintptr) bool {
	r.errno = 0
	for {
		_, _, errno := unix.Syscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(&r.verdicts[0])), uintptr(len(r.verdicts)), 0, 0, 0)
		if errno != unix.EINTR {
			r.errno = errno
			return true
		}
	}
}

func (r *reader) close() error { return r.file.Close() }
