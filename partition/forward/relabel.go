package forward

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"saru/internal/desired"
)

// A Relabeler is the Fence of a director that forwards nothing (mode single). It readdresses
// frames for a virtual address from the interface's own MAC to the Filter's MAC. So every
// backend treats them like flooded frames, and without a Filter nothing admits them. The
// Filter's MAC never appears on the LAN. The filter of partition/bpf runs earlier, and decides such
// frames as they are. The Relabeler leaves alone those which that filter has admitted.
//
// It is a desired.Object.
type Relabeler struct{ *Fence }

// OpenRelabeler attaches the program. It replaces a Fence that a crash left, and Tidy
// removes it like one.
func OpenRelabeler(device string, share int, vips []netip.Prefix, to net.HardwareAddr) (Relabeler, error) {
	if len(to) != 6 {
		return Relabeler{}, fmt.Errorf("forward: %q is not an Ethernet address", to)
	}
	f, err := openFence(device, share, vips, func(vips []netip.Prefix) []byte { return assembleRelabeler(vips, to) })
	return Relabeler{f}, err
}

// Wanted returns the state in which the program is attached. It implements desired.Object.
func (r Relabeler) Wanted() desired.State { return desired.State{r.String(): stateInPlace} }

// Found reads from the kernel whether the program is attached. It implements desired.Object.
func (r Relabeler) Found() (desired.State, error) {
	if intact, err := r.Intact(); !intact {
		return desired.State{r.String(): stateGoneOrChanged}, err
	}
	return r.Wanted(), nil
}

const (
	opAddImm       = unix.BPF_ALU64 | unix.BPF_ADD | unix.BPF_K
	opStoreImm     = unix.BPF_ST | unix.BPF_MEM | unix.BPF_W
	opJumpIfAnyBit = unix.BPF_JMP32 | unix.BPF_JSET | unix.BPF_K

	// Offsets in struct __sk_buff.
	skbPktTypeOffset, skbVLANPresentOffset, skbVLANTagOffset = 4, 20, 24

	vlanIDMask          = 0xfff
	helperSkbStoreBytes = 9 // BPF_FUNC_skb_store_bytes
)

// assembleRelabeler returns the Fence's program with a step before and after it:
//
//	admitted by the BPF filter, tagged for a VLAN, or not PACKET_HOST? leave
//	for a VIP? mark it PACKET_OTHERHOST
//	marked? bpf_skb_store_bytes(r6, 0, to, 6, 0)
func assembleRelabeler(vips []netip.Prefix, to net.HardwareAddr) []byte {
	p := &bpfAssembler{}
	var leaveJumps []int
	leaveIf := func(context byte, field int16, test byte, value int32) {
		p.emit(opLoadMem, r0, context, field, 0)
		leaveJumps = append(leaveJumps, p.instructionCount())
		p.emit(test, r0, 0, 0, value)
	}
	leaveIf(r1, skbControlBlockOffset, opJumpIfEqual, admittedByFilter)
	p.emit(opLoadMem, r0, r1, skbVLANPresentOffset, 0)
	// Skip the tag of an untagged frame: on a VLAN interface that field still has the old
	// value.
	p.emit(opJumpIfEqual, r0, 0, 2, 0)
	leaveIf(r1, skbVLANTagOffset, opJumpIfAnyBit, vlanIDMask)
	leaveIf(r1, skbPktTypeOffset, opJumpIfNotEqual, unix.PACKET_HOST)
	p.emitMarkVIPs(vips)
	leaveIf(r6, skbPktTypeOffset, opJumpIfNotEqual, unix.PACKET_OTHERHOST)

	var mac [8]byte
	copy(mac[:], to)
	// The upper half comes first. Without CAP_PERFMON, Linux 6.1 takes the lower half for a spilled
	// register, and refuses a further write to its slot (check_stack_write_fixed_off in verifier.c).
	p.emit(opStoreImm, framePointer, 0, -4, int32(binary.NativeEndian.Uint32(mac[4:])))
	p.emit(opStoreImm, framePointer, 0, -8, int32(binary.NativeEndian.Uint32(mac[:])))
	p.emit(opMovReg, r1, r6, 0, 0)
	p.emit(opMovImm, r2, 0, 0, 0)
	p.emit(opMovReg, r3, framePointer, 0, 0)
	p.emit(opAddImm, r3, 0, 0, -8)
	p.emit(opMovImm, r4, 0, 0, int32(len(to)))
	p.emit(opMovImm, r5, 0, 0, 0)
	p.emit(opCall, 0, 0, 0, helperSkbStoreBytes)
	for _, at := range leaveJumps {
		p.patchJump(at, p.instructionCount())
	}
	return p.finish()
}
