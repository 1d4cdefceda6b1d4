package nft_test

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"slices"

	"saru/partition"
)

// A generator makes packets of every kind that a client, or a router, can send
// to a virtual address.
type generator struct {
	*rand.Rand
	vips []netip.Prefix
	// noTruncation is set if no packet may end inside its transport header.
	noTruncation bool
}

// A generatedPacket carries its number in the IPv4 identification or the IPv6 flow label.
type generatedPacket struct {
	kind  string
	whole []byte
	// frames holds the packet as it is sent: whole, or as fragments in some order.
	frames [][]byte
}

func (p *generatedPacket) is4() bool { return p.whole[0]>>4 == 4 }

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

func (g *generator) bytes(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(g.Uint32())
	}
	return b
}

// client returns an address that is no martian.
func (g *generator) client(is4 bool) netip.Addr {
	if is4 {
		return netip.AddrFrom4([4]byte{pick[byte](g, 11, 100, 192, 198), pick[byte](g, 1, 51), byte(g.IntN(256)), byte(1 + g.IntN(250))})
	}
	a := [16]byte{0x20, 1, 0xd, 0xb8, byte(g.IntN(256)), byte(g.IntN(3)), 0, byte(g.IntN(3))}
	copy(a[8:], g.bytes(8))
	return netip.AddrFrom16(a)
}

func (g *generator) vip() netip.Addr {
	v := pick(g, g.vips...)
	a := v.Addr().AsSlice()
	if !v.IsSingleIP() {
		a[len(a)-1] = byte(1 + g.IntN(250))
	}
	addr, _ := netip.AddrFromSlice(a)
	return addr
}

func (g *generator) port() uint16 { return pick(g, 80, 80, 21, 53, uint16(g.Uint32())) }

// packet makes a random packet with the given number.
func (g *generator) packet(number int) generatedPacket {
	dst := g.vip()
	src := g.client(dst.Is4())
	kind, proto, payload := g.payload(dst)
	if proto == partition.TCP {
		spoilTCPChecksum(src, dst, payload)
	}
	var p generatedPacket
	if dst.Is4() {
		p = g.ipv4(uint16(number), src, dst, proto, payload)
	} else {
		p = g.ipv6(uint32(number), src, dst, proto, payload)
	}
	if len(p.frames) > 1 {
		kind += " in fragments"
		if g.IntN(2) == 0 {
			slices.Reverse(p.frames)
		}
	}
	p.kind = kind
	if dst.Is6() {
		p.kind += " over IPv6"
	}
	return p
}

// spoilTCPChecksum makes the checksum of a segment wrong if it is right by chance. The
// director's host would answer that one segment with a reset, which the filter counts.
func spoilTCPChecksum(src, dst netip.Addr, segment []byte) {
	pseudoHeader := slices.Concat(src.AsSlice(), dst.AsSlice(), encodePorts(partition.TCP, uint16(len(segment))))
	// The last zero pads a segment of odd length.
	if len(segment) >= 20 && checksum(slices.Concat(pseudoHeader, segment, []byte{0})) == 0 {
		segment[17] ^= 1
	}
}

// payload makes a random IP payload, and describes it in kind.
func (g *generator) payload(dst netip.Addr) (kind string, proto byte, b []byte) {
	client, port := uint16(1+g.IntN(65535)), g.port()
	switch g.IntN(12) {
	case 0, 1, 2:
		name := pick(g, "SYN", "ACK", "SYN-ACK", "RST", "FIN", "TCP without flags")
		return name, partition.TCP, g.tcp(client, port, name)
	case 3, 4:
		return "UDP datagram", partition.UDP, g.udp(client, port)
	case 5:
		chunk := pick[byte](g, 1, 0, 3, 14)
		b := append(encodePorts(client, port), g.bytes(8)...)
		return map[bool]string{true: "INIT", false: "SCTP"}[chunk == 1], partition.SCTP, append(append(b, chunk, 0, 0, 4), g.bytes(40)...)
	case 6:
		return "echo request", icmpProto(dst), append([]byte{echoType(dst), 0, 0, 0}, g.bytes(60)...)
	case 7:
		return "other ICMP", icmpProto(dst), append([]byte{pick(g, otherICMPTypes(dst)...), 0, 0, 0}, g.bytes(60)...)
	case 8, 9, 10:
		return g.icmpError(dst)
	}
	odd := g.IntN(4)
	if g.noTruncation {
		odd = 2 + odd%2
	}
	switch odd {
	case 0:
		return "half a UDP header", partition.UDP, g.bytes(g.IntN(8))
	case 1:
		return "half a TCP header", partition.TCP, append(encodePorts(client, port), g.bytes(g.IntN(16))...)
	case 2:
		return "neighbour solicitation", icmpProto(dst), append(append([]byte{135, 0, 0, 0}, g.bytes(4)...), dst.AsSlice()...)
	}
	return "GRE, ESP or such", pick[byte](g, 47, 50, 136, 33), g.bytes(48)
}

func (g *generator) tcp(src, dst uint16, kind string) []byte {
	flags := map[string]byte{"SYN": 0x02, "ACK": 0x10, "SYN-ACK": 0x12, "RST": 0x04, "FIN": 0x11, "TCP without flags": 0}[kind]
	flags |= pick[byte](g, 0, 0, 0x08, 0x40, 0x80) // PSH, ECE, CWR
	b := append(encodePorts(src, dst), g.bytes(8)...)
	return append(append(b, 0x50, flags, 0x20, 0, 0, 0, 0, 0), g.bytes(g.IntN(100))...)
}

func (g *generator) udp(src, dst uint16) []byte {
	data := g.bytes(g.IntN(200))
	b := binary.BigEndian.AppendUint16(encodePorts(src, dst), uint16(8+len(data)))
	return append(append(b, 0, 0), data...)
}

func encodePorts(src, dst uint16) []byte {
	return binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, src), dst)
}

// icmpError makes an ICMP error that quotes a packet from the service to a random client. The
// error's source is unrelated to that client.
func (g *generator) icmpError(vip netip.Addr) (kind string, proto byte, b []byte) {
	client := g.client(vip.Is4())
	quotedProto := pick[byte](g, partition.TCP, partition.UDP, partition.SCTP, partition.TCP, partition.UDP, partition.SCTP, 47, 50, icmpProto(vip))
	inner := g.tcp(g.port(), uint16(1+g.IntN(65535)), "ACK")
	kind = "ICMP error"
	if vip.Is4() {
		h := ipv4Header(0x1234, vip, client, quotedProto, len(inner))
		switch g.IntN(8) {
		case 0:
			h[7], kind = 5, "ICMP error about a later fragment"
		case 1:
			h[0], kind = 0x46, "ICMP error about a packet with options"
		case 2:
			inner, kind = inner[:3], "ICMP error cut short"
		}
		return kind, 1, slices.Concat([]byte{pick[byte](g, 3, 4, 11, 12), 4, 0, 0, 0, 0, 5, 0x78}, h, inner)
	}
	h := ipv6Header(0x1234, vip, client, quotedProto, len(inner))
	switch g.IntN(8) {
	case 0:
		h[6], kind = 44, "ICMP error about a first fragment"
		h = append(h, quotedProto, 0, 0, 1, 0, 0, 0, 9)
	case 1:
		h[6], kind = 44, "ICMP error about a later fragment"
		h = append(h, quotedProto, 0, 0, 9, 0, 0, 0, 9)
	case 2:
		inner, kind = inner[:3], "ICMP error cut short"
	case 3:
		h[6], kind = 60, "ICMP error about a packet with options"
		h = append(h, quotedProto, 0, 1, 4, 0, 0, 0, 0)
	}
	return kind, 58, slices.Concat([]byte{pick[byte](g, 1, 2, 3, 4), 0, 0, 0, 0, 0, 5, 0}, h, inner)
}

func icmpProto(a netip.Addr) byte {
	if a.Is4() {
		return 1
	}
	return 58
}

func echoType(a netip.Addr) byte {
	if a.Is4() {
		return 8
	}
	return 128
}

// otherICMPTypes returns ICMP types that are neither echo requests, errors nor neighbour
// discovery.
func otherICMPTypes(a netip.Addr) []byte {
	if a.Is4() {
		return []byte{0, 5, 9, 13, 14, 17, 40, 255}
	}
	return []byte{129, 130, 132, 138, 143, 200, 100}
}

func ipv4Header(id uint16, src, dst netip.Addr, proto byte, payload int) []byte {
	h := []byte{0x45, 0}
	h = binary.BigEndian.AppendUint16(h, uint16(20+payload))
	h = binary.BigEndian.AppendUint16(h, id)
	h = append(h, 0, 0, 64, proto, 0, 0)
	return slices.Concat(h, src.AsSlice(), dst.AsSlice())
}

func ipv6Header(label uint32, src, dst netip.Addr, next byte, payload int) []byte {
	h := binary.BigEndian.AppendUint32(nil, 6<<28|label)
	h = binary.BigEndian.AppendUint16(h, uint16(payload))
	return slices.Concat(append(h, next, 64), src.AsSlice(), dst.AsSlice())
}

// ipv4 makes a packet, sometimes with options, sometimes in fragments.
func (g *generator) ipv4(id uint16, src, dst netip.Addr, proto byte, payload []byte) generatedPacket {
	header := ipv4Header(id, src, dst, proto, len(payload))
	if g.IntN(8) == 0 {
		header[0]++
		header = append(header, 1, 1, 1, 0) // no operation, end of options
	}
	assemble := func(offset int, more bool, part []byte) []byte {
		h := slices.Clone(header)
		flags := uint16(offset / 8)
		if more {
			flags |= 0x2000
		} else if offset == 0 && g.IntN(2) == 0 {
			flags = 0x4000
		}
		binary.BigEndian.PutUint16(h[2:], uint16(len(h)+len(part)))
		binary.BigEndian.PutUint16(h[6:], flags)
		binary.BigEndian.PutUint16(h[10:], checksum(h))
		return append(h, part...)
	}
	p := generatedPacket{whole: assemble(0, false, payload)}
	g.fragment(payload, func(offset int, more bool, part []byte) {
		p.frames = append(p.frames, assemble(offset, more, part))
	})
	return p
}

// ipv6 makes a packet, sometimes with extension headers, sometimes in
// fragments.
func (g *generator) ipv6(label uint32, src, dst netip.Addr, proto byte, payload []byte) generatedPacket {
	type extension struct {
		// next is this header's own protocol number.
		next byte
		body []byte
	}
	padding := []byte{1, 4, 0, 0, 0, 0}
	var first, last []extension
	if g.IntN(6) == 0 {
		first = append(first, extension{0, padding})
	}
	if g.IntN(6) == 0 {
		first = append(first, extension{43, []byte{4, 0, 0, 0, 0, 0}})
	}
	if g.IntN(6) == 0 {
		last = append(last, extension{60, padding})
	}
	if g.IntN(6) == 0 {
		// Nothing after an authentication header is parsed.
		last = append(last, extension{51, make([]byte, 6)})
	}
	// chain prepends extension headers to b, which starts with a header of the protocol next.
	chain := func(es []extension, next byte, b []byte) (byte, []byte) {
		for _, e := range slices.Backward(es) {
			b = slices.Concat([]byte{next, 0}, e.body, b)
			next = e.next
		}
		return next, b
	}
	next, body := chain(append(slices.Clone(first), last...), proto, payload)
	p := generatedPacket{whole: append(ipv6Header(label, src, dst, next, len(body)), body...)}
	next, fragmentable := chain(last, proto, payload)
	identification := g.bytes(4)
	g.fragment(fragmentable, func(offset int, more bool, part []byte) {
		if offset == 0 && !more {
			p.frames = [][]byte{p.whole}
			return
		}
		m := byte(0)
		if more {
			m = 1
		}
		fragment := slices.Concat([]byte{next, 0, byte(offset >> 8), byte(offset) | m}, identification, part)
		n, body := chain(first, 44, fragment)
		p.frames = append(p.frames, append(ipv6Header(label, src, dst, n, len(body)), body...))
	})
	// The kernel rejects later fragments whose fragmentable part starts with an extension
	// header, so no director would accept the datagram. Real senders put such headers before
	// the fragment header.
	if len(p.frames) > 1 && len(last) > 0 {
		p.frames = [][]byte{p.whole}
	}
	return p
}

// fragment calls f for the whole payload, or for each of two or three fragments.
func (g *generator) fragment(payload []byte, f func(offset int, more bool, part []byte)) {
	size := len(payload)
	// The first fragment must hold the transport header (RFC 8200 section 4.5).
	if part := (size/(2+g.IntN(2)) + 7) &^ 7; part >= 24 && part < size && g.IntN(5) == 0 {
		size = part
	}
	for offset := 0; ; offset += size {
		end := min(offset+size, len(payload))
		f(offset, end < len(payload), payload[offset:end])
		if end == len(payload) {
			return
		}
	}
}

func checksum(b []byte) uint16 {
	sum := uint32(0)
	for i := 0; i+1 < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
