// Package sockfilter runs eBPF socket filters that observe the packets to a set of addresses. Such a
// filter writes its findings to maps, and passes no packet to its socket.
package sockfilter

import (
	"encoding/binary"
	"errors"
	"net/netip"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/capability"
	"saru/internal/kernel/sock"
)

// Open returns a packet socket that runs the filter for the incoming packets of all interfaces.
// A packet begins at its network header.
func Open(name string, filter asm.Instructions, etherType uint16) (fd int, err error) {
	program, err := capability.LoadProgram(&ebpf.ProgramSpec{Name: name, Type: ebpf.SocketFilter, Instructions: filter})
	if err != nil {
		return -1, err
	}
	defer program.Close()
	dropAll := []bpf.Instruction{bpf.RetConstant{}}
	fd, err = sock.PacketSocket{EtherType: etherType, Filter: dropAll, OmitsLinkHeader: true, IgnoresOutgoing: true}.Open()
	if err != nil {
		return -1, err
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ATTACH_BPF, program.FD()); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// An AddressKey is a network as a key of a BPF_MAP_TYPE_LPM_TRIE. Bits includes AddrLen, which keeps
// IPv4 and IPv6 apart.
type AddressKey struct {
	Bits, AddrLen uint32
	Addr          [16]byte
}

const (
	// AddressKeySize is the size of an AddressKey in bytes.
	AddressKeySize = 24
	addrLenBits    = 32
)

// NewAddressKey returns the key of a network.
func NewAddressKey(network netip.Prefix) *AddressKey {
	key := &AddressKey{Bits: uint32(addrLenBits + network.Bits())}
	key.AddrLen = uint32(copy(key.Addr[:], network.Addr().AsSlice()))
	return key
}

// EncodeKeyHead returns the first two fields of an address's key as one word. Without CAP_PERFMON,
// Linux 6.1 refuses a store to one half of a stack slot whose other half has a constant.
func EncodeKeyHead(addrLen int32) int64 {
	head := binary.NativeEndian.AppendUint32(nil, uint32(addrLenBits+8*addrLen))
	head = binary.NativeEndian.AppendUint32(head, uint32(addrLen))
	return int64(binary.NativeEndian.Uint64(head))
}

// LookUpAddress returns the instructions, labelled "look up", that search a map for an address of the
// packet in R6. R1 has the result of EncodeKeyHead, and R2 the address's offset. loadLen is at least the
// address's length. The key takes the top of the stack. Afterwards R0 points to the value, or is 0.
func LookUpAddress(mapFD int, loadLen int32) asm.Instructions {
	const key, keyAddr = -AddressKeySize, -AddressKeySize + 8
	return asm.Instructions{
		asm.StoreMem(asm.RFP, key, asm.R1, asm.DWord).WithSymbol("look up"),
		// Without CAP_PERFMON the verifier does not trust a helper to fill the stack.
		asm.Mov.Imm(asm.R0, 0),
		asm.StoreMem(asm.RFP, keyAddr, asm.R0, asm.DWord),
		asm.StoreMem(asm.RFP, keyAddr+8, asm.R0, asm.DWord),
		asm.Mov.Reg(asm.R1, asm.R6),
		asm.Mov.Reg(asm.R3, asm.RFP),
		asm.Add.Imm(asm.R3, keyAddr),
		asm.Mov.Imm(asm.R4, loadLen),
		asm.FnSkbLoadBytes.Call(),
		asm.LoadMapPtr(asm.R1, mapFD),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, key),
		asm.FnMapLookupElem.Call(),
	}
}
