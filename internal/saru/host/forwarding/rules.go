package forwarding

import (
	"encoding/binary"
	"fmt"
	"path"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/conntrack"
	"saru/internal/kernel/nftable"
)

const tableName = "saru_routing"

// metaKeyIIFKind is NFT_META_IIFKIND, which package expr lacks.
const metaKeyIIFKind expr.MetaKey = 26

// A guard has all that the table depends on.
type guard struct {
	// Keys are the sysctls that are on because of saru.
	Keys  []string
	Needs []Need
}

// describeTable returns the table. IPVS sends the clients' packets through the output hook, so of its
// connections only the replies are forwarded.
func (g guard) describeTable() (content nftable.Content) {
	// The chain comes before IPVS, which replaces the real servers' addresses.
	forward := nftable.NewFilterChain("forward", nftables.ChainHookForward, *nftables.ChainPriorityFilter)
	// These are the replies under full NAT, and those to whatever else may pass. Connection tracking
	// forgets a packet that is dropped, so no later packet counts as its reply.
	forward.Rules = append(forward.Rules, slices.Concat(matchReply(), nftable.Accept()))
	for i, n := range g.Needs {
		if len(n.ServerNetworks) == 0 {
			continue
		}
		v := nftable.IPv6
		if n.ServerNetworks[0].Addr().Is4() {
			v = nftable.IPv4
		}
		servers := v.NewNetworkSet(fmt.Sprint("servers_", i), n.ServerNetworks)
		content.Sets = append(content.Sets, servers)
		arrives := matchArrival(n.ServerInterface)
		forward.Rules = append(forward.Rules, slices.Concat(arrives, v.MatchAddrIn(v.SrcOffset, servers), nftable.Accept()))
		// checkd can have servers that ServerNetworks lacks.
		isToOthers := slices.Concat(v.Match(), nftable.Rule{v.LoadAddr(v.DstOffset, 1), &expr.Lookup{SourceRegister: 1, SetName: servers.Name, Invert: true}})
		for _, device := range g.listReplyInterfaces(n) {
			forward.Rules = append(forward.Rules, slices.Concat(arrives, matchDeparture(device), isToOthers, nftable.Accept()))
		}
		// A director that takes over has not seen the servers' own connections begin. No such packet opens one.
		forward.Rules = append(forward.Rules, slices.Concat(v.MatchAddrIn(v.DstOffset, servers), matchTCPAnswer(), nftable.Accept()))
		// A router on the way to the real servers reports packets that are too large.
		for _, icmpType := range v.ICMPErrorTypes {
			forward.Rules = append(forward.Rules, slices.Concat(arrives, v.MatchICMP(icmpType), nftable.Accept()))
		}
	}
	others := nftable.NewRegularChain("others", g.listRulesForOthers()...)
	for _, key := range g.Keys {
		isRelaxed := nftable.IPv6.Match()
		if key != keyIPv6 {
			isRelaxed = slices.Concat(nftable.IPv4.Match(), matchArrival(deviceOf(key)))
		}
		forward.Rules = append(forward.Rules, slices.Concat(isRelaxed, nftable.GoTo(others.Name)))
	}
	content.Chains = []nftable.Chain{others, forward}
	return content
}

// listReplyInterfaces returns the interfaces to which any host on the servers' interface may send. If
// some share has clients there too, those must not get into another LAN.
func (g guard) listReplyInterfaces(n Need) []string {
	hasClientsThere := func(other Need) bool { return slices.Contains(other.ClientInterfaces, n.ServerInterface) }
	if slices.ContainsFunc(g.Needs, hasClientsThere) {
		return []string{n.ServerInterface}
	}
	return n.ClientInterfaces
}

// listRulesForOthers drops the packets that no share needs, except for those of containers and guests.
// Their programs may start after saru, find IPv6 forwarding on, and leave no sign that they need it.
func (g guard) listRulesForOthers() []nftable.Rule {
	// A rule of this host forwards the port, as for a container.
	rules := []nftable.Rule{slices.Concat(matchPortForward(), nftable.Accept())}
	var devices []string
	for _, n := range g.Needs {
		devices = append(devices, n.Interfaces...)
	}
	for _, key := range g.Keys {
		if key != keyIPv6 {
			rules = append(rules, slices.Concat(matchBridged(deviceOf(key)), nftable.Accept()))
		}
	}
	slices.Sort(devices)
	for _, device := range slices.Compact(devices) {
		rules = append(rules, slices.Concat(matchBridged(device), nftable.Accept()), slices.Concat(matchArrival(device), nftable.Drop()))
	}
	return append(rules, slices.Concat(nftable.IPv6.Match(), matchFromBridge(), nftable.Accept()), nftable.Drop())
}

func matchArrival(device string) nftable.Rule {
	return nftable.MatchMeta(expr.MetaKeyIIFNAME, nftable.PadName(device)...)
}

func matchDeparture(device string) nftable.Rule {
	return nftable.MatchMeta(expr.MetaKeyOIFNAME, nftable.PadName(device)...)
}

func matchFromBridge() nftable.Rule {
	return nftable.MatchMeta(metaKeyIIFKind, nftable.PadName("bridge")...)
}

// matchBridged matches the frames that stay in a bridge, which the hook sees with br_netfilter.
func matchBridged(device string) nftable.Rule {
	return slices.Concat(matchArrival(device), matchDeparture(device), matchFromBridge())
}

// deviceOf is the inverse of keyIPv4.
func deviceOf(key string) string { return path.Base(path.Dir(key)) }

func matchReply() nftable.Rule {
	const reply = 1
	return nftable.Rule{&expr.Ct{Register: 1, Key: expr.CtKeyDIRECTION}, &expr.Cmp{Register: 1, Data: []byte{reply}}}
}

// matchTCPAnswer matches an ACK to one of the ports from which Linux connects by default.
func matchTCPAnswer() nftable.Rule {
	const portOffset, flagsOffset, highPorts, ack = 2, 13, 0x80, 0x10
	return slices.Concat(nftable.MatchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_TCP),
		nftable.MatchBytes(expr.PayloadBaseTransportHeader, portOffset, expr.CmpOpGte, highPorts, 0), nftable.MatchBits(flagsOffset, ack, ack))
}

func matchPortForward() nftable.Rule {
	return nftable.Rule{
		&expr.Ct{Register: 1, Key: expr.CtKeySTATUS},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: binary.NativeEndian.AppendUint32(nil, conntrack.StatusDestNAT), Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: make([]byte, 4)},
	}
}
