package nft

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// This file builds the rules for LVS-NAT, which take real servers' packets from the inside
// interface to the forward hook. The same maps admit them as the clients' packets, and
// partition.Divider.Decide specifies their buckets.
//
//	ingress_inside, on the inside interface       forward, priority -10
//	  to a VIP? ─► vip, as from outside             accept tag? clear it, accept
//	  from a real server? ─► inside                 from a real server, to the shared MAC?
//	                │                                 │ still a fragment: drop
//	    fragment ───┼─► fragment                      │
//	                ▼                                 │
//	      judged_inside: judge_inside ◄───────────────┘
//	                │ source port a service's? ─► tcp_in_0, udp_in_0, … mirrored
//	                │ an error about such ──────► quote_in0_0, …
//	                │ else ─────────────────────► by the remote address
//
// IPVS runs in the forward hook at the priorities 99 and 100. A packet that still has a real
// server's source address after that belongs to no connection that IPVS knows. If it is a
// reply, the chain leaks drops it, since the client would answer it with a reset of the real
// server's socket. The flows that real servers open are masqueraded to the first virtual
// address, and keep their port if it is free.

// An Inside is the real servers' side of a share under LVS-NAT. The real servers' networks are
// in the plan.
type Inside struct {
	Interface string
	// MAC is the shared MAC to which the real servers send. It must differ from Config.MAC.
	MAC net.HardwareAddr
	// From is the virtual address to which the real servers' own flows are masqueraded.
	From netip.Addr
}

const (
	forwardPriority = inputPriority
	leaksPriority   = backstopPriority
	natPriority     = 100 // srcnat
)

// The states of connection tracking (enum ip_conntrack_info in
// linux/netfilter/nf_conntrack_common.h; NF_CT_STATE_BIT).
const ctInvalid, ctUntracked = 1, 1 << 6

// mirror returns the layout with source and destination exchanged, for a packet that the
// service sends.
func (l layout) mirror() layout {
	l.clientAddr, l.vipAddr = l.vipAddr, l.clientAddr
	l.clientPort, l.servicePort = l.servicePort, l.clientPort
	return l
}

// addInsideSet gives a family the set of the real servers' networks, if it has any.
func (t *table) addInsideSet(f *servedFamily) {
	if t.divider.Inside == nil {
		return
	}
	var networks []netip.Prefix
	for _, n := range t.divider.Inside.Networks {
		if f.hasAddr(n.Addr()) {
			networks = append(networks, n)
		}
	}
	if len(networks) == 0 {
		return
	}
	f.inside = t.addAddressSet("inside_"+f.name, f.family, networks, true)
}

// matchFromRealServer matches packets whose source is a real server.
func (f *servedFamily) matchFromRealServer() exprs {
	return rule(f.matchFamily(), exprs{loadPayload(networkHeader, keyReg, f.packet.clientAddr, f.packet.addrLen), inSet(f.inside, keyReg)})
}

// matchToRealServer matches packets whose destination is a real server.
func (f *servedFamily) matchToRealServer() exprs {
	return exprs{loadPayload(networkHeader, keyReg, f.packet.vipAddr, f.packet.addrLen), inSet(f.inside, keyReg)}
}

// insideChains returns the chains of LVS-NAT. base is the ingress chain of the LAN interface,
// which gets further rules if the real servers are on that interface, too.
func (t *table) insideChains(cfg *Config, s secrets, base *chain) []chain {
	hook := inetIngress
	ingress := chain{name: "ingress_inside", hook: &hook, priority: ingressPriority, device: cfg.Inside.Interface}
	sameInterface := cfg.Inside.Interface == cfg.Interface
	into := &ingress
	if sameInterface {
		into = base
	}
	forward := chain{name: "forward", hook: nftables.ChainHookForward, priority: forwardPriority, rules: []exprs{
		rule(matchMeta(expr.MetaKeyPRIORITY, s.acceptTag[:]...), setPriorityVia(unix.NFT_REG_1, [4]byte{}), accept()),
	}}
	var chains []chain
	for i := range t.families {
		f := &t.families[i]
		if !sameInterface {
			into.rules = append(into.rules, f.vipRules(goTo("vip_"+f.name))...)
		}
		if f.inside == nil {
			continue
		}
		into.rules = append(into.rules, rule(f.matchFromRealServer(), goTo("inside_"+f.name)))
		forward.rules = append(forward.rules,
			rule(f.matchFromRealServer(), matchDstMAC(cfg.Inside.MAC, expr.CmpOpEq), goTo("forward_"+f.name)),
			rule(f.matchFromRealServer(), matchMulticastMAC(), count(counterBroadcast), drop()))
		chains = append(chains, t.insideDecisionChains(f)...)
	}
	chains = append(append(chains, forward), t.untranslatedChains(cfg)...)
	if !sameInterface {
		chains = append(chains, ingress)
	}
	return chains
}

// untranslatedChains returns the chains for real servers' packets that IPVS did not translate.
func (t *table) untranslatedChains(cfg *Config) []chain {
	leaks := chain{name: "leaks", hook: nftables.ChainHookForward, priority: leaksPriority}
	nat := chain{name: "masquerade", chainType: nftables.ChainTypeNAT, hook: nftables.ChainHookPostrouting, priority: natPriority}
	for i := range t.families {
		f := &t.families[i]
		if f.inside == nil {
			continue
		}
		leaks.rules = append(leaks.rules, t.leakRules(f)...)
		if f.hasAddr(cfg.Inside.From) {
			nat.rules = append(nat.rules, rule(f.matchFromRealServer(), t.matchNotToRealServer(f), snat(f, cfg.Inside.From)))
		}
	}
	return []chain{leaks, nat}
}

// matchNotToRealServer matches packets whose destination is not a real server.
func (t *table) matchNotToRealServer(f *servedFamily) exprs {
	return exprs{loadPayload(networkHeader, keyReg, f.packet.vipAddr, f.packet.addrLen), notInSet(f.inside, keyReg)}
}

// snat translates a packet's source address to from. The packet keeps its port if that is
// free.
func snat(f *servedFamily, from netip.Addr) exprs {
	proto := uint32(unix.NFPROTO_IPV6)
	if f.is4 {
		proto = unix.NFPROTO_IPV4
	}
	return exprs{
		immediate(unix.NFT_REG_1, from.AsSlice()...),
		&expr.NAT{Type: expr.NATTypeSourceNAT, Family: proto, RegAddrMin: unix.NFT_REG_1},
	}
}

// leakRules returns the rules that keep packets from leaving with a real server's address.
// They drop replies that IPVS did not know, and packets that connection tracking cannot
// translate.
func (t *table) leakRules(f *servedFamily) []exprs {
	l := f.packet.mirror()
	rules := []exprs{rule(f.matchFromRealServer(), f.matchToRealServer(), accept())}
	if ports := t.addReplyPortSet(f); ports != nil {
		rules = append(rules, rule(f.matchFromRealServer(),
			exprs{l.loadProto, loadPayload(transportHeader, protoReg+1, l.servicePort, 2), inSet(ports, protoReg)}, count(counterLeaks), drop()))
	}
	untranslatable := exprs{
		&expr.Ct{Register: unix.NFT_REG_1, Key: expr.CtKeySTATE}, andMask(unix.NFT_REG_1, nativeUint32(ctInvalid|ctUntracked)),
		compare(expr.CmpOpNeq, 0, 0, 0, 0),
	}
	return append(rules, rule(f.matchFromRealServer(), untranslatable, count(counterLeaks), drop()))
}

func portKey(proto uint8, port uint16) []byte {
	return []byte{proto, 0, 0, 0, byte(port >> 8), byte(port), 0, 0}
}

var protoPortType = nftables.MustConcatSetType(nftables.TypeInetProto, nftables.TypeInetService)

// addReplyPortSet adds and returns the set of the ports from which real servers reply. It
// returns nil if there are none.
func (t *table) addReplyPortSet(f *servedFamily) *nftables.Set {
	var elements []nftables.SetElement
	for r := range t.change.Replies {
		elements = append(elements, nftables.SetElement{Key: portKey(r.Proto, r.Port)})
	}
	if len(elements) == 0 {
		return nil
	}
	s := t.newSet("reply_ports_"+f.name+"_"+t.nameSuffix(len(t.constantSets)), protoPortType)
	s.Concatenation, s.Constant = true, true
	t.constantSets = append(t.constantSets, filledSet{s, elements})
	return s
}

// replyDispatchRule returns a rule that sends a packet from a reply port to the chain for its
// protocol and division. It returns nil if there are no reply ports.
func (t *table) replyDispatchRule(name string, l *layout, chainName func(proto uint8, division int) string) exprs {
	var elements []nftables.SetElement
	for r, k := range t.change.Replies {
		elements = append(elements, nftables.SetElement{
			Key: portKey(r.Proto, r.Port), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chainName(r.Proto, k)},
		})
	}
	if len(elements) == 0 {
		return nil
	}
	m := t.newSet(name+"_"+t.nameSuffix(len(t.constantSets)), protoPortType)
	m.IsMap, m.DataType, m.Concatenation, m.Constant = true, nftables.TypeVerdict, true, true
	t.constantSets = append(t.constantSets, filledSet{m, elements})
	return exprs{l.loadProto, loadPayload(transportHeader, protoReg+1, l.servicePort, 2), verdictMap(m, protoReg)}
}

// computeOutboundBucket leaves the bucket of a flow that a real server opened in bucketReg.
func (t *table) computeOutboundBucket(f *family) exprs {
	l := f.packet.mirror()
	return t.computeAddrBucket(&l)
}

// insideDecisionChains returns the chains that decide the real servers' packets of one family.
func (t *table) insideDecisionChains(f *servedFamily) []chain {
	l := f.packet.mirror()
	remote := bucketExprs{from: t.computeOutboundBucket(f.family)}
	chains := t.flowChains(f, "in_out", remote, exprs{loadPayload(transportHeader, unix.NFT_REG_1, 0, 4)})
	for k, p := range t.change.Pairs {
		chains = append(chains, t.flowChains(f, "in_"+t.nameSuffix(k), t.computeBuckets(f.family, &l, p), matchBothPorts(p))...)
	}
	other := chain{name: "other_in_" + f.name, rules: append(t.verdictRules(kindDatagram, nil, remote), drop())}
	icmp := chain{name: "icmp_in_" + f.name}
	for i := range f.quotes {
		q := f.quotes[i].mirror()
		prefix := fmt.Sprintf("quote_in%d", i)
		to := t.replyDispatchRule("quoted_"+f.name, &q, func(_ uint8, k int) string { return t.flowChainName(prefix, k, f.family) })
		if to == nil {
			continue
		}
		for _, kind := range partition.ICMPErrors(f.is4) {
			icmp.rules = append(icmp.rules, rule(matchTransport(0, kind), q.matchQuote,
				// This load fails unless the quote has both ports.
				exprs{loadPayload(transportHeader, unix.NFT_REG_1, min(q.servicePort, q.clientPort), 4)},
				to))
		}
		for k, p := range t.change.Pairs {
			rules := append(t.verdictRules(kindDatagram, nil, t.computeBuckets(f.family, &q, p)), goTo(other.name))
			chains = append(chains, chain{name: t.flowChainName(prefix, k, f.family), rules: rules})
		}
	}
	icmp.rules = append(icmp.rules, goTo(other.name))
	dispatch := chain{name: "judge_inside_" + f.name}
	if to := t.replyDispatchRule("replies_"+f.name, &l, func(proto uint8, k int) string {
		return t.flowChainName(partition.ProtoName(proto)+"_in", k, f.family)
	}); to != nil {
		dispatch.rules = append(dispatch.rules, to)
	}
	for _, proto := range partition.ProtosWithPorts {
		dispatch.rules = append(dispatch.rules, rule(matchProto(&l, proto), goTo(fmt.Sprintf("%s_in_out_%s", partition.ProtoName(proto), f.name))))
	}
	dispatch.rules = append(dispatch.rules, rule(matchL4Proto(f.family.icmpProto), goTo(icmp.name)), goTo(other.name))
	return append(chains, other, icmp, dispatch,
		chain{name: "judged_inside_" + f.name, rules: []exprs{jump(dispatch.name), goTo(chainMoving)}},
		chain{name: "inside_" + f.name, rules: []exprs{
			rule(matchNotOtherHost(), accept()),
			rule(f.matchFragment, goTo("fragment")),
			goTo("judged_inside_" + f.name),
		}},
		chain{name: "forward_" + f.name, rules: []exprs{
			rule(f.matchFragment, count(counterUnreassembled), drop()),
			goTo("judged_inside_" + f.name),
		}})
}

// check validates c.Inside, which may be nil.
func (in *Inside) check(c *Config, d *partition.Divider) error {
	switch {
	case in == nil && c.Plan.Inside == nil:
		return nil
	case in == nil || c.Plan.Inside == nil:
		return errors.New("nft: inside: both the interface and the plan must have it")
	case c.Queues != nil:
		return errors.New("nft: inside: LVS-NAT is judged by rules, not by queues")
	case len(in.MAC) != 6 || in.MAC[0]&1 != 0 || bytes.Equal(in.MAC, make([]byte, 6)):
		return fmt.Errorf("nft: inside: shared MAC %q: use a unicast Ethernet address such as 02:00:5e:00:01:ca", in.MAC)
	case bytes.Equal(in.MAC, c.MAC):
		return fmt.Errorf("nft: inside: shared MAC %v is that of the virtual addresses: use another", in.MAC)
	case !d.IsVIP(in.From):
		return fmt.Errorf("nft: inside: %v is no virtual address", in.From)
	}
	ifi, err := net.InterfaceByName(in.Interface)
	if err != nil {
		return fmt.Errorf("nft: inside: interface %q: %w", in.Interface, err)
	}
	if bytes.Equal(ifi.HardwareAddr, in.MAC) {
		return fmt.Errorf("nft: inside: shared MAC %v is the own one of %s: it must belong to no interface", in.MAC, in.Interface)
	}
	return nil
}
