package lan

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

// arpFrameLen is the length of an ARP frame on Ethernet (RFC 826). The offsets below count
// from the start of the frame:
//
//	 0 destination   6 source        12 ethertype 0x0806
//	14 hardware 1   16 protocol 0x0800   18 sizes 6, 4   20 operation
//	22 sender MAC   28 sender IP     32 target MAC   38 target IP   42 end
const arpFrameLen = 42

const (
	arpOpRequest = 1
	arpOpReply   = 2
)

// An arpPacket is the content of an ARP frame.
type arpPacket struct {
	op                   uint16
	senderMAC, targetMAC [6]byte
	senderIP, targetIP   netip.Addr
}

var errNotARP = errors.New("not an ARP packet for IPv4 on Ethernet")

// parseARP reads a frame, and ignores its padding.
func parseARP(b []byte) (p arpPacket, err error) {
	if len(b) < arpFrameLen || string(b[12:20]) != "\x08\x06\x00\x01\x08\x00\x06\x04" {
		return p, errNotARP
	}
	p.op = binary.BigEndian.Uint16(b[20:])
	p.senderMAC, p.targetMAC = [6]byte(b[22:]), [6]byte(b[32:])
	p.senderIP, p.targetIP = netip.AddrFrom4([4]byte(b[28:])), netip.AddrFrom4([4]byte(b[38:]))
	return p, nil
}

// appendFrame appends p as a frame from src to dst.
func (p *arpPacket) appendFrame(b []byte, dst, src [6]byte) []byte {
	packet := sock.ARP{Op: p.op, SenderMAC: p.senderMAC, SenderIP: p.senderIP, TargetMAC: p.targetMAC, TargetIP: p.targetIP}
	return packet.AppendFrame(b, dst, src)
}

var broadcastMAC = [6]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

func isUnicast(mac [6]byte) bool { return mac[0]&1 == 0 && mac != [6]byte{} }

// openARPSocket opens a socket for ARP frames on one interface. The socket also makes the
// interface receive frames for mac. If addresses are given, it receives only packets whose
// sender or target is one of them.
func openARPSocket(ifi *net.Interface, mac [6]byte, addrs ...netip.Prefix) (*os.File, error) {
	socket := sock.PacketSocket{Ifindex: ifi.Index, EtherType: unix.ETH_P_ARP, Filter: arpFilter(ifi.Index, addrs), ReceiveBufferBytes: receiveBufferBytes}
	// Even its own MAC would make an interface without a unicast filter promiscuous (__dev_set_rx_mode in net/core/dev.c).
	if !slices.Equal(mac[:], ifi.HardwareAddr) {
		socket.ExtraMAC = mac[:]
	}
	return socket.OpenFile("arp " + ifi.Name)
}

// arpFilter returns a socket filter that accepts ARP packets about the addresses.
func arpFilter(ifindex int, addrs []netip.Prefix) []bpf.Instruction {
	return append(sock.DropOtherVLANs(ifindex), addressFilter(addrs, true, 28, 38)...)
}

// maxFilterPrefixes limits the networks in one socket filter. Linux 6.1 has room for 22 IPv6
// networks (net.core.optmem_max).
const maxFilterPrefixes = 16

// addressFilter returns a socket filter that accepts a packet if one of the offsets holds one
// of the addresses. Without addresses it accepts every packet. Without a filter, each share
// would read all requests on a large LAN.
func addressFilter(prefixes []netip.Prefix, is4 bool, offsets ...uint32) (program []bpf.Instruction) {
	const wholePacket = 1 << 16
	if len(prefixes) == 0 {
		return []bpf.Instruction{bpf.RetConstant{Val: wholePacket}}
	}
	prefixes = aggregatePrefixes(slices.DeleteFunc(slices.Clone(prefixes), func(v netip.Prefix) bool { return v.Addr().Is4() != is4 }))
	for _, offset := range offsets {
		for _, v := range prefixes {
			address, words := v.Addr().AsSlice(), (v.Bits()+31)/32
			for i := range words {
				program = append(program,
					bpf.LoadAbsolute{Off: offset + uint32(4*i), Size: 4},
					bpf.ALUOpConstant{Op: bpf.ALUOpAnd, Val: ^uint32(0) << max(0, 32*(i+1)-v.Bits())},
					bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(address[4*i:]), SkipTrue: uint8(3*(words-1-i) + 1)})
			}
			program = append(program, bpf.RetConstant{Val: wholePacket})
		}
	}
	return append(program, bpf.RetConstant{Val: 0})
}

// aggregatePrefixes returns at most maxFilterPrefixes networks that contain all of prefixes,
// and are as small as possible. It modifies prefixes.
func aggregatePrefixes(prefixes []netip.Prefix) []netip.Prefix {
	slices.SortFunc(prefixes, netip.Prefix.Compare)
	for bits := 128; len(prefixes) > maxFilterPrefixes; bits-- {
		for i, v := range prefixes {
			prefixes[i] = netip.PrefixFrom(v.Addr(), min(bits, v.Bits())).Masked()
		}
		prefixes = slices.Compact(prefixes)
	}
	return prefixes
}
