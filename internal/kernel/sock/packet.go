package sock

import (
	"encoding/binary"
	"fmt"
	"unsafe"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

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
