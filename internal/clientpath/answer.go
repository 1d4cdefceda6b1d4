package clientpath

import (
	"net/netip"

	"golang.org/x/sys/unix"
)

// An answerKind is the meaning of a received packet.
type answerKind uint8

const (
	// kindSYNACK is a SYN-ACK.
	kindSYNACK answerKind = iota + 1
	// kindReset is a reset in answer to a SYN.
	kindReset
	// kindEchoReply is an ICMP echo reply.
	kindEchoReply
	// kindUDPError is an ICMP error about an empty datagram.
	kindUDPError
	// kindTunnelError is a server's ICMP error about a packet in a tunnel.
	kindTunnelError
	// kindNeighbourReply is an ARP reply or a neighbour advertisement.
	kindNeighbourReply
	// kindARPProbeReply is an ARP reply to a probe of RFC 5227.
	kindARPProbeReply
	// kindARPRequest is an ARP request.
	kindARPRequest
)

// An answerKey selects the answers that a subscriber gets. Unused fields are zero.
type answerKey struct {
	// port is the director's port, or the identifier of an echo request.
	port uint16
	// addr is the server that rejects a tunnel, or the address that the host with mac claims.
	addr netip.Addr
	mac  mac
}

// An answer is a received packet that may concern a running check.
type answer struct {
	answerKey
	kind answerKind
	// target is the address that the check's packet went to.
	target netip.Addr
	// echoedToken is the number that the answer repeats from the check's packet: the SYN's
	// sequence number, or the echo request's data.
	token uint32
}

// parseAnswer parses a packet from the MAC address sender. It returns false if the packet
// cannot be an answer to a check.
func parseAnswer(etherType uint16, sender mac, b []byte) (answer, bool) {
	if etherType == unix.ETH_P_ARP {
		if len(b) < arpSize || be.Uint16(b[2:]) != unix.ETH_P_IP || b[4] != 6 || b[5] != 4 {
			return answer{}, false
		}
		a := answer{answerKey: answerKey{addr: netip.AddrFrom4([4]byte(b[14:])), mac: sender}, kind: kindNeighbourReply}
		if be.Uint16(b[6:]) == arpRequest {
			a.kind = kindARPRequest
		} else if be.Uint32(b[24:]) == 0 {
			a.kind = kindARPProbeReply
		}
		return a, true
	}
	p, ok := parseIP(b)
	switch b = p.payload; {
	case !ok:
	case p.protocol == unix.IPPROTO_TCP && len(b) >= tcpSize:
		a := answer{answerKey: answerKey{port: be.Uint16(b[2:])}, kind: kindSYNACK, target: p.from, token: be.Uint32(b[8:]) - 1}
		if b[13]&flagRST != 0 {
			a.kind = kindReset
		}
		return a, b[13]&flagACK != 0 && b[13]&(flagSYN|flagRST) != 0
	case p.protocol == unix.IPPROTO_ICMP && len(b) >= icmpSize:
		switch b[0] {
		case icmp4EchoReply:
			return parseEchoReply(p)
		case icmp4Unreachable:
			return parseICMPError(p)
		}
	case p.protocol == unix.IPPROTO_ICMPV6 && len(b) >= icmpSize:
		switch b[0] {
		case icmp6EchoReply:
			return parseEchoReply(p)
		case icmp6Unreachable, icmp6BadParameter:
			return parseICMPError(p)
		case icmp6Advertisement:
			if len(b) >= icmpSize+16 {
				return answer{answerKey: answerKey{addr: netip.AddrFrom16([16]byte(b[icmpSize:])), mac: sender}, kind: kindNeighbourReply}, true
			}
		}
	}
	return answer{}, false
}

func parseEchoReply(p ipPacket) (answer, bool) {
	if len(p.payload) < icmpSize+4 {
		return answer{}, false
	}
	return answer{answerKey: answerKey{port: be.Uint16(p.payload[4:])}, kind: kindEchoReply, target: p.from, token: be.Uint32(p.payload[icmpSize:])}, true
}

func parseICMPError(p ipPacket) (answer, bool) {
	quoted, ok := parseIP(p.payload[icmpSize:])
	if !ok || len(quoted.payload) < udpSize {
		return answer{}, false
	}
	switch quoted.protocol {
	case unix.IPPROTO_UDP:
		port := be.Uint16(quoted.payload)
		if be.Uint16(quoted.payload[4:]) == udpSize {
			return answer{answerKey: answerKey{port: port}, kind: kindUDPError, target: quoted.to}, true
		}
		return answer{answerKey: answerKey{port: port}, kind: kindTunnelError, target: quoted.to}, quoted.to == p.from
	case unix.IPPROTO_IPIP, unix.IPPROTO_IPV6, unix.IPPROTO_GRE:
		return answer{answerKey: answerKey{addr: quoted.to}, kind: kindTunnelError, target: quoted.to}, quoted.to == p.from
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
