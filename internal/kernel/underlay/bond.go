package underlay

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

var (
	// portFilter runs on all ports of a bond but the active one.
	portFilter = nl.IngressFilterKind{Name: "port-filter", Priority: 0x200}
	// portChoiceFilter takes frames away, so it runs after other tools' filters.
	portChoiceFilter = nl.IngressFilterKind{Name: "port-choice", Priority: 0xff00, AtEgress: true}
)

// These are offsets in a frame. The kernel keeps a VLAN tag apart.
const (
	dstMACOffset, srcMACOffset = 0, 6
	ethernetHeaderLen          = 14
	// arpSenderIPOffset follows the Ethernet header (RFC 826).
	arpSenderIPOffset = 14
)

// These are the places of a MAC and of a vipKey on a program's stack.
const stackMAC, stackKey = -8, -28

// A vipKey is a key of the map of virtual addresses. IPv4 addresses are mapped into IPv6.
type vipKey struct {
	Bits uint32
	Addr [net.IPv6len]byte
}

func newVIPMap(vips []netip.Prefix) (*ebpf.Map, error) {
	spec := &ebpf.MapSpec{
		Name: "saru_vips", Type: ebpf.LPMTrie, Flags: unix.BPF_F_NO_PREALLOC,
		KeySize: uint32(binary.Size(vipKey{})), ValueSize: 1, MaxEntries: uint32(max(1, len(vips))),
	}
	for _, v := range vips {
		key := vipKey{Bits: uint32(128 - v.Addr().BitLen() + v.Bits()), Addr: v.Addr().As16()}
		spec.Contents = append(spec.Contents, ebpf.MapKV{Key: key, Value: uint8(0)})
	}
	return ebpf.NewMap(spec)
}

// assemblePortFilter returns the program that drops a port's copies of flooded frames. It also gives
// the bond's MAC to clients' frames for the port's MAC, which no filter knows.
func (c *Config) assemblePortFilter(b bond, vips *ebpf.Map) code {
	all := slices.Concat(
		jumpIfMAC(dstMACOffset, c.FloodedMACs, "drop"),
		code{loadField(skbPacketType), asm.JNE.Imm(asm.R0, unix.PACKET_HOST, passLabel)},
		passUnlessVIP(vips),
		storeOnStack(stackMAC, b.mac),
		copyBytes(asm.FnSkbStoreBytes, dstMACOffset, stackMAC, len(b.mac)),
	)
	if len(c.FloodedMACs) == 0 {
		return all // The verifier refuses unreachable instructions.
	}
	return append(all, asm.Ja.Label(passLabel), asm.Mov.Imm(asm.R0, actionDrop).WithSymbol("drop"), asm.Return())
}

// assemblePortChoice returns the program that sends saru's ARP messages, probes and forwarded frames
// on the active port, so that the bond gives them no other port's MAC. The other directors would
// take an ARP answer with such a MAC for an address conflict, and would forward a frame again.
func assemblePortChoice(b bond, interfaces []device, vips *ebpf.Map) code {
	var ownMACs []net.HardwareAddr
	for _, d := range interfaces {
		ownMACs = append(ownMACs, d.mac)
	}
	return slices.Concat(
		// What the host routes, as IPVS does, stays balanced. A forwarded frame differs from that by
		// the packet type that the fence or the BPF filter gave it.
		code{
			loadField(skbIngressIndex), asm.JEq.Imm(asm.R0, 0, "unrouted"),
			loadField(skbPacketType), asm.JNE.Imm(asm.R0, unix.PACKET_OTHERHOST, passLabel),
		},
		labeled("unrouted", jumpIfMAC(srcMACOffset, ownMACs, "own")),
		code{asm.Ja.Label(passLabel)},
		labeled("own", passUnlessVIP(vips)),
		code{asm.Mov.Imm(asm.R1, int32(b.activePortIndex)), asm.Mov.Imm(asm.R2, 0), asm.FnRedirect.Call(), asm.Return()},
	)
}

// jumpIfMAC jumps to label if the frame has one of macs at offset.
func jumpIfMAC(offset int32, macs []net.HardwareAddr, label string) code {
	all := slices.Concat(storeOnStack(stackMAC, make([]byte, 6)), copyBytes(asm.FnSkbLoadBytes, offset, stackMAC, 6))
	for _, mac := range macs {
		all = append(all,
			asm.LoadMem(asm.R0, asm.RFP, stackMAC, asm.Word), asm.Xor.Imm32(asm.R0, macHead(mac)),
			asm.LoadMem(asm.R1, asm.RFP, stackMAC+4, asm.Half), asm.Xor.Imm32(asm.R1, macTail(mac)),
			asm.Or.Reg(asm.R0, asm.R1), asm.JEq.Imm(asm.R0, 0, label))
	}
	return all
}

func macHead(mac net.HardwareAddr) int32 { return int32(binary.NativeEndian.Uint32(mac)) }
func macTail(mac net.HardwareAddr) int32 { return int32(binary.NativeEndian.Uint16(mac[4:])) }

// passUnlessVIP goes on only with packets to a virtual address, and with ARP messages from one.
func passUnlessVIP(vips *ebpf.Map) (all code) {
	anyIPv4 := netip.IPv4Unspecified().As16()
	key := append(nativeUint32(128), anyIPv4[:]...)
	all = append(storeOnStack(stackKey, key), loadField(skbProtocol), asm.HostTo(asm.BE, asm.R0, asm.Half))
	var loads code
	for _, p := range []struct {
		etherType, offset int32
		length            int
	}{{unix.ETH_P_IP, ipv4DstOffset, net.IPv4len}, {unix.ETH_P_IPV6, ipv6DstOffset, net.IPv6len}, {unix.ETH_P_ARP, arpSenderIPOffset, net.IPv4len}} {
		label := fmt.Sprint("type", p.etherType)
		all = append(all, asm.JEq.Imm(asm.R0, p.etherType, label))
		load := copyBytes(asm.FnSkbLoadBytes, ethernetHeaderLen+p.offset, stackKey+len(key)-p.length, p.length)
		loads = slices.Concat(loads, labeled(label, load), code{asm.Ja.Label("lookup")})
	}
	return slices.Concat(all, code{asm.Ja.Label(passLabel)}, loads, code{
		asm.LoadMapPtr(asm.R1, vips.FD()).WithSymbol("lookup"),
		asm.Mov.Reg(asm.R2, asm.RFP), asm.Add.Imm(asm.R2, stackKey),
		asm.FnMapLookupElem.Call(), asm.JEq.Imm(asm.R0, 0, passLabel),
	})
}

// storeOnStack writes two bytes at a time, from the end. Without CAP_PERFMON, Linux 6.1 refuses to
// write into a slot of 8 bytes that begins with a constant other than 0 (check_stack_write_fixed_off
// in verifier.c). That holds for a helper's writes too, so the address in stackKey begins a slot.
func storeOnStack(offset int, data []byte) (all code) {
	for at := len(data) - 2; at >= 0; at -= 2 {
		all = append(all, asm.StoreImm(asm.RFP, int16(offset+at), int64(binary.NativeEndian.Uint16(data[at:])), asm.Half))
	}
	return all
}

// copyBytes copies between the frame and the stack. A load from beyond the frame's end gives zeros.
func copyBytes(helper asm.BuiltinFunc, frameOffset int32, stackOffset, length int) code {
	return code{
		asm.Mov.Reg(asm.R1, contextReg), asm.Mov.Imm(asm.R2, frameOffset),
		asm.Mov.Reg(asm.R3, asm.RFP), asm.Add.Imm(asm.R3, int32(stackOffset)),
		asm.Mov.Imm(asm.R4, int32(length)), asm.Mov.Imm(asm.R5, 0), helper.Call(),
	}
}
