package clientpath

import (
	"net/netip"

	"golang.org/x/sys/unix"
)

// A kind is the meaning of a received packet.
type kind uint8

const (
	accepted       kind = iota + 1 // It is a SYN-ACK.
	reset                          // It is a reset in answer to a SYN.
	echoed                         // It is an echo reply.
	udpRejected                    // It is an ICMP error about an empty datagram.
	tunnelRejected                 // It is a server's ICMP error about a packet in a tunnel.
	claimed                        // It is an ARP reply or a neighbour advertisement.
	defended                       // It is an ARP reply to a probe of RFC 5227.
	announced                      // It is an ARP request.
)

// A topic selects the answers that a subscriber gets. Unused fields are zero.
type topic struct {
	port uint16     // This is the director's port, or the identifier of an echo request.
	addr netip.Addr // This is the server that rejects a tunnel, or the address that mac claims.
	mac  mac
}

// An answer is a received packet that may concern a run.
type answer struct {
	topic
	kind  kind
	about netip.Addr // This is the address that the question went to.
	token uint32     // This is the sequence number of the SYN, or the data of the echo request.
}

// parseAnswer reads a packet that came from a MAC. It reports false for all other packets.
func parseAnswer(etherType uint16, sender mac, b []byte) (answer, bool) {
	if etherType == unix.ETH_P_ARP {
		if len(b) < arpSize || be.Uint16(b[2:]) != unix.ETH_P_IP || b[4] != 6 || b[5] != 4 {
			return answer{}, false
		}
		a := answer{topic: topic{addr: netip.AddrFrom4([4]byte(b[14:])), mac: sender}, kind: claimed}
		if be.Uint16(b[6:]) == arpRequest {
			a.kind = announced
		} else if be.Uint32(b[24:]) == 0 {
			a.kind = defended
		}
		return a, true
	}
	p, ok := parseIP(b)
	switch b = p.payload; {
	case !ok:
	case p.protocol == unix.IPPROTO_TCP && len(b) >= tcpSize:
		a := answer{topic: topic{port: be.Uint16(b[2:])}, kind: accepted, about: p.from, token: be.Uint32(b[8:]) - 1}
		if b[13]&flagRST != 0 {
			a.kind = reset
		}
		return a, b[13]&flagACK != 0 && b[13]&(flagSYN|flagRST) != 0
	case p.protocol == unix.IPPROTO_ICMP && len(b) >= icmpSize:
		switch b[0] {
		case icmp4EchoReply:
			return parseEchoReply(p)
		case icmp4Unreachable:
			return parseError(p)
		}
	case p.protocol == unix.IPPROTO_ICMPV6 && len(b) >= icmpSize:
		switch b[0] {
		case icmp6EchoReply:
			return parseEchoReply(p)
		case icmp6Unreachable, icmp6BadParameter:
			return parseError(p)
		case icmp6Advertisement:
			if len(b) >= icmpSize+16 {
				return answer{topic: topic{addr: netip.AddrFrom16([16]byte(b[icmpSize:])), mac: sender}, kind: claimed}, true
			}
		}
	}
	return answer{}, false
}

func parseEchoReply(p ipPacket) (answer, bool) {
	if len(p.payload) < icmpSize+4 {
		return answer{}, false
	}
	return answer{topic: topic{port: be.Uint16(p.payload[4:])}, kind: echoed, about: p.from, token: be.Uint32(p.payload[icmpSize:])}, true
}

func parseError(p ipPacket) (answer, bool) {
	quoted, ok := parseIP(p.payload[icmpSize:])
	if !ok || len(quoted.payload) < udpSize {
		return answer{}, false
	}
	switch quoted.protocol {
	case unix.IPPROTO_UDP:
		port := be.Uint16(quoted.payload)
		if be.Uint16(quoted.payload[4:]) == udpSize {
			return answer{topic: topic{port: port}, kind: udpRejected, about: quoted.to}, true
		}
		return answer{topic: topic{port: port}, kind: tunnelRejected, about: quoted.to}, quoted.to == p.from
	case unix.IPPROTO_IPIP, unix.IPPROTO_IPV6, unix.IPPROTO_GRE:
		return answer{topic: topic{addr: quoted.to}, kind: tunnelRejected, about: quoted.to}, quoted.to == p.from
	}
	return answer{}, false
}

type ipPacket struct {
	from, to netip.Addr
	protocol uint8
	payload  []byte
}

// parseIP skips no extension headers of IPv6, since answers have none.
func parseIP(b []byte) (ipPacket, bool) {
	switch {
	case len(b) >= ip6Size && b[0]>>4 == 6:
		return ipPacket{netip.AddrFrom16([16]byte(b[8:])), netip.AddrFrom16([16]byte(b[24:])), b[6], b[ip6Size:]}, true
	case len(b) >= ip4Size && b[0]>>4 == 4:
		const fragmentOffset = 0x1fff
		if size := int(b[0]&0x0f) * 4; size >= ip4Size && size <= len(b) && be.Uint16(b[6:])&fragmentOffset == 0 {
			return ipPacket{netip.AddrFrom4([4]byte(b[12:])), netip.AddrFrom4([4]byte(b[16:])), b[9], b[size:]}, true
		}
	}
	return ipPacket{}, false
}
