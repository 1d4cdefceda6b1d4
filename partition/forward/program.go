package forward

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"
)

// A bpfAssembler assembles the Fence's eBPF instructions (linux/bpf.h). It uses the legacy packet
// loads, which need no bounds checks. A load beyond the packet's end makes the program return
// 0, "accept", and the IP layer then drops the truncated packet.
//
//	admitted by the BPF filter, or marked already? leave
//	r6 = context
//	IPv4: r0 = destination; in a VIP? mark
//	IPv6: r7, r8, r9, r0 = destination; in a VIP? mark
//	leave
//	mark: bpf_skb_change_type(r6, PACKET_OTHERHOST)
//	leave: return -1, "go on with the next filter"
type bpfAssembler struct {
	bytecode []byte
}

const (
	r0 = iota
	r1
	r2
	r3
	r4
	r5
	r6
	r7
	r8
	r9
	framePointer

	opMovReg = unix.BPF_ALU64 | unix.BPF_MOV | unix.BPF_X
	opMovImm = unix.BPF_ALU64 | unix.BPF_MOV | unix.BPF_K
	// The conditional jumps compare 32 bits, without a sign.
	opJumpIfAtLeast  = unix.BPF_JMP32 | unix.BPF_JGE | unix.BPF_K
	opJumpIfAbove    = unix.BPF_JMP32 | unix.BPF_JGT | unix.BPF_K
	opJumpIfBelow    = unix.BPF_JMP32 | unix.BPF_JLT | unix.BPF_K
	opJumpIfEqual    = unix.BPF_JMP32 | unix.BPF_JEQ | unix.BPF_K
	opJumpIfNotEqual = unix.BPF_JMP32 | unix.BPF_JNE | unix.BPF_K
	opJump           = unix.BPF_JMP | unix.BPF_JA
	opLoadPacket     = unix.BPF_LD | unix.BPF_ABS | unix.BPF_W
	opLoadMem        = unix.BPF_LDX | unix.BPF_MEM | unix.BPF_W
	opCall           = unix.BPF_JMP | unix.BPF_CALL
	opExit           = unix.BPF_JMP | unix.BPF_EXIT
	insnSize         = 8

	// skbProtocolOffset locates __sk_buff.protocol, which is in network order.
	skbProtocolOffset   = 16
	networkHeaderOffset = -0x100000 // SKF_NET_OFF
	helperSkbChangeType = 32        // BPF_FUNC_skb_change_type
	tcActionNextFilter  = -1        // TC_ACT_UNSPEC

	// skbControlBlockOffset locates __sk_buff.cb[0], in which one tc program can leave a value for the next.
	skbControlBlockOffset = 48
	// admittedByFilter is ADMITTED_BY_FILTER of partition/bpf/filter.bpf.c.
	admittedByFilter = 0x73617275
)

func (a *bpfAssembler) instructionCount() int { return len(a.bytecode) / insnSize }

func (a *bpfAssembler) emit(op, dst, src byte, off int16, imm int32) {
	a.bytecode = append(a.bytecode, op, dst|src<<4)
	a.bytecode = binary.NativeEndian.AppendUint16(a.bytecode, uint16(off))
	a.bytecode = binary.NativeEndian.AppendUint32(a.bytecode, uint32(imm))
}

// emitJump emits a jump whose target patchJump sets later, and returns its index.
func (a *bpfAssembler) emitJump(op, register byte, value uint32) int {
	a.emit(op, register, 0, 0, int32(value))
	return a.instructionCount() - 1
}

// patchJump sets the target of the jump at index from.
func (a *bpfAssembler) patchJump(from, to int) {
	binary.NativeEndian.PutUint16(a.bytecode[from*insnSize+2:], uint16(int16(to-from-1)))
}

// assembleFence returns the program that marks packets for vips as PACKET_OTHERHOST.
func assembleFence(vips []netip.Prefix) []byte {
	p := &bpfAssembler{}
	p.emit(opLoadMem, r0, r1, skbControlBlockOffset, 0)
	admittedJump := p.emitJump(opJumpIfEqual, r0, admittedByFilter)
	// Flooded frames have the mark already, and so have those that the BPF filter has refused.
	p.emit(opLoadMem, r0, r1, skbPktTypeOffset, 0)
	markedJump := p.emitJump(opJumpIfEqual, r0, unix.PACKET_OTHERHOST)
	p.emitMarkVIPs(vips)
	p.patchJump(admittedJump, p.instructionCount())
	p.patchJump(markedJump, p.instructionCount())
	return p.finish()
}

// emitMarkVIPs emits the instructions that mark packets for vips as PACKET_OTHERHOST. They
// take the context in r1, and leave it in r6.
func (a *bpfAssembler) emitMarkVIPs(vips []netip.Prefix) {
	a.emit(opMovReg, r6, r1, 0, 0)
	a.emit(opLoadMem, r0, r6, skbProtocolOffset, 0)
	var markJumps, leaveJumps []int
	for _, is4 := range []bool{true, false} {
		ether := uint16(unix.ETH_P_IPV6)
		offset := 24
		registers := []byte{r7, r8, r9, r0}
		if is4 {
			ether = unix.ETH_P_IP
			offset = 16
			registers = []byte{r0}
		}
		otherFamilyJump := a.emitJump(opJumpIfNotEqual, r0, uint32(binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, ether))))
		for i, r := range registers {
			a.emit(opLoadPacket, 0, 0, 0, int32(networkHeaderOffset+offset+4*i))
			if r != r0 {
				a.emit(opMovReg, r, r0, 0, 0)
			}
		}
		hits, misses := a.emitMatch(vips, registers...)
		markJumps, leaveJumps = append(markJumps, hits...), append(leaveJumps, misses...)
		a.patchJump(otherFamilyJump, a.instructionCount())
	}
	// The verifier refuses unreachable instructions, so without addresses the mark must be left out.
	if len(markJumps) > 0 {
		leaveJumps = append(leaveJumps, a.emitJump(opJump, 0, 0))
		for _, at := range markJumps {
			a.patchJump(at, a.instructionCount())
		}
		a.emit(opMovReg, r1, r6, 0, 0)
		a.emit(opMovImm, r2, 0, 0, unix.PACKET_OTHERHOST)
		a.emit(opCall, 0, 0, 0, helperSkbChangeType)
	}
	for _, at := range leaveJumps {
		a.patchJump(at, a.instructionCount())
	}
}

// finish emits the instructions that pass the packet to the next filter, and returns the
// program.
func (a *bpfAssembler) finish() []byte {
	a.emit(opMovImm, r0, 0, 0, tcActionNextFilter)
	a.emit(opExit, 0, 0, 0, 0)
	return a.bytecode
}
