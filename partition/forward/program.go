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
//	r6 = context
//	IPv4: r7 = destination        of each VIP: r8 = r7 & mask; equal? mark
//	IPv6: of each VIP: words of the destination & mask, all equal? mark
//	leave
//	mark: bpf_skb_change_type(r6, PACKET_OTHERHOST)
//	leave: return -1, "go on with the next filter"
type bpfAssembler struct {
	bytecode []byte
	// jumpsToMark has the indexes of the jumps that are taken for a virtual address. Their
	// target, the code that marks the packet as PACKET_OTHERHOST, is patched in later.
	jumpsToMark []int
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
	_
	framePointer

	opMovReg = unix.BPF_ALU64 | unix.BPF_MOV | unix.BPF_X
	opMovImm = unix.BPF_ALU64 | unix.BPF_MOV | unix.BPF_K
	// opAnd32Imm works on 32 bits.
	opAnd32Imm       = unix.BPF_ALU | unix.BPF_AND | unix.BPF_K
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
)

func (p *bpfAssembler) instructionCount() int { return len(p.bytecode) / insnSize }

func (p *bpfAssembler) emit(op, dst, src byte, off int16, imm int32) {
	p.bytecode = append(p.bytecode, op, dst|src<<4)
	p.bytecode = binary.NativeEndian.AppendUint16(p.bytecode, uint16(off))
	p.bytecode = binary.NativeEndian.AppendUint32(p.bytecode, uint32(imm))
}

// patchJump sets the target of the jump at index from.
func (p *bpfAssembler) patchJump(from, to int) {
	binary.NativeEndian.PutUint16(p.bytecode[from*insnSize+2:], uint16(int16(to-from-1)))
}

// assembleFence returns the program that marks packets for vips as PACKET_OTHERHOST.
func assembleFence(vips []netip.Prefix) []byte {
	p := &bpfAssembler{}
	p.emitMarkVIPs(vips)
	return p.finish()
}

// emitMarkVIPs emits the instructions that mark packets for vips as PACKET_OTHERHOST. They
// take the context in r1, and leave it in r6.
func (p *bpfAssembler) emitMarkVIPs(vips []netip.Prefix) {
	p.emit(opMovReg, r6, r1, 0, 0)
	p.emit(opLoadMem, r0, r6, skbProtocolOffset, 0)
	var leaveJumps []int
	for _, is4 := range []bool{true, false} {
		ether := uint16(unix.ETH_P_IPV6)
		if is4 {
			ether = unix.ETH_P_IP
		}
		otherFamilyJump := p.instructionCount()
		p.emit(opJumpIfNotEqual, r0, 0, 0, int32(binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, ether))))
		if is4 {
			p.emit(opLoadPacket, 0, 0, 0, networkHeaderOffset+16)
			p.emit(opMovReg, r7, r0, 0, 0)
		}
		for _, v := range vips {
			if v.Addr().Is4() == is4 && is4 {
				p.emitMatchIPv4(v)
			} else if v.Addr().Is4() == is4 {
				p.emitMatchIPv6(v)
			}
		}
		leaveJumps = append(leaveJumps, p.instructionCount())
		p.emit(opJump, 0, 0, 0, 0)
		p.patchJump(otherFamilyJump, p.instructionCount())
	}
	leaveJumps = append(leaveJumps, p.instructionCount())
	p.emit(opJump, 0, 0, 0, 0)
	mark := p.instructionCount()
	p.emit(opMovReg, r1, r6, 0, 0)
	p.emit(opMovImm, r2, 0, 0, unix.PACKET_OTHERHOST)
	p.emit(opCall, 0, 0, 0, helperSkbChangeType)
	for _, at := range p.jumpsToMark {
		p.patchJump(at, mark)
	}
	for _, at := range leaveJumps {
		p.patchJump(at, p.instructionCount())
	}
}

// finish emits the instructions that pass the packet to the next filter, and returns the
// program.
func (p *bpfAssembler) finish() []byte {
	p.emit(opMovImm, r0, 0, 0, tcActionNextFilter)
	p.emit(opExit, 0, 0, 0, 0)
	return p.bytecode
}

// emitMatchIPv4 emits a jump to "mark" that is taken if the address in r7 is in v.
func (p *bpfAssembler) emitMatchIPv4(v netip.Prefix) {
	a := v.Masked().Addr().As4()
	p.emit(opMovReg, r8, r7, 0, 0)
	p.emit(opAnd32Imm, r8, 0, 0, int32(prefixMask(v.Bits())))
	p.jumpsToMark = append(p.jumpsToMark, p.instructionCount())
	p.emit(opJumpIfEqual, r8, 0, 0, int32(binary.BigEndian.Uint32(a[:])))
}

// emitMatchIPv6 emits a jump to "mark" that is taken if the packet's destination is in v.
func (p *bpfAssembler) emitMatchIPv6(v netip.Prefix) {
	a := v.Masked().Addr().As16()
	var mismatchJumps []int
	for i := 0; i*32 < v.Bits(); i++ {
		p.emit(opLoadPacket, 0, 0, 0, int32(networkHeaderOffset+24+4*i))
		p.emit(opAnd32Imm, r0, 0, 0, int32(prefixMask(min(32, v.Bits()-32*i))))
		mismatchJumps = append(mismatchJumps, p.instructionCount())
		p.emit(opJumpIfNotEqual, r0, 0, 0, int32(binary.BigEndian.Uint32(a[4*i:])))
	}
	p.jumpsToMark = append(p.jumpsToMark, p.instructionCount())
	p.emit(opJump, 0, 0, 0, 0)
	for _, at := range mismatchJumps {
		p.patchJump(at, p.instructionCount())
	}
}

func prefixMask(bits int) uint32 { return uint32(uint64(0xffffffff) << (32 - bits)) }
