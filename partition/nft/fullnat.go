package nft

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/conntrack"
	"saru/partition"
)

// This file builds the chains of full NAT. They are in the filter's table because of 'nft flush
// ruleset': without them this host would reset the real servers' replies, so it must then admit none.

// A NATSource is the address that real servers see in place of their clients.
type NATSource struct {
	// Interface is the one by which the packets leave.
	Interface string
	Addr      netip.Addr
}

const (
	// fullNATPriority is ahead of an operator's masquerading, since only the first translation counts.
	fullNATPriority = beforeOperatorsNATPriority - 1
	// Without a range, all clients with a privileged port, as of NTP, would share a few hundred ports.
	firstNATPort, lastNATPort = 1024, 65535
)

// fullNATChains returns the chains that translate the source of the connections whose destination IPVS
// has translated. nftables has no match for IPVS. But only IPVS expects a reply from another address
// without marking the connection as translated (ip_vs_update_conntrack).
func (t *table) fullNATChains(sources []NATSource) []chain {
	isDestNAT := exprs{
		&expr.Ct{Register: unix.NFT_REG_1, Key: expr.CtKeySTATUS}, andMask(unix.NFT_REG_1, nativeUint32(conntrack.StatusDestNAT)),
		compare(expr.CmpOpNeq, 0, 0, 0, 0),
	}
	base := chain{
		name: "full_nat", chainType: nftables.ChainTypeNAT, hook: nftables.ChainHookPostrouting, priority: fullNATPriority,
		rules: []exprs{rule(isDestNAT, accept())},
	}
	var chains []chain
	for i := range t.families {
		f := &t.families[i]
		src, dst := expr.CtKeySRCIP6, expr.CtKeyDSTIP6
		if f.is4 {
			src, dst = expr.CtKeySRCIP, expr.CtKeyDSTIP
		}
		translate := chain{name: "full_nat_" + f.name, rules: f.sourceNATRules(sources)}
		base.rules = slices.Concat(base.rules,
			f.trackedVIPRules(src, expr.CtDirReply, accept()),
			f.trackedVIPRules(dst, expr.CtDirOriginal, goTo(translate.name)))
		chains = append(chains, translate)
	}
	return append(chains, base)
}

// trackedVIPRules is vipRules for an address of the packet's tracked connection.
func (v *vipFamily) trackedVIPRules(key expr.CtKey, direction uint32, action exprs) (rules []exprs) {
	load := &expr.Ct{Register: unix.NFT_REG_1, Key: key, Direction: direction}
	for _, a := range v.inlineVIPs {
		rules = append(rules, rule(exprs{load, compare(expr.CmpOpEq, a.AsSlice()...)}, action))
	}
	if v.vipSet != nil {
		rules = append(rules, rule(exprs{load, inSet(v.vipSet, unix.NFT_REG_1)}, action))
	}
	return rules
}

func (v *vipFamily) sourceNATRules(sources []NATSource) []exprs {
	// The reply to a standby's own call must not go to the owner.
	rules := []exprs{{
		&expr.Fib{Register: unix.NFT_REG_1, FlagSADDR: true, ResultADDRTYPE: true}, compare(expr.CmpOpEq, nativeUint32(unix.RTN_LOCAL)...),
		&expr.Masq{},
	}}
	sources = slices.DeleteFunc(slices.Clone(sources), func(s NATSource) bool { return !v.isFamilyOf(s.Addr) })
	for i, s := range slices.Backward(sources) {
		var matchInterface exprs
		if i > 0 {
			var name [unix.IFNAMSIZ]byte
			copy(name[:], s.Interface)
			matchInterface = matchMeta(expr.MetaKeyOIFNAME, name[:]...)
		}
		for _, proto := range partition.ProtosWithPorts {
			rules = append(rules, rule(matchInterface, matchL4Proto(proto), snatToRandomPort(s.Addr)))
		}
	}
	return rules
}

// snatToRandomPort does not keep the client's port. Otherwise, if a director failed before it had
// mirrored a connection, the next client with that port would get the connection's replies.
func snatToRandomPort(from netip.Addr) exprs {
	family := uint32(unix.NFPROTO_IPV6)
	if from.Is4() {
		family = unix.NFPROTO_IPV4
	}
	return exprs{
		immediate(unix.NFT_REG_1, from.AsSlice()...),
		immediate(unix.NFT_REG_2, binaryutil.BigEndian.PutUint16(firstNATPort)...),
		immediate(unix.NFT_REG_3, binaryutil.BigEndian.PutUint16(lastNATPort)...),
		&expr.NAT{
			Type: expr.NATTypeSourceNAT, Family: family, RegAddrMin: unix.NFT_REG_1,
			RegProtoMin: unix.NFT_REG_2, RegProtoMax: unix.NFT_REG_3, Specified: true, FullyRandom: true,
		},
	}
}
