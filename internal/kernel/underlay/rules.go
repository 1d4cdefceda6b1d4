package underlay

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

type rule = nftable.Rule

const ipv4SetName, ipv6SetName = "vips_ip", "vips_ip6"

// These are offsets in the IP headers.
const ipv4DstOffset, ipv6DstOffset = 16, 24

// withVIPSets returns a table with these chains and the sets of the virtual addresses.
func withVIPSets(vips []netip.Prefix, chains ...nftable.Chain) nftable.Content {
	newSet := func(name string, key nftables.SetDatatype) nftable.Set {
		ranges := nftable.RangesOfFamily(vips, name == ipv4SetName)
		return nftable.Set{Set: &nftables.Set{Name: name, KeyType: key, Interval: true}, Elements: nftable.RangeElements(ranges)}
	}
	return nftable.Content{Sets: []nftable.Set{newSet(ipv4SetName, nftables.TypeIPAddr), newSet(ipv6SetName, nftables.TypeIP6Addr)}, Chains: chains}
}

func preroutingChain(name string, priority nftables.ChainPriority, rules ...rule) nftable.Chain {
	return nftable.Chain{Chain: &nftables.Chain{Name: name, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPrerouting, Priority: &priority}, Rules: rules}
}

// vipRules returns the rules that apply action to the packets for a virtual address.
func vipRules(action rule) []rule {
	return vipRulesAfter(matchEtherType(unix.ETH_P_IP), matchEtherType(unix.ETH_P_IPV6), action)
}

// inetVIPRules is vipRules for the family inet, where nft(8) cannot load its own listing of those.
func inetVIPRules(action rule) []rule {
	return vipRulesAfter(nftable.MatchMeta(expr.MetaKeyNFPROTO, unix.NFPROTO_IPV4), nftable.MatchMeta(expr.MetaKeyNFPROTO, unix.NFPROTO_IPV6), action)
}

func vipRulesAfter(isIPv4, isIPv6, action rule) []rule {
	return []rule{
		slices.Concat(isIPv4, matchAddr(ipv4DstOffset, net.IPv4len, ipv4SetName), action),
		slices.Concat(isIPv6, matchAddr(ipv6DstOffset, net.IPv6len, ipv6SetName), action),
	}
}

func matchEtherType(etherType uint16) rule {
	return nftable.MatchMeta(expr.MetaKeyPROTOCOL, binary.BigEndian.AppendUint16(nil, etherType)...)
}

func matchAddr(offset, length uint32, set string) rule {
	return rule{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: length},
		&expr.Lookup{SourceRegister: 1, SetName: set},
	}
}

func matchDstMAC(mac net.HardwareAddr) rule {
	return nftable.MatchBytes(expr.PayloadBaseLLHeader, dstMACOffset, expr.CmpOpEq, mac...)
}

// matchFragments returns a condition for each address family.
func matchFragments() []rule {
	return []rule{
		append(nftable.MatchMeta(expr.MetaKeyNFPROTO, unix.NFPROTO_IPV4),
			// A fragment has the flag "more fragments" or an offset (RFC 791 section 3.1).
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: 6, Len: 2},
			&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 2, Mask: []byte{0x3f, 0xff}, Xor: []byte{0, 0}},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{0, 0}}),
		append(nftable.MatchMeta(expr.MetaKeyNFPROTO, unix.NFPROTO_IPV6),
			&expr.Exthdr{DestRegister: 1, Type: unix.IPPROTO_FRAGMENT, Len: 1, Flags: unix.NFT_EXTHDR_F_PRESENT},
			&expr.Cmp{Register: 1, Data: []byte{1}}),
	}
}

func verdict(kind expr.VerdictKind) rule { return rule{&expr.Verdict{Kind: kind}} }

func nativeUint32(v int) []byte { return binary.NativeEndian.AppendUint32(nil, uint32(v)) }
