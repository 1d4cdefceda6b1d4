package meter

import (
	"slices"

	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sockfilter"
)

// An ipLayout says where the packets of IPv4 or IPv6 have their fields. The destination follows the source.
type ipLayout struct {
	etherType                             uint16
	protocolOffset, sourceOffset, addrLen int32
}

var ipLayouts = [...]ipLayout{{unix.ETH_P_IP, 9, 12, 4}, {unix.ETH_P_IPV6, 6, 8, 16}}

// These registers survive calls, and loads from the packet.
const regPacket, regKept = asm.R6, asm.R7

// assembleMeter returns the socket filter that counts the packets of one version of IP. It passes
// no packet to its socket.
func assembleMeter(l ipLayout, addressesFD, countsFD int, fitPort uint16) asm.Instructions {
	return slices.Concat(requireVIP(l, addressesFD), skipFitPort(l, fitPort), countInGroup(l, countsFD), asm.Instructions{
		asm.Mov.Imm(asm.R0, 0).WithSymbol("done"),
		asm.Return(),
	})
}

// requireVIP goes on only with a packet that another host has sent to this one, for a virtual address.
func requireVIP(l ipLayout, addressesFD int) asm.Instructions {
	// These are offsets in struct __sk_buff.
	const skbPacketType, skbIfindex = 4, 40
	return slices.Concat(asm.Instructions{
		asm.Mov.Reg(regPacket, asm.R1),
		asm.LoadMem(asm.R0, regPacket, skbPacketType, asm.Word),
		asm.JNE.Imm(asm.R0, unix.PACKET_HOST, "done"),
		asm.LoadMem(asm.R0, regPacket, skbIfindex, asm.Word),
		asm.JEq.Imm(asm.R0, loopbackIndex, "done"),
		asm.LoadImm(asm.R1, sockfilter.EncodeKeyHead(l.addrLen), asm.DWord),
		asm.Mov.Imm(asm.R2, l.sourceOffset+l.addrLen),
	}, sockfilter.LookUpAddress(addressesFD, l.addrLen), asm.Instructions{
		asm.JEq.Imm(asm.R0, 0, "done"),
	})
}

func skipFitPort(l ipLayout, port uint16) asm.Instructions {
	if port == 0 {
		return nil
	}
	const ipv6HeaderLen, destinationPortOffset = 40, 2
	loadHeaderLen := asm.Instructions{asm.Mov.Imm(asm.R0, ipv6HeaderLen)}
	if l.etherType == unix.ETH_P_IP {
		loadHeaderLen = asm.Instructions{asm.LoadAbs(0, asm.Byte), asm.And.Imm(asm.R0, 0x0f), asm.LSh.Imm(asm.R0, 2)}
	}
	return slices.Concat(asm.Instructions{
		asm.LoadAbs(l.protocolOffset, asm.Byte),
		asm.JNE.Imm(asm.R0, unix.IPPROTO_TCP, "count"),
	}, loadHeaderLen, asm.Instructions{
		asm.Mov.Reg(regKept, asm.R0),
		asm.LoadInd(asm.R0, regKept, destinationPortOffset, asm.Half),
		asm.JEq.Imm(asm.R0, int32(port), "done"),
	})
}

// countInGroup hashes the source address, and counts the packet in this processor's groupCounts.
func countInGroup(l ipLayout, countsFD int) asm.Instructions {
	// goldenRatio is the multiplier of hash_32 in include/linux/hash.h.
	const goldenRatio = 0x61c88647
	const index, counterSize = -sockfilter.AddressKeySize - 8, 8
	program := asm.Instructions{asm.Mov.Imm(regKept, 0).WithSymbol("count")}
	for word := range l.addrLen / 4 {
		program = append(program,
			asm.LoadAbs(l.sourceOffset+4*word, asm.Word),
			asm.Xor.Reg32(regKept, asm.R0),
			asm.Mul.Imm32(regKept, goldenRatio))
	}
	return append(program,
		asm.Mov.Imm(asm.R0, 0),
		asm.StoreMem(asm.RFP, index, asm.R0, asm.DWord),
		asm.LoadMapPtr(asm.R1, countsFD),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, index),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, "done"),
		asm.RSh.Imm32(regKept, 32-clientGroupBits),
		asm.And.Imm(regKept, ClientGroups-1),
		asm.Mul.Imm(regKept, counterSize),
		asm.Add.Reg(asm.R0, regKept),
		asm.LoadMem(asm.R1, asm.R0, 0, asm.DWord),
		asm.Add.Imm(asm.R1, 1),
		asm.StoreMem(asm.R0, 0, asm.R1, asm.DWord))
}
