package sock

import (
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// DropOtherVLANs is the start of a program for Only. It drops frames that came with a VLAN tag.
// They belong to another LAN, but the parent interface's sockets get them too,
// untagged.
//
// If the VLAN has an interface here, the frame carries its index. Otherwise the kernel
// marks the frame as PACKET_OTHERHOST (__netif_receive_skb_core in net/core/dev.c).
// That mark identifies only broadcast and multicast frames: unicast to the shared MAC
// has it too.
func DropOtherVLANs(ifindex int) []bpf.Instruction {
	const group = 0x01 // of the first byte of an Ethernet address
	return []bpf.Instruction{
		bpf.LoadExtension{Num: bpf.ExtInterfaceIndex},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(ifindex), SkipTrue: 1},
		bpf.RetConstant{Val: 0},
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.PACKET_OTHERHOST, SkipTrue: 3},
		bpf.LoadAbsolute{Off: 0, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpBitsNotSet, Val: group, SkipTrue: 1},
		bpf.RetConstant{Val: 0},
	}
}
