package transport

import (
	"net/netip"
	"unsafe"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

const (
	// batchSize is how many datagrams one system call reads.
	batchSize = 8
	// maxDatagramSize is the size of the buffer for one datagram.
	maxDatagramSize = 2048
	// maxBatchesPerRead bounds the work of ReadWaiting, so that a flood cannot stop the ticks.
	maxBatchesPerRead = 128
)

// A Datagram is a sealed message that has arrived on a Path.
type Datagram struct {
	Sealed []byte
	// From is the sender's address on a UDP path.
	From netip.AddrPort
	// ToMAC and FromMAC are the addresses of a frame.
	ToMAC, FromMAC [6]byte
}

// A Batch holds the buffers for ReadWaiting. Several paths may share one. The zero value is ready,
// and must not be copied after its first use.
type Batch struct {
	// headers is the argument of recvmmsg(2).
	headers [batchSize]struct {
		unix.Msghdr
		size uint32
	}
	vectors [batchSize]unix.Iovec
	// senders has room for IPv4 addresses. The kernel cuts those of frames short.
	senders [batchSize]unix.RawSockaddrInet4
	buffers [batchSize][maxDatagramSize]byte
}

// read fills the batch from a socket, without waiting. Package rawsys explains why the call is raw.
func (b *Batch) read(fd int) (count int, errno unix.Errno) {
	for i := range b.headers {
		b.vectors[i] = unix.Iovec{Base: &b.buffers[i][0], Len: maxDatagramSize}
		b.headers[i].Msghdr = unix.Msghdr{Name: (*byte)(unsafe.Pointer(&b.senders[i])), Namelen: unix.SizeofSockaddrInet4, Iov: &b.vectors[i], Iovlen: 1}
	}
	n, _, errno := unix.RawSyscall6(unix.SYS_RECVMMSG, uintptr(fd), uintptr(unsafe.Pointer(&b.headers)), batchSize, unix.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), 0
}

// ReadWaiting passes each waiting datagram to handle, up to a limit. A datagram is valid only during
// that call.
func (p *Path) ReadWaiting(b *Batch, handle func(Datagram)) {
	for range maxBatchesPerRead {
		count, errno := b.read(p.FD)
		for i := range count {
			p.deliver(b.buffers[i][:b.headers[i].size], &b.senders[i], handle)
		}
		// An ICMP error, or the loss of the link, is reported only once, and datagrams may wait behind it.
		if errno == unix.EAGAIN || errno == 0 && count < batchSize {
			return
		}
	}
}

func (p *Path) deliver(b []byte, sender *unix.RawSockaddrInet4, handle func(Datagram)) {
	switch {
	case p.EthernetHeader == nil:
		handle(Datagram{Sealed: b, From: netip.AddrPortFrom(netip.AddrFrom4(sender.Addr), sock.NetworkOrder(sender.Port))})
	case len(b) <= EthernetHeaderSize:
		p.MessagesRefused++
	default:
		handle(Datagram{Sealed: b[EthernetHeaderSize:], ToMAC: [6]byte(b), FromMAC: [6]byte(b[6:])})
	}
}

// IsFlooded reports whether d is a frame that was sent to all nodes of the path.
func (p *Path) IsFlooded(d Datagram) bool {
	return p.EthernetHeader != nil && d.ToMAC == [6]byte(p.EthernetHeader)
}
