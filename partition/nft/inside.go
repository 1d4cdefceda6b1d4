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
// untranslated.go has the rules that come behind IPVS.

// An Inside is the real servers' side of a share under LVS-NAT. The real servers' networks are
// in the plan.
type Inside struct {
	// Interface is the interface on which the real servers' packets arrive.
	Interface string
	// MAC is the shared MAC to which the real servers send. It must differ from Config.MAC.
	MAC net.HardwareAddr
	// From is the virtual address to which the real servers' own flows are masqueraded.
	From netip.Addr
}

const forwardPriority = inputPriority

// reversed returns the layout with source and destination exchanged, for a packet that the
// service sends.
func (l headerLayout) reversed() headerLayout {
	l.clientAddrOffset, l.vipOffset = l.vipOffset, l.clientAddrOffset
	l.clientPortOffset, l.servicePortOffset = l.servicePortOffset, l.clientPortOffset
	return l
}

// addRealServerNetworkSet gives a family the set of the real servers' networks, if it has any.
func (t *table) addRealServerNetworkSet(f *vipFamily) {
	if t.divider.Inside == nil {
		return
	}
	var networks []netip.Prefix
	for _, n := range t.divider.Inside.Networks {
		if f.isFamilyOf(n.Addr()) {
			networks = append(networks, n)
		}
	}
	if len(networks) == 0 {
		return
	}
	f.realServerNetworks = t.addAddressSet("inside_"+f.name, f.ipFamily, networks, true)
}

// matchFromRealServer matches packets whose source is a real server.
func (v *vipFamily) matchFromRealServer() exprs {
	return rule(v.matchFamily(), exprs{loadPayload(networkHeader, keyReg, v.packetLayout.clientAddrOffset, v.packetLayout.addrLen), inSet(v.realServerNetworks, keyReg)})
}

// lvsNATChains returns the chains of LVS-NAT. base is the ingress chain of the LAN interface,
// which gets further rules if the real servers are on that interface, too.
func (t *table) lvsNATChains(cfg *Config, s filterSecrets, base *chain) []chain {
	hook := inetIngressHook
	ingress := chain{name: "ingress_inside", hook: &hook, priority: ingressPriority, device: cfg.Inside.Interface}
	sameInterface := cfg.Inside.Interface == cfg.Interface
	into := &ingress
	if sameInterface {
		into = base
	}
	forward := chain{name: "forward", hook: nftables.ChainHookForward, priority: forwardPriority, rules: []exprs{
		rule(matchMeta(expr.MetaKeyPRIORITY, s.acceptTag[:]...), replacePriority([4]byte{}), accept()),
	}}
	var chains []chain
	for i := range t.families {
		f := &t.families[i]
		if !sameInterface {
			into.rules = append(into.rules, f.vipRules(goTo("vip_"+f.name))...)
		}
		if f.realServerNetworks == nil {
			continue
		}
		into.rules = append(into.rules, rule(f.matchFromRealServer(), goTo("inside_"+f.name)))
		forward.rules = append(forward.rules,
			rule(f.matchFromRealServer(), matchDstMAC(cfg.Inside.MAC, expr.CmpOpEq), goTo("forward_"+f.name)),
			rule(f.matchFromRealServer(), matchMulticastMAC(), incrementCounter(counterBroadcast), drop()))
		chains = append(chains, t.realServerDecisionChains(f)...)
	}
	chains = append(append(chains, forward), t.untranslatedPacketChains(cfg)...)
	if !sameInterface {
		chains = append(chains, ingress)
	}
	return chains
}

func portKey(proto uint8, port uint16) []byte {
	return []byte{proto, 0, 0, 0, byte(port >> 8), byte(port), 0, 0}
}

var protoPortType = nftables.MustConcatSetType(nftables.TypeInetProto, nftables.TypeInetService)

// addReplyPortSet adds and returns the set of the ports from which real servers reply. It
// returns nil if there are none.
func (t *table) addReplyPortSet(f *vipFamily) *nftables.Set {
	var elements []nftables.SetElement
	for r := range t.change.Replies {
		elements = append(elements, nftables.SetElement{Key: portKey(r.Proto, r.Port)})
	}
	if len(elements) == 0 {
		return nil
	}
	s := t.newSet("reply_ports_"+f.name+"_"+t.nameSuffix(len(t.constantSets)), protoPortType)
	return t.addConstantSet(s, elements)
}

// replyDispatchRule returns a rule that sends a packet from a reply port to the chain for its
// protocol and division. It returns nil if there are no reply ports.
func (t *table) replyDispatchRule(name string, f *vipFamily, l *headerLayout, chainName func(proto uint8, division int) string) exprs {
	var elements []nftables.SetElement
	for r, k := range t.change.Replies {
		elements = append(elements, nftables.SetElement{
			Key: portKey(r.Proto, r.Port), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chainName(r.Proto, k)},
		})
	}
	if len(elements) == 0 {
		return nil
	}
	key := exprs{l.loadProto, loadPayload(transportHeader, protoReg+1, l.servicePortOffset, 2)}
	return t.addDispatchMap(name, f, protoPortType, key, elements)
}

// computeOutboundBucket returns expressions that compute into bucketReg the bucket of a flow
// that a real server opened. Only the remote address counts.
func (t *table) computeOutboundBucket(f *ipFamily) exprs {
	l := f.packetLayout.reversed()
	return t.computeAddrBucket(&l)
}

// realServerDecisionChains returns the chains that decide the real servers' packets of one
// family.
func (t *table) realServerDecisionChains(f *vipFamily) []chain {
	l := f.packetLayout.reversed()
	remote := bucketExprs{underOldPlan: t.computeOutboundBucket(f.ipFamily)}
	chains := t.flowChains(f, "in_out", remote, exprs{loadPayload(transportHeader, unix.NFT_REG_1, 0, 4)})
	for k, p := range t.change.Pairs {
		chains = append(chains, t.flowChains(f, "in_"+t.nameSuffix(k), t.computeBuckets(f.ipFamily, &l, p), matchBothPorts(p))...)
	}
	other := chain{name: "other_in_" + f.name, rules: append(t.verdictRules(kindDatagram, nil, remote), drop())}
	icmp := chain{name: "icmp_in_" + f.name}
	for i := range f.quoteLayouts {
		q := f.quoteLayouts[i].reversed()
		prefix := fmt.Sprintf("quote_in%d", i)
		to := t.replyDispatchRule("quoted", f, &q, func(_ uint8, k int) string { return t.flowChainName(prefix, k, f.ipFamily) })
		if to == nil {
			continue
		}
		for _, kind := range partition.ICMPErrors(f.is4) {
			icmp.rules = append(icmp.rules, rule(matchTransportBytes(0, kind), q.matchICMPQuote,
				// This load fails unless the quote has both ports.
				exprs{loadPayload(transportHeader, unix.NFT_REG_1, min(q.servicePortOffset, q.clientPortOffset), 4)},
				to))
		}
		for k, p := range t.change.Pairs {
			rules := append(t.verdictRules(kindDatagram, nil, t.computeBuckets(f.ipFamily, &q, p)), goTo(other.name))
			chains = append(chains, chain{name: t.flowChainName(prefix, k, f.ipFamily), rules: rules})
		}
	}
	icmp.rules = append(icmp.rules, goTo(other.name))
	dispatch := chain{name: "judge_inside_" + f.name}
	if to := t.replyDispatchRule("replies", f, &l, func(proto uint8, k int) string {
		return t.flowChainName(partition.ProtoName(proto)+"_in", k, f.ipFamily)
	}); to != nil {
		dispatch.rules = append(dispatch.rules, to)
	}
	for _, proto := range partition.ProtosWithPorts {
		dispatch.rules = append(dispatch.rules, rule(matchProto(&l, proto), goTo(fmt.Sprintf("%s_in_out_%s", partition.ProtoName(proto), f.name))))
	}
	dispatch.rules = append(dispatch.rules, rule(matchL4Proto(f.ipFamily.icmpProto), goTo(icmp.name)), goTo(other.name))
	return append(chains, other, icmp, dispatch,
		chain{name: "judged_inside_" + f.name, rules: []exprs{jump(dispatch.name), goTo(chainMovingBucket)}},
		chain{name: "inside_" + f.name, rules: []exprs{
			rule(matchNotOtherHost(), accept()),
			rule(f.matchFragment, goTo("fragment")),
			goTo("judged_inside_" + f.name),
		}},
		chain{name: "forward_" + f.name, rules: []exprs{
			rule(f.matchFragment, incrementCounter(counterUnreassembled), drop()),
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
		return fmt.Errorf("nft: inside: shared MAC %v is that of the virtual IPs: use another", in.MAC)
	case !d.IsVIP(in.From):
		return fmt.Errorf("nft: inside: %v is no virtual IP", in.From)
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
