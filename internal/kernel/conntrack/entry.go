// Package conntrack reads and writes entries of the kernel's connection tracking, by ctnetlink
// (net/netfilter/nf_conntrack_netlink.c). The Go libraries for that protocol cannot create an entry
// that translates addresses.
package conntrack

import (
	"encoding/binary"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// These are from linux/netfilter/nfnetlink_conntrack.h.
const (
	messageNew    = unix.NFNL_SUBSYS_CTNETLINK << 8
	messageDelete = unix.NFNL_SUBSYS_CTNETLINK<<8 | 2
	// MessageGet is the type of the request for one entry, or for a dump.
	MessageGet = unix.NFNL_SUBSYS_CTNETLINK<<8 | 1
	// headerSize is the size of struct nfgenmsg.
	headerSize = 4

	attrTupleOrig, attrTupleReply, attrStatus, attrProtoInfo = 1, 2, 3, 4
	attrSourceNAT, attrTimeout, attrStatusMask               = 6, 7, 26

	attrTupleIP, attrTupleProto                        = 1, 2
	attrIPv4Src, attrIPv4Dst, attrIPv6Src, attrIPv6Dst = 1, 2, 3, 4
	attrProtocol, attrSrcPort, attrDstPort             = 1, 2, 3
	attrProtoInfoTCP, attrTCPState, attrTCPFlagsOrig   = 1, 1, 4
	attrNATIPv4, attrNATPorts, attrNATIPv6             = 1, 3, 4
	attrNATMinPort                                     = 1
)

// These are bits of Entry.Status (linux/netfilter/nf_conntrack_common.h).
const (
	StatusSeenReply = 1 << 1
	StatusAssured   = 1 << 2
	statusConfirmed = 1 << 3
	StatusSourceNAT = 1 << 4
	StatusDestNAT   = 1 << 5
)

// These are values of Entry.TCPState (linux/netfilter/nf_conntrack_tcp.h).
const (
	TCPSynRecv     = 2
	TCPEstablished = 3
	TCPLastAck     = 6
	TCPTimeWait    = 7
)

// tcpFlagCloseInit is IP_CT_TCP_FLAG_CLOSE_INIT. Only with it does a SYN replace an entry in TIME_WAIT.
const tcpFlagCloseInit = 1 << 2

// A Tuple describes the packets of one direction, as they arrive at this machine.
type Tuple struct {
	Protocol uint8
	From, To netip.AddrPort
}

// An Entry is a tracked connection.
type Entry struct {
	Original, Reply Tuple
	// Of Status only StatusAssured is written to the kernel. A full table evicts no entry that has it,
	// and an update cannot take it away.
	Status uint32
	// TCPState is 0 for other protocols.
	TCPState uint8
	// Timeout is the time left, in whole seconds. Old kernels leave it out when they report a removal.
	Timeout time.Duration
}

// NewDumpRequest returns the body of a MessageGet for the entries with all these bits of Status.
// Kernels before 5.15 dump the other entries too.
func NewDumpRequest(status uint32) []byte {
	return nl.AppendBigEndian32(nl.AppendBigEndian32(make([]byte, headerSize), attrStatus, status), attrStatusMask, status)
}

// ParseEntry decodes the body of a message. Missing fields stay zero.
func ParseEntry(body []byte) Entry {
	var attrs [attrTimeout + 1]nl.AttrValue
	nl.IndexAttrs(body[min(len(body), headerSize):], attrs[:])
	e := Entry{Original: parseTuple(attrs[attrTupleOrig]), Reply: parseTuple(attrs[attrTupleReply])}
	if status := attrs[attrStatus]; len(status) == 4 {
		e.Status = binary.BigEndian.Uint32(status)
	}
	if timeout := attrs[attrTimeout]; len(timeout) == 4 {
		e.Timeout = time.Duration(binary.BigEndian.Uint32(timeout)) * time.Second
	}
	e.TCPState = nl.FindAttr(nl.FindAttr(attrs[attrProtoInfo], attrProtoInfoTCP), attrTCPState).Uint8()
	return e
}

func parseTuple(attrs []byte) Tuple {
	addrs, ports := nl.FindAttr(attrs, attrTupleIP), nl.FindAttr(attrs, attrTupleProto)
	parseEnd := func(attrIPv4, attrIPv6, attrPort uint16) netip.AddrPort {
		a, isIPv4 := netip.AddrFromSlice(nl.FindAttr(addrs, attrIPv4))
		if !isIPv4 {
			a, _ = netip.AddrFromSlice(nl.FindAttr(addrs, attrIPv6))
		}
		return netip.AddrPortFrom(a, nl.FindAttr(ports, attrPort).Port())
	}
	return Tuple{
		Protocol: nl.FindAttr(ports, attrProtocol).Uint8(),
		From:     parseEnd(attrIPv4Src, attrIPv6Src, attrSrcPort),
		To:       parseEnd(attrIPv4Dst, attrIPv6Dst, attrDstPort),
	}
}

func appendTuple(b []byte, attr uint16, t Tuple) []byte {
	b, tuple := nl.BeginNested(b, attr)
	b, addrs := nl.BeginNested(b, attrTupleIP)
	b = appendAddr(b, attrIPv4Src, attrIPv6Src, t.From.Addr())
	b = appendAddr(b, attrIPv4Dst, attrIPv6Dst, t.To.Addr())
	b = nl.EndAttr(b, addrs)
	b, ports := nl.BeginNested(b, attrTupleProto)
	b = nl.AppendAttr(b, attrProtocol, t.Protocol)
	b = nl.AppendPort(b, attrSrcPort, t.From.Port())
	b = nl.AppendPort(b, attrDstPort, t.To.Port())
	return nl.EndAttr(nl.EndAttr(b, ports), tuple)
}

func appendAddr(b []byte, attrIPv4, attrIPv6 uint16, a netip.Addr) []byte {
	bytes := a.As16()
	if a.Is4() {
		return nl.AppendAttr(b, attrIPv4, bytes[12:]...)
	}
	return nl.AppendAttr(b, attrIPv6, bytes[:]...)
}

// appendSourceNAT appends the reply's tuple. The kernel translates only what it has changed in that
// tuple itself. So it gets the tuple with the client's address, and the new source separately.
func appendSourceNAT(b []byte, e *Entry) []byte {
	b = appendTuple(b, attrTupleReply, Tuple{e.Reply.Protocol, e.Reply.From, e.Original.From})
	b, nat := nl.BeginNested(b, attrSourceNAT)
	b = appendAddr(b, attrNATIPv4, attrNATIPv6, e.Reply.To.Addr())
	b, ports := nl.BeginNested(b, attrNATPorts)
	b = nl.AppendPort(b, attrNATMinPort, e.Reply.To.Port())
	return nl.EndAttr(nl.EndAttr(b, ports), nat)
}

// appendState appends what can change in an entry.
func appendState(b []byte, e *Entry) []byte {
	b = nl.AppendBigEndian32(b, attrTimeout, uint32(e.Timeout/time.Second))
	b = nl.AppendBigEndian32(b, attrStatus, StatusSeenReply|statusConfirmed|e.Status&StatusAssured)
	if e.Original.Protocol != unix.IPPROTO_TCP {
		return b
	}
	b, info := nl.BeginNested(b, attrProtoInfo)
	b, tcp := nl.BeginNested(b, attrProtoInfoTCP)
	b = nl.AppendAttr(b, attrTCPState, e.TCPState)
	if e.TCPState == TCPTimeWait {
		b = nl.AppendAttr(b, attrTCPFlagsOrig, tcpFlagCloseInit, tcpFlagCloseInit)
	}
	return nl.EndAttr(nl.EndAttr(b, tcp), info)
}
