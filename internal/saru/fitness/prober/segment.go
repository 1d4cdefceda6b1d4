package prober

import (
	"encoding/binary"
	"net/netip"

	"saru/internal/kernel/sock"
	"saru/partition"
)

// These sizes and types describe an Ethernet frame with a TCP segment (RFC 791, 8200 and
// 9293).
const (
	ethernetHeaderSize = 14
	ipv4HeaderSize     = 20
	ipv6HeaderSize     = 40
	tcpHeaderSize      = 20

	etherTypeIPv4 = 0x0800
	etherTypeIPv6 = 0x86dd

	// probeTTL is the TTL or hop limit of probes.
	probeTTL = 64
)

// TCP's flags.
const (
	flagFIN = 0x01
	flagSYN = 0x02
	flagRST = 0x04
	flagACK = 0x10
)

// A segment is a TCP segment without data, with the fields of its Ethernet and IP headers.
type segment struct {
	srcMAC, dstMAC [6]byte
	src, dst       netip.AddrPort
	flags          uint8
	seq, ack       uint32
	// ttl is the remaining TTL or hop limit.
	ttl uint8
}

// appendFrame appends s as a frame.
func (s *segment) appendFrame(b []byte) []byte {
	b = append(append(b, s.dstMAC[:]...), s.srcMAC[:]...)
	src, dst := s.src.Addr().AsSlice(), s.dst.Addr().AsSlice()
	if s.src.Addr().Is4() {
		b = binary.BigEndian.AppendUint16(b, etherTypeIPv4)
		ip := len(b)
		b = append(b, 0x45, 0, 0, ipv4HeaderSize+tcpHeaderSize, 0, 0, 0x40, 0, probeTTL, partition.TCP, 0, 0)
		b = append(append(b, src...), dst...)
		binary.BigEndian.PutUint16(b[ip+10:], sock.Checksum(0, b[ip:]))
	} else {
		b = binary.BigEndian.AppendUint16(b, etherTypeIPv6)
		b = append(b, 0x60, 0, 0, 0, 0, tcpHeaderSize, partition.TCP, probeTTL)
		b = append(append(b, src...), dst...)
	}
	tcp := len(b)
	b = binary.BigEndian.AppendUint16(b, s.src.Port())
	b = binary.BigEndian.AppendUint16(b, s.dst.Port())
	b = binary.BigEndian.AppendUint32(b, s.seq)
	b = binary.BigEndian.AppendUint32(b, s.ack)
	b = append(b, tcpHeaderSize/4<<4, s.flags, 0xfa, 0xf0, 0, 0, 0, 0)
	binary.BigEndian.PutUint16(b[tcp+16:], sock.Checksum(partition.TCP+tcpHeaderSize, src, dst, b[tcp:]))
	return b
}

// parseFrame parses a frame with a TCP segment. ok is false for any other frame. It does not
// skip IPv6 extension headers, because replies have none.
func parseFrame(b []byte) (s segment, ok bool) {
	if len(b) < ethernetHeaderSize+ipv4HeaderSize {
		return s, false
	}
	s.dstMAC, s.srcMAC = [6]byte(b[:6]), [6]byte(b[6:])
	ip := b[ethernetHeaderSize:]
	var src, dst netip.Addr
	size := 0
	switch binary.BigEndian.Uint16(b[12:]) {
	case etherTypeIPv4:
		size = int(ip[0]&0x0f) * 4
		if size < ipv4HeaderSize || ip[9] != partition.TCP || binary.BigEndian.Uint16(ip[6:])&0x3fff != 0 {
			return s, false
		}
		s.ttl = ip[8]
		src = netip.AddrFrom4([4]byte(ip[12:]))
		dst = netip.AddrFrom4([4]byte(ip[16:]))
	case etherTypeIPv6:
		size = ipv6HeaderSize
		if len(ip) < size || ip[6] != partition.TCP {
			return s, false
		}
		s.ttl = ip[7]
		src = netip.AddrFrom16([16]byte(ip[8:]))
		dst = netip.AddrFrom16([16]byte(ip[24:]))
	default:
		return s, false
	}
	if len(ip) < size+tcpHeaderSize {
		return s, false
	}
	tcp := ip[size:]
	s.src = netip.AddrPortFrom(src, binary.BigEndian.Uint16(tcp))
	s.dst = netip.AddrPortFrom(dst, binary.BigEndian.Uint16(tcp[2:]))
	s.seq = binary.BigEndian.Uint32(tcp[4:])
	s.ack = binary.BigEndian.Uint32(tcp[8:])
	s.flags = tcp[13] & 0x3f
	return s, true
}
