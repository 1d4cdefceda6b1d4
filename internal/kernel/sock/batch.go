package sock

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The system calls of this file do not block, and bypass the Go runtime. An ordinary call would
// wake the runtime's monitor, which costs more than a datagram does (see package rawsys).

// An mmsghdr is the element of recvmmsg(2) and sendmmsg(2).
type mmsghdr struct {
	header unix.Msghdr
	length uint32
}

// messages holds the arguments of one such call.
type messages struct {
	headers []mmsghdr
	buffers []unix.Iovec
	// addrs has room for an address of either family.
	addrs []unix.RawSockaddrInet6
}

func newMessages(n int) messages {
	m := messages{make([]mmsghdr, n), make([]unix.Iovec, n), make([]unix.RawSockaddrInet6, n)}
	for i := range m.headers {
		h := &m.headers[i].header
		h.Name = (*byte)(unsafe.Pointer(&m.addrs[i]))
		h.Namelen = unix.SizeofSockaddrInet6
		h.Iov = &m.buffers[i]
		h.SetIovlen(1)
	}
	return m
}

func (m *messages) setBuffer(i int, b []byte) {
	m.buffers[i].Base = unsafe.SliceData(b)
	m.buffers[i].SetLen(len(b))
}

// portBytes returns the port's field, which is at the same place in both families.
func portBytes(a *unix.RawSockaddrInet6) []byte { return (*[2]byte)(unsafe.Pointer(&a.Port))[:] }

func (m *messages) addr(i int) netip.AddrPort {
	a := &m.addrs[i]
	port := binary.BigEndian.Uint16(portBytes(a))
	if a.Family == unix.AF_INET {
		return netip.AddrPortFrom(netip.AddrFrom4((*unix.RawSockaddrInet4)(unsafe.Pointer(a)).Addr), port)
	}
	return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), port)
}

func (m *messages) setAddr(i int, to netip.AddrPort) {
	a := &m.addrs[i]
	if ip := to.Addr().Unmap(); ip.Is4() {
		*(*unix.RawSockaddrInet4)(unsafe.Pointer(a)) = unix.RawSockaddrInet4{Family: unix.AF_INET, Addr: ip.As4()}
	} else {
		*a = unix.RawSockaddrInet6{Family: unix.AF_INET6, Addr: ip.As16()}
	}
	binary.BigEndian.PutUint16(portBytes(a), to.Port())
}

// transfer makes the system call trap for headers, and returns how many messages it took.
func transfer(trap, fd uintptr, headers []mmsghdr) (int, syscall.Errno) {
	n, _, errno := unix.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&headers[0])), uintptr(len(headers)), unix.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}

// ReceiveBatches calls deliver with each datagram of c, until a read fails or c's read deadline
// passes. It reads up to batchSize datagrams at once, and cuts them to maxSize bytes. Addresses
// have no zone. deliver must not retain the datagram, nor close c.
func ReceiveBatches(c *net.UDPConn, batchSize, maxSize int, deliver func(datagram []byte, from netip.AddrPort)) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	m, buffers := newMessages(batchSize), make([][]byte, batchSize)
	for i := range buffers {
		buffers[i] = make([]byte, maxSize)
		m.setBuffer(i, buffers[i])
	}
	var errno syscall.Errno
	receive := func(fd uintptr) (done bool) {
		var n int
		n, errno = transfer(unix.SYS_RECVMMSG, fd, m.headers)
		for i := range n {
			deliver(buffers[i][:m.headers[i].length], m.addr(i))
		}
		// A short batch has emptied the socket, so wait without a further call. The runtime
		// remembers a datagram that has arrived since.
		return n == batchSize || errno != 0 && errno != unix.EAGAIN
	}
	for {
		if err := raw.Read(receive); err != nil {
			return err
		}
		if errno != 0 {
			return errno
		}
		// The monitor may be asleep, and then nothing preempts this loop during a flood.
		runtime.Gosched()
	}
}

// The kernel keeps datagrams for a dead neighbour for some seconds, up to
// net.ipv4.neigh.*.unres_qlen_bytes, which by default is a whole send buffer. So a buffer that
// stays full for maxSendStall is doubled, up to maxSendBufferSize. It is not that large from the
// start, because waiting for it keeps a burst from overflowing the interface's queue.
const (
	maxSendStall      = 50 * time.Millisecond
	maxSendBufferSize = 64 << 20
)

// A BatchSender sends datagrams to several addresses with few system calls. It is not safe for
// concurrent use.
type BatchSender struct {
	conn *net.UDPConn
	raw  syscall.RawConn
	messages
	// sendFunc holds the method send as a value, which is allocated once. The other fields are
	// its argument and its results.
	sendFunc func(fd uintptr) bool
	unsent   []mmsghdr
	sent     int
	errno    syscall.Errno
}

// NewBatchSender returns a sender on c that passes up to batchSize datagrams to the kernel at
// once. It uses c's write deadline.
func NewBatchSender(c *net.UDPConn, batchSize int) (*BatchSender, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, err
	}
	s := &BatchSender{conn: c, raw: raw, messages: newMessages(batchSize)}
	s.sendFunc = s.send
	return s, nil
}

func (s *BatchSender) send(fd uintptr) (done bool) {
	s.sent, s.errno = transfer(unix.SYS_SENDMMSG, fd, s.unsent)
	return true
}

// sendOrWait makes one call for s.unsent, and waits first if the socket's buffer is full.
func (s *BatchSender) sendOrWait() error {
	if err := s.raw.Write(s.sendFunc); err != nil || s.errno != unix.EAGAIN {
		return err
	}
	defer s.conn.SetWriteDeadline(time.Time{})
	for {
		s.conn.SetWriteDeadline(time.Now().Add(maxSendStall))
		err := s.raw.Write(func(fd uintptr) bool { return s.send(fd) && s.errno != unix.EAGAIN })
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if err := s.raw.Control(doubleSendBuffer); err != nil {
			return err
		}
	}
}

// doubleSendBuffer ignores errors, since the sender can still wait. A size above
// net.core.wmem_max needs CAP_NET_ADMIN.
func doubleSendBuffer(fd uintptr) {
	// The kernel doubles the size that is set.
	size, err := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUF)
	if err == nil && 2*size <= maxSendBufferSize && unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, size) != nil {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUF, size)
	}
}

// Send sends all datagrams to each address, in order, and ignores the addresses' zones. It waits
// while the socket's buffer is full. It calls failed for a datagram that cannot be sent. If that
// was not for its size, the address gets no further datagrams, but the other addresses do.
func (s *BatchSender) Send(datagrams [][]byte, to []netip.AddrPort, failed func(datagram []byte, to netip.AddrPort, err error)) {
	// Message i is datagram i%each for address i/each.
	each := len(datagrams)
	for next, total := 0, each*len(to); next < total; {
		s.unsent = s.headers[:min(total-next, len(s.headers))]
		for i := range s.unsent {
			s.setBuffer(i, datagrams[(next+i)%each])
			s.setAddr(i, to[(next+i)/each])
		}
		// The kernel reports an error only for the first message of a call.
		err := s.sendOrWait()
		if err == nil && s.errno == 0 {
			next += s.sent
			continue
		}
		if err == nil {
			err = s.errno
		}
		failed(datagrams[next%each], to[next/each], err)
		if s.errno == unix.EMSGSIZE {
			next++
		} else {
			next += each - next%each
		}
	}
	clear(s.buffers)
}
