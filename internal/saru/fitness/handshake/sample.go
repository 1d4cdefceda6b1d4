package handshake

import (
	"encoding/binary"
	"net/netip"
)

// The kernel and the daemon share a table of slots, each for one handshake or open connection.
// The kernel fills a free slot, and the daemon frees it.
// That limits the rate of samples. Numbers are in host order.
const (
	slotPorts    = 0  // The source port is in the upper 16 bits. A free slot has 0.
	slotSequence = 4  // This is the SYN's sequence number, or what the open connection has acknowledged.
	slotShare    = 8  // This is the id of the share that has the destination.
	slotWasACKed = 12 // This byte and the next are 0 or 1.
	slotWasReset = 13
	slotIPHeader = 24

	slotSizeBits = 6
	slotSize     = 1 << slotSizeBits
	// Open connections have slots of their own after the handshakes', so that neither crowds the other out.
	handshakeSlotBits = 11
	handshakeSlots    = 1 << handshakeSlotBits
	openConnSlots     = 512
	slotCount         = handshakeSlots + openConnSlots
	// One service can use only so many slots, so that a busy one does not hide the others.
	slotsPerServiceBits = 7

	// A count of all packets follows the slots.
	packetCountOffset = slotCount * slotSize
	tableSize         = packetCountOffset + slotSize
)

// These are offsets in the headers of RFC 791, 8200 and 9293.
const (
	ipv4Fragment, ipv4Source, ipv4Destination   = 6, 12, 16
	ipv6NextHeader, ipv6Source, ipv6Destination = 6, 8, 24
	ipv6HeaderSize                              = 40
	tcpSequence, tcpAcknowledged, tcpFlags      = 4, 8, 13
)

// A State is how far a connection has come.
type State uint8

// The states.
const (
	Waiting   State = iota // The client has sent nothing but SYNs.
	Completed              // The client has acknowledged an answer.
	Aborted                // The client has sent a reset instead.
	Idle                   // The connection was open already, and its client has got nothing since.
	Advancing              // The client of an open connection has acknowledged new data.
)

// maxAge is the age at which a waiting handshake has failed. A slow client thus has two to three
// seconds, which covers one lost packet.
const maxAge = 2

// A Sample is one handshake or open connection. A waiting handshake is collected again in each round, up to maxAge.
type Sample struct {
	Client, Service netip.AddrPort
	State           State
	// Age counts the earlier rounds in which the handshake was collected.
	Age int
}

func (s *Sample) isServed() bool { return s.State == Completed || s.State == Advancing }

// parseSlot decodes a slot. ok is false if it has no IP header.
func parseSlot(slot *[slotSize]byte, isOpenConn bool) (s Sample, ok bool) {
	var client, service netip.Addr
	switch ip := slot[slotIPHeader:]; ip[0] >> 4 {
	case 4:
		client = netip.AddrFrom4([4]byte(ip[ipv4Source:]))
		service = netip.AddrFrom4([4]byte(ip[ipv4Destination:]))
	case 6:
		client = netip.AddrFrom16([16]byte(ip[ipv6Source:]))
		service = netip.AddrFrom16([16]byte(ip[ipv6Destination:]))
	default:
		return s, false
	}
	ports := binary.NativeEndian.Uint32(slot[slotPorts:])
	s.Client = netip.AddrPortFrom(client, uint16(ports>>16))
	s.Service = netip.AddrPortFrom(service, uint16(ports))
	switch {
	case isOpenConn && slot[slotWasACKed] != 0:
		s.State = Advancing
	case isOpenConn:
		s.State = Idle
	case slot[slotWasACKed] != 0:
		s.State = Completed
	case slot[slotWasReset] != 0:
		s.State = Aborted
	}
	return s, true
}
