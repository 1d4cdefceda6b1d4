package transport

import (
	"encoding/binary"
	"net"

	"golang.org/x/net/bpf"

	"saru/internal/kernel/sock"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	"saru/membership"
)

// packetTypeHost is the type of a frame to the interface's own MAC: PACKET_HOST of
// include/uapi/linux/if_packet.h.
const packetTypeHost = 0

// maxIgnoredSenders bounds the senders whose frames the kernel drops. It has room for the
// other shares of the largest cluster, and for some restarts.
const maxIgnoredSenders = membership.MaxNodes * settings.MaxShares

// frameFilter returns a socket filter that accepts only frames to mac or to the interface's own
// MAC. The socket would otherwise get other shares' frames too. The filter also drops the
// frames that the ignored senders have sealed.
func frameFilter(ifindex int, mac net.HardwareAddr, ignored []seal.BootID) []bpf.Instruction {
	program := append(sock.DropOtherVLANs(ifindex),
		bpf.LoadExtension{Num: bpf.ExtType},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: packetTypeHost, SkipTrue: 5},
		bpf.LoadAbsolute{Off: 0, Size: 4},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(mac), SkipTrue: 2},
		bpf.LoadAbsolute{Off: 4, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(binary.BigEndian.Uint16(mac[4:])), SkipTrue: 1},
		bpf.RetConstant{Val: 0},
	)
	if len(ignored) > 0 {
		program = append(program,
			bpf.LoadAbsolute{Off: EthernetHeaderSize + seal.BootIDOffset, Size: 4}, bpf.StoreScratch{Src: bpf.RegA, N: 0},
			bpf.LoadAbsolute{Off: EthernetHeaderSize + seal.BootIDOffset + 4, Size: 4}, bpf.StoreScratch{Src: bpf.RegA, N: 1})
	}
	for _, boot := range ignored {
		program = append(program,
			bpf.LoadScratch{Dst: bpf.RegA, N: 0},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(boot[:]), SkipTrue: 3},
			bpf.LoadScratch{Dst: bpf.RegA, N: 1},
			bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(boot[4:]), SkipTrue: 1},
			bpf.RetConstant{Val: 0})
	}
	return append(program, bpf.RetConstant{Val: 1 << 16})
}
