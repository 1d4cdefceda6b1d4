package fastpath_test

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

const (
	fin, syn, rst, psh, ack = 0x01, 0x02, 0x04, 0x08, 0x10
	ethernetHeaderLen       = 14
	// clientNetwork is the first byte of the clients' IPv4 addresses.
	clientNetwork = 198
	// virtioHeaderLen is the size of struct virtio_net_hdr, which precedes each frame on a tap.
	virtioHeaderLen = 10
)

// A packet is what a client sends.
type packet struct {
	protocol        uint8
	client, service netip.AddrPort
	flags           uint8
	seq             uint32
	ttl, tos        uint8
	payload         []byte

	mayFragment, isFragment, hasOptions, hasWrongChecksum bool
	// padding is the number of bytes that follow the packet in its frame, or are missing there.
	padding int
	// leavesChecksum makes the packet come with a checksum that is left to the hardware.
	leavesChecksum bool
	// segmentSize makes a TCP packet come as a merged one, if leavesChecksum is set.
	segmentSize int
}

var be = binary.BigEndian

// transport returns the packet without its IP header, and the offset of its checksum.
func (p packet) transport() (b []byte, checksumAt int) {
	b = be.AppendUint16(be.AppendUint16(nil, p.client.Port()), p.service.Port())
	if p.protocol == unix.IPPROTO_UDP {
		b = append(be.AppendUint16(b, uint16(8+len(p.payload))), 0, 0)
		checksumAt = 6
	} else {
		b = be.AppendUint32(be.AppendUint32(b, p.seq), 1)
		b = append(b, 5<<4, p.flags, 0xff, 0xff, 0, 0, 0, 0)
		checksumAt = 16
	}
	b = append(b, p.payload...)
	pseudoHeader := slices.Concat(p.client.Addr().AsSlice(), p.service.Addr().AsSlice(), []byte{0, p.protocol}, be.AppendUint16(nil, uint16(len(b))))
	if p.leavesChecksum {
		be.PutUint16(b[checksumAt:], ^sock.Checksum(0, pseudoHeader))
	} else {
		be.PutUint16(b[checksumAt:], sock.Checksum(0, pseudoHeader, b))
	}
	return b, checksumAt
}

func (p packet) ipv4Header(payloadLen int) []byte {
	h := slices.Concat(make([]byte, 12), p.client.Addr().AsSlice(), p.service.Addr().AsSlice())
	if p.hasOptions {
		h = append(h, 1, 1, 1, 1) // No operation.
	}
	h[0] = 0x40 | byte(len(h)/4)
	h[1] = p.tos
	be.PutUint16(h[2:], uint16(len(h)+payloadLen))
	be.PutUint16(h[4:], uint16(p.seq))
	if p.isFragment {
		h[6] = 0x20
	} else if !p.mayFragment {
		h[6] = 0x40
	}
	h[8] = p.ttl
	h[9] = p.protocol
	be.PutUint16(h[10:], sock.Checksum(0, h))
	if p.hasWrongChecksum {
		h[10]++
	}
	return h
}

func (p packet) ipv6Header(payloadLen int) []byte {
	h := be.AppendUint32(nil, 6<<28|uint32(p.tos)<<20|p.seq&0xfffff)
	next, extension := p.protocol, []byte(nil)
	if p.hasOptions {
		next, extension = unix.IPPROTO_DSTOPTS, []byte{p.protocol, 0, 1, 4, 0, 0, 0, 0}
	}
	h = append(be.AppendUint16(h, uint16(len(extension)+payloadLen)), next, p.ttl)
	return slices.Concat(h, p.client.Addr().AsSlice(), p.service.Addr().AsSlice(), extension)
}

// marshal returns what is written to a tap.
func (p packet) marshal(to net.HardwareAddr) []byte {
	transport, checksumAt := p.transport()
	etherType, segmentation := uint16(unix.ETH_P_IP), byte(unix.VIRTIO_NET_HDR_GSO_TCPV4)
	var ip []byte
	if p.service.Addr().Is4() {
		ip = p.ipv4Header(len(transport))
	} else {
		etherType, segmentation = unix.ETH_P_IPV6, unix.VIRTIO_NET_HDR_GSO_TCPV6
		ip = p.ipv6Header(len(transport))
	}
	virtio := make([]byte, virtioHeaderLen)
	if p.leavesChecksum {
		virtio[0] = unix.VIRTIO_NET_HDR_F_NEEDS_CSUM
		binary.NativeEndian.PutUint16(virtio[6:], uint16(ethernetHeaderLen+len(ip)))
		binary.NativeEndian.PutUint16(virtio[8:], uint16(checksumAt))
		if p.segmentSize > 0 {
			virtio[1] = segmentation
			binary.NativeEndian.PutUint16(virtio[4:], uint16(p.segmentSize))
		}
	}
	frame := slices.Concat(virtio, to, routerMAC, be.AppendUint16(nil, etherType), ip, transport)
	if p.padding < 0 {
		return frame[:len(frame)+p.padding]
	}
	return append(frame, slices.Repeat([]byte{0xee}, p.padding)...)
}

// isReassemblyTimeout reports whether a frame is the error for a lone fragment. A timer sends that
// 30 s later, so it belongs to no packet of the moment.
func isReassemblyTimeout(frame []byte) bool {
	const timeExceeded, inReassembly = 11, 1
	ip := frame[ethernetHeaderLen:]
	return be.Uint16(frame[12:]) == unix.ETH_P_IP && ip[9] == unix.IPPROTO_ICMP && ip[20] == timeExceeded && ip[21] == inReassembly
}

// clearRandomID zeroes the identification and the checksum of an IPv4 packet that the director itself
// has made without DF. The kernel's counter for that starts at random.
func clearRandomID(frame []byte) {
	ip := frame[ethernetHeaderLen:]
	if be.Uint16(frame[12:]) == unix.ETH_P_IP && ip[6]&0x40 == 0 && ip[12] != clientNetwork {
		clear(ip[4:6])
		clear(ip[10:12])
	}
}
