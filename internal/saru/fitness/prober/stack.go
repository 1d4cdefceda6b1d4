package prober

import (
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

// An ownStack has the raw sockets by which a probeBatch sends through this host's IP layer.
type ownStack struct{ fdByFamily map[int]int }

func familyAndEtherTypeOf(a netip.Addr) (family int, etherType uint16) {
	if a.Is4() {
		return unix.AF_INET, etherTypeIPv4
	}
	return unix.AF_INET6, etherTypeIPv6
}

// listenOnAllInterfaces opens the sockets for probes from one address. The routers may return a
// reply by any interface, also by one without Ethernet headers.
func (b *probeBatch) listenOnAllInterfaces(to netip.Addr) error {
	family, etherType := familyAndEtherTypeOf(to)
	raw, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_RAW)
	if err != nil {
		return err
	}
	if b.stack.fdByFamily == nil {
		b.stack.fdByFamily = map[int]int{}
	}
	b.stack.fdByFamily[family] = raw
	fd, err := sock.PacketSocket{EtherType: etherType, Filter: tcpFilterFor(to, 0), OmitsLinkHeader: true}.Open()
	if err != nil {
		return err
	}
	b.fds = append(b.fds, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	return nil
}

func (s *ownStack) send(to netip.Addr, packet []byte) error {
	if to.Is4() {
		return unix.Sendto(s.fdByFamily[unix.AF_INET], packet, 0, &unix.SockaddrInet4{Addr: to.As4()})
	}
	return unix.Sendto(s.fdByFamily[unix.AF_INET6], packet, 0, &unix.SockaddrInet6{Addr: to.As16()})
}

// receiveAsFrame reads a packet into buf, behind an Ethernet header that has only its type.
func receiveAsFrame(fd int, buf []byte) (n int, err error) {
	if n, _, err = unix.Recvfrom(fd, buf[ethernetHeaderSize:], unix.MSG_DONTWAIT); err != nil {
		return 0, err
	}
	etherType := uint16(etherTypeIPv6)
	if buf[ethernetHeaderSize]>>4 == 4 {
		etherType = etherTypeIPv4
	}
	buf[ethernetHeaderSize-2], buf[ethernetHeaderSize-1] = byte(etherType>>8), byte(etherType)
	return ethernetHeaderSize + n, nil
}

func (s *ownStack) close() (err error) {
	for _, fd := range s.fdByFamily {
		err = errors.Join(err, unix.Close(fd))
	}
	return err
}
