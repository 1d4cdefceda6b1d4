package sock

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// A PacketSocket describes an AF_PACKET socket (packet(7)).
type PacketSocket struct {
	// Ifindex is 0 for all interfaces.
	Ifindex int
	// EtherType may be unix.ETH_P_ALL. With 0 nothing is received until the caller binds the socket.
	EtherType uint16
	// Filter is a program for AttachFilter.
	Filter []bpf.Instruction
	// OmitsLinkHeader makes packets begin at their network header.
	OmitsLinkHeader bool
	// IgnoresOutgoing hides the frames that this machine sends.
	IgnoresOutgoing bool
	// ReceiveBufferBytes is 0 for the default. Another size needs CAP_NET_ADMIN, and the kernel
	// doubles it.
	ReceiveBufferBytes int
	// ExtraMAC, if set, is a unicast address for which the interface receives frames while the
	// socket is open.
	ExtraMAC net.HardwareAddr
}

// Open returns the descriptor of a socket that does not block.
func (s PacketSocket) Open() (fd int, err error) {
	kind := unix.SOCK_RAW
	if s.OmitsLinkHeader {
		kind = unix.SOCK_DGRAM
	}
	// The socket receives nothing until it is bound, so no frame bypasses the filter.
	fd, err = unix.Socket(unix.AF_PACKET, kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return -1, err
	}
	err = AttachFilter(fd, s.Filter...)
	if s.ReceiveBufferBytes > 0 {
		err = errors.Join(err, SetReceiveBuffer(fd, s.ReceiveBufferBytes))
	}
	if s.IgnoresOutgoing {
		err = errors.Join(err, unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1))
	}
	err = errors.Join(err, unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: NetworkOrder(s.EtherType), Ifindex: s.Ifindex}))
	if s.ExtraMAC != nil {
		err = errors.Join(err, unix.SetsockoptPacketMreq(fd, unix.SOL_PACKET, unix.PACKET_ADD_MEMBERSHIP, MACMembership(s.Ifindex, s.ExtraMAC)))
	}
	if err != nil {
		unix.Close(fd)
		return -1, err
	}
	return fd, nil
}

// OpenFile is like Open, for a socket that Go's poller serves. The name appears in errors.
func (s PacketSocket) OpenFile(name string) (*os.File, error) {
	fd, err := s.Open()
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// MACMembership returns the request that adds or drops a socket's ExtraMAC.
func MACMembership(ifindex int, mac net.HardwareAddr) *unix.PacketMreq {
	request := &unix.PacketMreq{Ifindex: int32(ifindex), Type: unix.PACKET_MR_UNICAST, Alen: 6}
	copy(request.Address[:], mac)
	return request
}

// AttachFilter attaches a filter program to a socket. The program returns how many bytes of a
// packet to receive; 0 drops it.
func AttachFilter(fd int, program ...bpf.Instruction) error {
	raw, err := bpf.Assemble(program)
	if err != nil {
		return fmt.Errorf("socket filter: %w", err)
	}
	filter := make([]unix.SockFilter, len(raw))
	for i, r := range raw {
		filter[i] = unix.SockFilter{Code: r.Op, Jt: r.Jt, Jf: r.Jf, K: r.K}
	}
	return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
		&unix.SockFprog{Len: uint16(len(filter)), Filter: unsafe.SliceData(filter)})
}

// NetworkOrder converts v between host and network byte order, like htons(3) and ntohs(3).
func NetworkOrder(v uint16) uint16 {
	return binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, v))
}

// DropOtherVLANs returns the start of a program for AttachFilter. It drops frames that came
// with a VLAN tag. They belong to another LAN, but the parent interface's sockets get them
// too, untagged.
//
// If the VLAN has an interface here, the frame carries its index. Otherwise the kernel
// marks the frame as PACKET_OTHERHOST (__netif_receive_skb_core in net/core/dev.c).
// That mark identifies only broadcast and multicast frames: unicast to the shared MAC
// has it too.
func DropOtherVLANs(ifindex int) []bpf.Instruction {
	// groupBit is set in the first byte of a broadcast or multicast MAC address.
	const groupBit = 0x01
	return []bpf.Instruction{
		bpf.LoadExtension{Num: bpf.ExtInterfaceIndex},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(ifindex), SkipTrue: 1},
		bpf.RetConstant{Val: 0},
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_OTHERHOST, SkipTrue: 3},
		bpf.LoadAbsolute{Off: 0, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpBitsNotSet, Val: groupBit, SkipTrue: 1},
		bpf.RetConstant{Val: 0},
	}
}

// DropTaggedFrames is like DropOtherVLANs, for a socket that is bound to all protocols. Such a
// socket gets a frame while it still has its tag.
func DropTaggedFrames() []bpf.Instruction {
	const vlanIDMask = 0x0fff
	return []bpf.Instruction{
		bpf.LoadExtension{Num: bpf.ExtVLANTagPresent},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: 0, SkipTrue: 3},
		bpf.LoadExtension{Num: bpf.ExtVLANTag},
		bpf.JumpIf{Cond: bpf.JumpBitsNotSet, Val: vlanIDMask, SkipTrue: 1},
		bpf.RetConstant{Val: 0},
	}
}

// SetReceiveBuffer sets the size of a socket's receive buffer. Root of a user namespace may not
// force a size, and gets at most net.core.rmem_max.
func SetReceiveBuffer(fd, bytes int) error {
	if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, bytes) == nil {
		return nil
	}
	return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, bytes)
}
