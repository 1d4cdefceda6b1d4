package sock

import "net/netip"

// Checksum returns the Internet checksum (RFC 1071) of the parts, of which only the last may have
// an odd length. start is added to the sum; for a pseudo-header it is the protocol plus the length.
// The result is 0 for data that includes its correct checksum.
func Checksum(start uint32, parts ...[]byte) uint16 {
	sum := start
	for _, b := range parts {
		for ; len(b) >= 2; b = b[2:] {
			sum += uint32(b[0])<<8 | uint32(b[1])
		}
		if len(b) == 1 {
			sum += uint32(b[0]) << 8
		}
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

// SolicitedNodeGroup returns the group that solicitations of an IPv6 address are sent to
// (RFC 4291 section 2.7.1).
func SolicitedNodeGroup(addr netip.Addr) netip.Addr {
	a := addr.As16()
	return netip.AddrFrom16([16]byte{0xff, 0x02, 11: 0x01, 0xff, a[13], a[14], a[15]})
}
