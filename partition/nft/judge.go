package nft

import (
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// This file expresses partition.Divider.Decide as rules.
//
// The maps open and rest hold a verdict for each bucket. A packet of an owned bucket
// continues to the chain ours. One of a foreign bucket is dropped. One of a bucket in
// motion returns to the chain judged, which sends it to the chain moving. A packet
// that matches no rule is dropped.

// judge returns the chains that judge the packets of a family.
func (t *table) judge(f *served) []chain {
	chains := []chain{
		{name: "other_" + f.name, rules: append(t.judgement(datagram, nil, buckets{from: t.addrBucketOf(&f.packet)}), drop())},
	}
	for k, p := range t.change.Pairs {
		chains = append(chains, t.flowChains(f, t.label(k), t.bucketsOf(f.family, &f.packet, p), bothPorts(p))...)
	}
	chains = append(chains, t.icmp(f, rule(count(cntNeighbour), accept()), func(b buckets) []phrase {
		return append(t.judgement(datagram, nil, b), goTo("other_"+f.name))
	})...)
	services := t.services(f, &f.packet, partition.ProtosWithPorts, func(proto uint8, k int) string {
		return t.flowChain(partition.ProtoName(proto), k, f.family)
	})
	return append(chains,
		chain{name: "judge_" + f.name, rules: append(services,
			rule(l4(f.family.icmp), goTo("icmp_"+f.name)),
			goTo("other_"+f.name),
		)},
		chain{name: "judged_" + f.name, rules: []phrase{jump("judge_" + f.name), goTo(moving)}},
	)
}

// flowChain names the chain for flows of the k-th pair of divisions.
func (t *table) flowChain(what string, k int, f *family) string {
	return what + "_" + t.label(k) + "_" + f.name
}

// flowChains returns a chain for each protocol with ports. whole matches packets that
// contain both ports; it is nil if b reads them anyway.
func (t *table) flowChains(f *served, which string, b buckets, whole phrase) []chain {
	malformed := []phrase{rule(count(cntMalformed), drop())}
	connections := func(opens func(bool) phrase) []phrase {
		return slices.Concat(t.judgement(established, opens(false), b), t.judgement(opening, opens(true), b), malformed)
	}
	return []chain{
		{name: fmt.Sprintf("tcp_%s_%s", which, f.name), rules: connections(tcpOpens)},
		{name: fmt.Sprintf("udp_%s_%s", which, f.name), rules: slices.Concat(t.judgement(datagram, whole, b), malformed)},
		{name: fmt.Sprintf("sctp_%s_%s", which, f.name), rules: connections(sctpOpens)},
	}
}

// bothPorts matches packets that contain both ports. It is nil if the divisions read
// the destination port anyway.
func bothPorts(p partition.Pair) phrase {
	if p.From.Sense&p.To.Sense&partition.DstPort != 0 {
		return nil
	}
	return phrase{load(transportHeader, unix.NFT_REG_1, 2, 2)}
}

// icmp returns the chains that judge ICMP. An error belongs to the flow that it
// quotes, or to the quoted client if there are no ports. Other messages are judged by
// their source. by returns the rules for a quoted bucket, and neighbour is the action
// for neighbour discovery.
func (t *table) icmp(f *served, neighbour phrase, by func(buckets) []phrase) []chain {
	byClient := chain{name: "quoted_" + f.name, rules: by(buckets{from: t.addrBucketOf(&f.quotes[0])})}
	chains := []chain{byClient}
	icmp := chain{name: "icmp_" + f.name}
	if !f.is4 {
		icmp.rules = append(icmp.rules, rule(neighbourDiscovery(), neighbour))
	}
	for i := range f.quotes {
		l := &f.quotes[i]
		what := fmt.Sprintf("quote%d", i)
		for _, kind := range partition.ICMPErrors(f.is4) {
			icmp.rules = append(icmp.rules, rule(
				transport(0, kind), l.readable,
				phrase{load(transportHeader, unix.NFT_REG_1, l.port, 4)}, // both ports are there
				goTo(what+"_"+f.name)))
		}
		for k, p := range t.change.Pairs {
			chains = append(chains, chain{name: t.flowChain(what, k, f.family), rules: by(t.bucketsOf(f.family, l, p))})
		}
		services := t.services(f, l, partition.ProtosWithPorts, func(_ uint8, k int) string { return t.flowChain(what, k, f.family) })
		chains = append(chains, chain{name: what + "_" + f.name, rules: append(services, goTo(byClient.name))})
	}
	for _, kind := range partition.ICMPErrors(f.is4) {
		icmp.rules = append(icmp.rules, rule(transport(0, kind), f.quotesAddresses(), goTo(byClient.name)))
	}
	icmp.rules = append(icmp.rules, goTo("other_"+f.name))
	return append(chains, icmp)
}

// neighbourDiscovery matches the messages of RFC 4861.
func neighbourDiscovery() phrase {
	return phrase{
		load(transportHeader, unix.NFT_REG_1, 0, 1),
		&expr.Range{
			Op: expr.CmpOpEq, Register: unix.NFT_REG_1,
			FromData: []byte{partition.NeighbourDiscoveryTypes[0]}, ToData: []byte{partition.NeighbourDiscoveryTypes[1]},
		},
	}
}

// services returns the rules that send a packet to the chain of its protocol
// and its service's division, in the order of partition.Divider. The packets
// of other protocols pass them.
func (t *table) services(f *served, l *layout, protos []uint8, chain func(proto uint8, division int) string) []phrase {
	var rules []phrase
	words := l.addrLen / 4
	for _, level := range []struct {
		what  string
		where map[partition.Endpoint]int
		key   phrase
		types []nftables.SetDatatype
	}{
		{
			"services", t.change.Exact,
			phrase{l.proto, load(l.addrs, protoReg+1, l.vip, l.addrLen), load(transportHeader, protoReg+1+words, l.port, 2)},
			[]nftables.SetDatatype{nftables.TypeInetProto, f.address, nftables.TypeInetService},
		},
		{
			"addresses", t.change.AnyPort,
			phrase{l.proto, load(l.addrs, protoReg+1, l.vip, l.addrLen)},
			[]nftables.SetDatatype{nftables.TypeInetProto, f.address},
		},
	} {
		var elements []nftables.SetElement
		for e, k := range level.where {
			if f.has(e.Addr) && slices.Contains(protos, e.Proto) {
				elements = append(elements, nftables.SetElement{
					Key:         endpointKey(e),
					VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain(e.Proto, k)},
				})
			}
		}
		if len(elements) == 0 {
			continue
		}
		m := t.set(fmt.Sprintf("%s_%s_%s", level.what, f.name, t.label(len(t.maps))), nftables.MustConcatSetType(level.types...))
		m.IsMap, m.DataType, m.Concatenation, m.Constant = true, nftables.TypeVerdict, true, true
		t.maps = append(t.maps, filled{m, elements})
		rules = append(rules, rule(level.key, phrase{fateIn(m, protoReg)}))
	}
	for _, n := range t.change.Networks {
		for _, proto := range protos {
			if f.has(n.VIP.Addr()) && (n.Proto == 0 || n.Proto == proto) {
				rules = append(rules, rule(isProto(l, proto), toNetwork(l, n.VIP.Bits(), n.VIP.Addr().AsSlice()),
					toPort(l, n.Port), goTo(chain(proto, n.Index))))
			}
		}
	}
	for _, proto := range protos {
		rules = append(rules, rule(isProto(l, proto), goTo(chain(proto, 0))))
	}
	return rules
}

// endpointKey is the key of a service: each field in words of its own.
func endpointKey(e partition.Endpoint) []byte {
	key := append([]byte{e.Proto, 0, 0, 0}, e.Addr.AsSlice()...)
	if e.Port != 0 {
		key = append(key, byte(e.Port>>8), byte(e.Port), 0, 0)
	}
	return key
}

func isProto(l *layout, proto uint8) phrase {
	return phrase{l.proto, &expr.Cmp{Op: expr.CmpOpEq, Register: protoReg, Data: []byte{proto}}}
}

func toNetwork(l *layout, bits int, network []byte) phrase {
	return phrase{
		load(l.addrs, unix.NFT_REG_1, l.vip, l.addrLen), and(unix.NFT_REG_1, mask(bits, int(l.addrLen))),
		compare(expr.CmpOpEq, network...),
	}
}

func toPort(l *layout, port uint16) phrase {
	if port == 0 {
		return nil
	}
	return matchBytes(transportHeader, l.port, expr.CmpOpEq, byte(port>>8), byte(port))
}

// Where packets go that the maps open and rest do not drop.
const (
	ours   = "ours"
	moving = "moving"
)

// moves returns the chains for buckets in motion. The other director accepts a packet
// that opens a flow, and then owns that flow. This holds even for a retransmitted SYN
// of one of our flows, since the other director has scheduled it again.
func (t *table) moves() []chain {
	note := chain{name: supersede}
	c := chain{name: moving}
	for _, f := range t.families {
		for _, p := range []struct {
			proto byte
			opens func(bool) phrase
		}{{unix.IPPROTO_TCP, tcpOpens}, {unix.IPPROTO_SCTP, sctpOpens}} {
			flow := rule(f.isPacket(), l4(p.proto), p.opens(true), f.flowKey())
			note.rules = append(note.rules, rule(flow, phrase{update(f.superseded, keyReg, supersededLife)}, count(cntSuperseding)))
			flow = rule(f.isPacket(), l4(p.proto), p.opens(false), f.flowKey())
			c.rules = append(c.rules,
				rule(flow, phrase{in(f.superseded, keyReg)}, count(cntSuperseded), drop()),
				rule(flow, goTo(ours)))
		}
	}
	c.rules = append(c.rules, jump(supersede), drop())
	return []chain{c, note}
}
