package nftable

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// An IPVersion describes the header of IPv4 or IPv6, for the rules of a table of the family inet.
type IPVersion struct {
	// Name ends the names of the version's sets and chains.
	Name                 string
	AddrType             nftables.SetDatatype
	SrcOffset, DstOffset uint32
	NFProto, ICMP        byte
	// ICMPErrorTypes has the types of RFC 792 or RFC 4443 that quote a packet, except for redirects.
	ICMPErrorTypes []byte
}

// The versions of IP.
var (
	IPv4 = IPVersion{"ip", nftables.TypeIPAddr, 12, 16, unix.NFPROTO_IPV4, unix.IPPROTO_ICMP, []byte{3, 11, 12}}
	IPv6 = IPVersion{"ip6", nftables.TypeIP6Addr, 8, 24, unix.NFPROTO_IPV6, unix.IPPROTO_ICMPV6, []byte{1, 2, 3, 4}}
)

// Is4 reports whether v is IPv4.
func (v IPVersion) Is4() bool { return v.NFProto == unix.NFPROTO_IPV4 }

// Match matches the packets of this version.
func (v IPVersion) Match() Rule { return MatchMeta(expr.MetaKeyNFPROTO, v.NFProto) }

// MatchICMP matches one type of this version's ICMP.
func (v IPVersion) MatchICMP(icmpType byte) Rule {
	return slices.Concat(MatchMeta(expr.MetaKeyL4PROTO, v.ICMP), MatchBytes(expr.PayloadBaseTransportHeader, 0, expr.CmpOpEq, icmpType))
}

// LoadAddr loads the address at SrcOffset or DstOffset.
func (v IPVersion) LoadAddr(offset, register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: v.AddrType.Bytes}
}

// NewNetworkSet returns a set with those of the networks that have this version.
func (v IPVersion) NewNetworkSet(name string, networks []netip.Prefix) Set {
	return Set{Set: &nftables.Set{Name: name, KeyType: v.AddrType, Interval: true}, Elements: RangeElements(RangesOfFamily(networks, v.Is4()))}
}

// MatchAddrIn matches the packets whose address at SrcOffset or DstOffset is in a set of NewNetworkSet.
func (v IPVersion) MatchAddrIn(offset uint32, networks Set) Rule {
	return append(v.Match(), v.LoadAddr(offset, 1), &expr.Lookup{SourceRegister: 1, SetName: networks.Name})
}
