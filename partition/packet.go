package partition

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
)

// These protocol numbers and types affect a packet's class or bucket.
const (
	protoICMP         = 1
	protoICMPv6       = 58
	protoIPv6Fragment = 44 // IPv6 fragment header (RFC 8200 section 4.5)

	// sctpChunkInit is the type of the INIT chunk, which is always alone in its packet (RFC 9260
	// section 3.2).
	sctpChunkInit = 1
)

// A Packet holds the fields of an IP packet that decide its class and bucket.
type Packet struct {
	Src, Dst netip.Addr
	// Proto is the protocol that follows the last extension header.
	Proto uint8

	// Fragment is set for every IPv4 fragment, including the first, and for every packet with
	// an IPv6 fragment header. The fields below are then zero.
	Fragment bool

	// Short is set if the packet is truncated: it ends before the ports, the TCP flags, the
	// SCTP chunk type or the ICMP type.
	Short bool

	// SrcPort and DstPort are set for the ProtosWithPorts.
	SrcPort, DstPort uint16
	// Opens is set if the packet opens a connection: a TCP SYN without ACK, or an SCTP INIT.
	Opens bool
	// ICMP is the type of an ICMP or ICMPv6 message.
	ICMP uint8
	// Quote is set for an ICMP error. It describes the packet that caused the error.
	Quote Quote
}

// A Quote is the start of the packet that caused an ICMP error. That packet went from a
// service to its client, so its source is the virtual address. The addresses are valid if the
// quote contains an IP header. The other fields are valid if Readable is set.
type Quote struct {
	// Readable is set if the quoted protocol has ports, and the quote includes them.
	Readable         bool
	Proto            uint8
	Src, Dst         netip.Addr
	SrcPort, DstPort uint16
}

// The errors of ParsePacket.
var (
	ErrNotIP     = errors.New("not an IP packet")
	ErrBadHeader = errors.New("IP header cut off or in contradiction to itself")
)

// ParsePacket parses a packet that starts with its IP header. It ignores bytes beyond the
// length in that header. It rejects only packets that the kernel drops before any rule
// (nft_set_pktinfo_ipv4_ingress and nft_set_pktinfo_ipv6_ingress in include/net/netfilter). It
// does not allocate.
func ParsePacket(b []byte) (Packet, error) { return ParseHead(b, len(b)) }

// ParseHead is like ParsePacket, but b may hold only the start of a packet whose length is
// whole. Fields beyond the end of b count as cut off.
//
// The kernel can be configured to merge TCP segments into packets of more than 64 KiB
// (gro_max_size in ip-link(8)). Their length field is 0, so ParseHead uses whole instead.
func ParseHead(b []byte, whole int) (Packet, error) {
	if len(b) == 0 {
		return Packet{}, ErrNotIP
	}
	switch b[0] >> 4 {
	case 4:
		return parseIPv4(b, whole)
	case 6:
		return parseIPv6(b, whole)
	}
	return Packet{}, ErrNotIP
}

// maxIPLength is the largest value of an IP header's length field.
const maxIPLength = 65535

func parseIPv4(b []byte, whole int) (Packet, error) {
	if len(b) < 20 {
		return Packet{}, ErrBadHeader
	}
	header, total := int(b[0]&15)*4, int(binary.BigEndian.Uint16(b[2:]))
	if total == 0 && whole > maxIPLength {
		total = whole
	}
	if header < 20 || header > len(b) || total < header || total > whole {
		return Packet{}, ErrBadHeader
	}
	p := Packet{
		Proto: b[9],
		Src:   netip.AddrFrom4([4]byte(b[12:])), Dst: netip.AddrFrom4([4]byte(b[16:])),
		Fragment: binary.BigEndian.Uint16(b[6:])&0x3fff != 0,
	}
	p.parseTransport(b[header:min(total, len(b))])
	return p, nil
}

func parseIPv6(b []byte, whole int) (Packet, error) {
	const header = 40
	if len(b) < header {
		return Packet{}, ErrBadHeader
	}
	total := header + int(binary.BigEndian.Uint16(b[4:]))
	if total == header && whole > maxIPLength {
		total = whole
	}
	if total > whole {
		return Packet{}, ErrBadHeader
	}
	p := Packet{Src: netip.AddrFrom16([16]byte(b[8:])), Dst: netip.AddrFrom16([16]byte(b[24:]))}
	proto, rest, fragment, ok := skipIPv6ExtensionHeaders(b[6], b[header:min(total, len(b))])
	if !ok {
		return Packet{}, ErrBadHeader
	}
	p.Proto, p.Fragment = proto, fragment
	p.parseTransport(rest)
	return p, nil
}

// skipIPv6ExtensionHeaders finds the header that follows the IPv6 extension headers. It matches
// ipv6_find_hdr in net/ipv6/exthdrs_core.c as nftables calls it, so an authentication header
// ends the search (IP6_FH_F_AUTH).
func skipIPv6ExtensionHeaders(next uint8, b []byte) (proto uint8, rest []byte, fragment, ok bool) {
	const (
		hopByHop, routing, authentication, destination = 0, 43, 51, 60 // RFC 8200, RFC 4302
	)
	for {
		size := 0
		switch next {
		case hopByHop, routing, destination:
			if len(b) < 2 {
				return 0, nil, false, false
			}
			size = (int(b[1]) + 1) * 8
		case authentication:
			return next, b, fragment, len(b) >= 2
		case protoIPv6Fragment:
			if len(b) < 8 {
				return 0, nil, false, false
			}
			fragment, size = true, 8
			if binary.BigEndian.Uint16(b[2:])&0xfff8 != 0 {
				// This is not the first fragment. If another extension header follows, the
				// kernel cannot know where the headers end, and rejects the packet.
				last := !slices.Contains([]uint8{hopByHop, routing, protoIPv6Fragment, authentication, destination}, b[0])
				return b[0], nil, true, last
			}
		default:
			return next, b, fragment, true
		}
		next = b[0]
		b = b[min(size, len(b)):]
	}
}

// parseTransport reads the transport header from b.
func (p *Packet) parseTransport(b []byte) {
	if p.Fragment {
		return
	}
	switch p.Proto {
	case TCP:
		const flags, syn, ack = 13, 0x02, 0x10
		// The nftables rules load the flags as part of four bytes, so 16 bytes are needed.
		p.Short = len(b) < 16
		if !p.Short {
			p.parsePorts(b)
			p.Opens = b[flags]&(syn|ack) == syn
		}
	case UDP:
		p.Short = len(b) < 4
		if !p.Short {
			p.parsePorts(b)
		}
	case SCTP:
		const chunk = 12
		p.Short = len(b) <= chunk
		if !p.Short {
			p.parsePorts(b)
			p.Opens = b[chunk] == sctpChunkInit
		}
	case protoICMP, protoICMPv6:
		// The quote follows an ICMP header of this length.
		const icmpHeaderLen = 8
		p.Short = len(b) < 1
		if p.Short {
			return
		}
		p.ICMP = b[0]
		switch {
		case len(b) < icmpHeaderLen:
		case p.Proto == protoICMP && p.Src.Is4() && slices.Contains(icmpErrorTypes, p.ICMP):
			p.Quote = parseICMPQuoteIPv4(b[icmpHeaderLen:])
		case p.Proto == protoICMPv6 && p.Src.Is6() && slices.Contains(icmpv6ErrorTypes, p.ICMP):
			p.Quote = parseICMPQuoteIPv6(b[icmpHeaderLen:])
		}
	}
}

func (p *Packet) parsePorts(b []byte) {
	p.SrcPort, p.DstPort = binary.BigEndian.Uint16(b), binary.BigEndian.Uint16(b[2:])
}

// These are the types of the messages that quote a packet.
var (
	icmpErrorTypes   = []uint8{3, 4, 11, 12} // RFC 792: unreachable, quench, time exceeded, parameter
	icmpv6ErrorTypes = []uint8{1, 2, 3, 4}   // RFC 4443: unreachable, too big, time exceeded, parameter
)

// ICMPErrors returns the types of the ICMP messages, or the ICMPv6 messages,
// that quote a packet.
func ICMPErrors(is4 bool) []uint8 {
	if is4 {
		return slices.Clone(icmpErrorTypes)
	}
	return slices.Clone(icmpv6ErrorTypes)
}

// NeighbourDiscoveryTypes holds the first and the last ICMPv6 type of router and neighbour
// discovery (RFC 4861 section 4).
var NeighbourDiscoveryTypes = [2]uint8{133, 137}

// parseICMPQuoteIPv4 parses a quoted IPv4 packet. The nftables rules read fields only at fixed
// offsets, so a packet with options is not Readable.
func parseICMPQuoteIPv4(b []byte) Quote {
	if len(b) < 20 || b[0]>>4 != 4 {
		return Quote{}
	}
	q := Quote{Src: netip.AddrFrom4([4]byte(b[12:])), Dst: netip.AddrFrom4([4]byte(b[16:]))}
	if len(b) < 24 || b[0] != 0x45 || binary.BigEndian.Uint16(b[6:])&0x1fff != 0 || !slices.Contains(ProtosWithPorts, b[9]) {
		return q
	}
	q.Readable, q.Proto = true, b[9]
	q.SrcPort, q.DstPort = binary.BigEndian.Uint16(b[20:]), binary.BigEndian.Uint16(b[22:])
	return q
}

// parseICMPQuoteIPv6 parses a quoted IPv6 packet. It is Readable only if it has no extension
// header, or just the fragment header of a first fragment.
func parseICMPQuoteIPv6(b []byte) Quote {
	if len(b) < 40 || b[0]>>4 != 6 {
		return Quote{}
	}
	q := Quote{Src: netip.AddrFrom16([16]byte(b[8:])), Dst: netip.AddrFrom16([16]byte(b[24:]))}
	proto, rest := b[6], b[40:]
	if proto == protoIPv6Fragment && len(rest) >= 12 && binary.BigEndian.Uint16(rest[2:])&0xfff8 == 0 {
		proto, rest = rest[0], rest[8:]
	}
	if len(rest) < 4 || !slices.Contains(ProtosWithPorts, proto) {
		return q
	}
	q.Readable, q.Proto = true, proto
	q.SrcPort, q.DstPort = binary.BigEndian.Uint16(rest), binary.BigEndian.Uint16(rest[2:])
	return q
}
