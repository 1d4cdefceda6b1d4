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

	"saru/internal/kernel/sock"
)

const (
	// batchSize is how many packets are read, decided and answered together.
	batchSize = 64

	// packetCopyLen is how many bytes of a packet user space sees. That covers a whole Ethernet
	// payload, or the headers of a reassembled datagram.
	packetCopyLen = 2048

	// maxQueueLen is how many packets of a queue may wait for a verdict. The kernel drops
	// further packets. At 5 µs a packet, the last one waits 10 ms.
	maxQueueLen = 2048

	// socketBufferSize has room for all waiting packets, with the kernel's overhead.
	socketBufferSize = 16 << 20

	bindRequestSeq, listenRequestSeq = 1, 2
)

// A decider decides whether to accept queued packets. A reader locks it from the first
// decision of a batch until the batch's verdicts have taken effect.
type decider interface {
	lock(now time.Time)
	shouldAccept(q *queuedPacket) bool
	unlock()
}

// A reader receives the packets of one netfilter queue, and sends the kernel a verdict for
// each.
type reader struct {
	queueNumber uint16
	decider     decider
	socket      *os.File
	rawConn     syscall.RawConn

	buffers       [batchSize][packetCopyLen + 256]byte
	iovecs        [batchSize]unix.Iovec
	headers       [batchSize]mmsghdr
	receivedCount int
	lastErrno     unix.Errno
	// receiveFunc and writeFunc are method values that are made once, so that a batch
	// allocates nothing.
	receiveFunc func(fd uintptr) bool
	writeFunc   func(fd uintptr) bool
	verdictBuf  []byte
	counters    *packetCounters
}

// mmsghdr is the argument of recvmmsg(2).
type mmsghdr struct {
	header unix.Msghdr
	length uint32
	_      [4]byte
}

// newReader binds a queue. Packets arrive only during run.
func newReader(queue uint16, d decider, s *packetCounters) (_ *reader, err error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("queue: open a netlink socket: %w", err)
	}
	r := &reader{queueNumber: queue, decider: d, counters: s, socket: os.NewFile(uintptr(fd), fmt.Sprintf("nfqueue %d", queue))}
	defer func() {
		if err != nil {
			r.socket.Close()
		}
	}()
	if r.rawConn, err = r.socket.SyscallConn(); err != nil {
		return nil, fmt.Errorf("queue: %w", err)
	}
	for i := range r.headers {
		r.iovecs[i].Base = &r.buffers[i][0]
		r.iovecs[i].SetLen(len(r.buffers[i]))
		r.headers[i].header.Iov = &r.iovecs[i]
		r.headers[i].header.SetIovlen(1)
	}
	r.receiveFunc, r.writeFunc = r.receiveBatch, r.writeVerdicts
	err = errors.Join(
		sock.SetReceiveBuffer(fd, socketBufferSize),
		// The queue counts overruns. A failing read would only delay the next packets.
		unix.SetsockoptInt(fd, unix.SOL_NETLINK, unix.NETLINK_NO_ENOBUFS, 1),
		unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}),
	)
	if err != nil {
		return nil, fmt.Errorf("queue: %w", err)
	}
	// The kernel answers before the write returns.
	if _, err = r.socket.Write(appendBindRequest(nil, bindRequestSeq, queue, maxQueueLen)); err != nil {
		return nil, bindError(queue, err)
	}
	n, err := r.socket.Read(r.buffers[0][:])
	if err != nil {
		return nil, bindError(queue, err)
	}
	m, _, err := parseMessage(r.buffers[0][:n])
	if err == nil && (!m.isAck || m.sequence != bindRequestSeq) {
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
	stop := context.AfterFunc(ctx, func() { r.socket.SetReadDeadline(time.Unix(1, 0)) })
	defer stop()
	if _, err := r.socket.Write(appendListenRequest(nil, listenRequestSeq, r.queueNumber, packetCopyLen)); err != nil {
		return bindError(r.queueNumber, err)
	}
	listening()
	for {
		err := r.rawConn.Read(r.receiveFunc)
		if err == nil && r.lastErrno != 0 {
			err = r.lastErrno
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return fmt.Errorf("queue: read number %d: %w", r.queueNumber, err)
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
	r.receivedCount, r.lastErrno = int(n), errno
	if errno != 0 {
		r.receivedCount = 0
	}
	return true
}

// sendVerdicts decides the received packets, and sends the verdicts in one system call. The
// kernel applies them before that call returns.
func (r *reader) sendVerdicts() error {
	r.decider.lock(time.Now())
	defer r.decider.unlock()
	r.verdictBuf = r.verdictBuf[:0]
	dropped, last := false, uint32(0)
	flushDrops := func() {
		if dropped {
			r.verdictBuf = appendVerdict(r.verdictBuf, msgVerdictBatch, r.queueNumber, verdictDrop, last)
			dropped = false
		}
	}
	for i := range r.receivedCount {
		for b := r.buffers[i][:min(int(r.headers[i].length), len(r.buffers[i]))]; len(b) > 0; {
			m, rest, err := parseMessage(b)
			if err != nil {
				return fmt.Errorf("%w: % .40x", err, b)
			}
			b = rest
			switch {
			case m.isAck && m.sequence == listenRequestSeq && m.err != nil:
				return bindError(r.queueNumber, m.err)
			case m.acksVerdict && m.err != nil:
				// The kernel no longer had the packet, because it had emptied the queue. Only
				// accepted packets get a verdict of their own, so an accepted packet was lost.
				r.counters.flushedPackets.Add(1)
			case m.isAck:
			case r.decider.shouldAccept(&m.queuedPacket):
				flushDrops()
				r.verdictBuf = appendVerdict(r.verdictBuf, msgVerdict, r.queueNumber, verdictAccept, m.id)
			default:
				dropped, last = true, m.id
			}
		}
	}
	flushDrops()
	if len(r.verdictBuf) == 0 {
		return nil
	}
	if err := r.rawConn.Write(r.writeFunc); err != nil {
		return fmt.Errorf("queue: write to number %d: %w", r.queueNumber, err)
	}
	if r.lastErrno != 0 {
		return fmt.Errorf("queue: give verdicts to number %d: %w", r.queueNumber, r.lastErrno)
	}
	return nil
}

// writeVerdicts is the callback for RawConn.Write. It never blocks, because the kernel handles
// the message within the call.
func (r *reader) writeVerdicts(fd uintptr) bool {
	r.lastErrno = 0
	for {
		_, _, errno := unix.Syscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(&r.verdictBuf[0])), uintptr(len(r.verdictBuf)), 0, 0, 0)
		if errno != unix.EINTR {
			r.lastErrno = errno
			return true
		}
	}
}

func (r *reader) close() error { return r.socket.Close() }
