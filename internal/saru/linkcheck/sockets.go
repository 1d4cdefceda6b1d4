package linkcheck

import (
	"errors"
	"net"
	"net/netip"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/rawsys"
	"saru/internal/kernel/sock"
)

// These are offsets in an ARP frame on Ethernet (RFC 826).
const (
	frameSourceOffset = 6
	arpOpOffset       = 20
	arpSenderIPOffset = 28
	arpFrameLen       = 42

	arpOpReply = 2
	// arpRequestHeader has the frame's type, the types and sizes of the addresses, and the operation.
	arpRequestHeader = "\x08\x06\x00\x01\x08\x00\x06\x04\x00\x01"
)

// These describe neighbour discovery messages (RFC 4861 sections 4.3 and 4.4).
const (
	neighbourSolicitation  = 135
	neighbourAdvertisement = 136
	ndHopLimit             = 255

	ndFlagsOffset   = 4
	ndTargetOffset  = 8
	ndOptionsOffset = 24
	// ndMessageLen is the length of a message with one option, which holds a MAC.
	ndMessageLen = 32

	ndFlagSolicited   = 0x40
	ndOptionSourceMAC = 1
	ndOptionTargetMAC = 2
)

// sockets sends requests on one interface, and receives the replies.
type sockets struct {
	ifindex int
	ownMAC  [6]byte
	// ndFD is -1 on a kernel without IPv6.
	arpFD, ndFD int
	buf         [128]byte
}

func openSockets(ifi *net.Interface) (*sockets, error) {
	if len(ifi.HardwareAddr) != 6 {
		return nil, errors.New("not an Ethernet interface")
	}
	s := &sockets{ifindex: ifi.Index, ownMAC: [6]byte(ifi.HardwareAddr), arpFD: -1, ndFD: -1}
	if err := errors.Join(s.openARP(), s.openND(ifi.Name)); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// openARP opens a socket for the replies to this host, so that a busy LAN does not wake the engine.
func (s *sockets) openARP() (err error) {
	program := append(sock.DropOtherVLANs(s.ifindex),
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_HOST, SkipTrue: 3},
		bpf.LoadAbsolute{Off: arpOpOffset, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: arpOpReply, SkipTrue: 1},
		bpf.RetConstant{Val: arpFrameLen},
		bpf.RetConstant{Val: 0},
	)
	s.arpFD, err = sock.PacketSocket{Ifindex: s.ifindex, EtherType: unix.ETH_P_ARP, Filter: program}.Open()
	return err
}

// openND opens an ICMPv6 socket, for which the kernel chooses the source and checks the checksums.
func (s *sockets) openND(device string) error {
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_ICMPV6)
	if errors.Is(err, unix.EAFNOSUPPORT) {
		return nil
	}
	if err != nil {
		return err
	}
	s.ndFD = fd
	return errors.Join(
		sock.AttachFilter(fd,
			bpf.LoadAbsolute{Off: 0, Size: 1},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: neighbourAdvertisement, SkipTrue: 3},
			bpf.LoadAbsolute{Off: ndFlagsOffset, Size: 1},
			bpf.JumpIf{Cond: bpf.JumpBitsNotSet, Val: ndFlagSolicited, SkipTrue: 1},
			bpf.RetConstant{Val: uint32(len(s.buf))},
			bpf.RetConstant{Val: 0}),
		unix.BindToDevice(fd, device),
		unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, ndHopLimit),
		unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_LOOP, 0))
}

// send asks a host for its MAC. A request that cannot be sent is lost, as on the network.
func (s *sockets) send(to target, ownIPv4 [4]byte) {
	if to.addr.Is4() {
		_ = rawsys.Send(s.arpFD, appendARPRequest(s.buf[:0], s.ownMAC, ownIPv4, to))
		return
	}
	// A solicitation to the host's group comes from the link-local address, and so never from a
	// virtual one. Its answer always names the host's MAC.
	host := to.addr.As16()
	group := sock.SolicitedNodeGroup(to.addr).As16()
	message := append(s.buf[:0], neighbourSolicitation, 0, 0, 0, 0, 0, 0, 0)
	message = append(message, host[:]...)
	message = append(message, ndOptionSourceMAC, 1)
	message = append(message, s.ownMAC[:]...)
	_ = unix.Sendto(s.ndFD, message, 0, &unix.SockaddrInet6{Addr: group, ZoneId: uint32(s.ifindex)})
}

// appendARPRequest appends a request's frame. With the sender's address 0.0.0.0 it is a probe (RFC
// 5227), which is answered too.
func appendARPRequest(b []byte, ownMAC [6]byte, ownIPv4 [4]byte, to target) []byte {
	destination, host := to.mac, to.addr.As4()
	if destination == [6]byte{} {
		destination = [6]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	}
	b = append(b, destination[:]...)
	b = append(b, ownMAC[:]...)
	b = append(b, arpRequestHeader...)
	b = append(b, ownMAC[:]...)
	b = append(b, ownIPv4[:]...)
	b = append(b, 0, 0, 0, 0, 0, 0)
	return append(b, host[:]...)
}

// receive returns the sender of the next message, or false if there is none. The sender's address
// is invalid if the message is malformed.
func (s *sockets) receive() (from target, ok bool) {
	if n, err := rawsys.Read(s.arpFD, s.buf[:]); err == nil {
		return parseARPReply(s.buf[:n]), true
	}
	if s.ndFD < 0 {
		return target{}, false
	}
	n, err := rawsys.Read(s.ndFD, s.buf[:])
	if err != nil {
		return target{}, false
	}
	return parseAdvertisement(s.buf[:n]), true
}

// parseARPReply takes the MAC from the frame's source. A director that answers for a virtual address
// puts its own MAC only there.
func parseARPReply(frame []byte) target {
	if len(frame) < arpFrameLen {
		return target{}
	}
	return target{addr: netip.AddrFrom4([4]byte(frame[arpSenderIPOffset:])), mac: [6]byte(frame[frameSourceOffset:])}
}

func parseAdvertisement(message []byte) target {
	if len(message) < ndMessageLen || message[ndOptionsOffset] != ndOptionTargetMAC {
		return target{}
	}
	return target{addr: netip.AddrFrom16([16]byte(message[ndTargetOffset:])), mac: [6]byte(message[ndOptionsOffset+2:])}
}

func (s *sockets) listFDs() (all []int) {
	for _, fd := range []int{s.arpFD, s.ndFD} {
		if fd >= 0 {
			all = append(all, fd)
		}
	}
	return all
}

func (s *sockets) close() (err error) {
	for _, fd := range s.listFDs() {
		err = errors.Join(err, unix.Close(fd))
	}
	return err
}
