package underlay

import (
	"fmt"
	"net"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

// These are offsets in the Ethernet header, and in an ARP packet (RFC 826).
const (
	dstMACOffset, srcMACOffset            = 0, 6
	arpSenderMACOffset, arpSenderIPOffset = 8, 14
)

// describeBondIngress returns the table that drops the flooded frames of all ports but the active
// one. It also gives the bond's MAC to clients' frames for a port's MAC, which no filter knows.
func (c *Config) describeBondIngress(l layout) nftable.Content {
	var chains []nftable.Chain
	for _, b := range l.bonds {
		var rules []rule
		for _, mac := range c.FloodedMACs {
			rules = append(rules, slices.Concat(matchMAC(expr.PayloadBaseLLHeader, dstMACOffset, mac), verdict(expr.VerdictDrop)))
		}
		rules = append(rules, vipRules(nftable.MatchMeta(expr.MetaKeyPKTTYPE, unix.PACKET_HOST), setMAC(expr.PayloadBaseLLHeader, dstMACOffset, b.mac))...)
		// A switch that has forgotten a MAC floods the frames for it, too.
		rules = append(rules, vipRules(nftable.MatchMeta(expr.MetaKeyPKTTYPE, unix.PACKET_OTHERHOST), verdict(expr.VerdictDrop))...)
		for _, port := range b.otherPorts {
			chains = append(chains, deviceChain(port, nftables.ChainHookIngress, rules...))
		}
	}
	return withVIPSets(c.VIPs, chains...)
}

// describeBondEgress returns the table that hides the ports' MACs from the other directors. These
// would take an ARP answer with such a MAC for an address conflict, and would forward a forwarded
// frame again. It is a table of its own because the hook needs Linux 5.16.
func (c *Config) describeBondEgress(l layout) nftable.Content {
	const network = expr.PayloadBaseNetworkHeader
	var chains []nftable.Chain
	for _, b := range l.bonds {
		sendOnActivePort := rule{
			&expr.Immediate{Register: 1, Data: nativeUint32(b.activePortIndex)},
			&expr.Dup{RegDev: 1, IsRegDevSet: true},
			&expr.Verdict{Kind: expr.VerdictDrop},
		}
		var rules []rule
		for _, own := range l.interfaces {
			// A forwarded frame still has the packet type that the fence gave it.
			isForwarded := slices.Concat(nftable.MatchMeta(expr.MetaKeyPKTTYPE, unix.PACKET_OTHERHOST), matchMAC(expr.PayloadBaseLLHeader, srcMACOffset, own.mac))
			rules = append(rules, vipRules(isForwarded, sendOnActivePort)...)
		}
		chains = append(chains, deviceChain(b.device, nftables.ChainHookEgress, rules...))
		for _, port := range b.otherPorts {
			chains = append(chains, deviceChain(port, nftables.ChainHookEgress, slices.Concat(
				matchEtherType(unix.ETH_P_ARP), matchAddr(arpSenderIPOffset, net.IPv4len, ipv4SetName),
				matchMAC(network, arpSenderMACOffset, port.mac), setMAC(network, arpSenderMACOffset, b.mac))))
		}
	}
	return withVIPSets(c.VIPs, chains...)
}

func deviceChain(d device, hook *nftables.ChainHook, rules ...rule) nftable.Chain {
	chain := baseChain(fmt.Sprint("device_", d.index), hook, 0, rules...)
	chain.Device = d.name
	return chain
}

func matchMAC(base expr.PayloadBase, offset uint32, mac net.HardwareAddr) rule {
	return nftable.MatchBytes(base, offset, expr.CmpOpEq, mac...)
}

func setMAC(base expr.PayloadBase, offset uint32, mac net.HardwareAddr) rule {
	return rule{
		&expr.Immediate{Register: 1, Data: mac},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: base, Offset: offset, Len: uint32(len(mac))},
	}
}
