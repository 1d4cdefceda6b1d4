package nft

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
	"saru/partition"
)

// A forwarderTable describes a Forwarder's table.
type forwarderTable struct {
	cfg   Config
	table *table

	// These are the table's sets. openRoutes and restRoutes map a bucket to the MAC of the
	// director that gets its new flows and its established flows. foreignBuckets lists the
	// buckets that this director's Filter does not need. peerMACByIndex maps an index to a
	// peer's MAC, and peerMACs lists those MACs. liveness has one element, which expires after
	// RoutesTTL. fallbackMACByHash, named "heirs" in the kernel, then picks a peer by a hash.
	openRoutes, restRoutes, foreignBuckets, peerMACByIndex, peerMACs, liveness, fallbackMACByHash *nftables.Set

	// alsoRestRoutes[i] maps a bucket to its MAC number i in Routes.AlsoRest. It is nil without
	// Config.Local.
	alsoRestRoutes []*nftables.Set

	// routeKeySets is nil except during a change of the plan. It maps openRoutes and
	// restRoutes each to a set that has their entries as keys of bucket and MAC. With that set
	// a rule can test whether a frame's first copy already went to a bucket's director.
	routeKeySets map[*nftables.Set]*nftables.Set
}

const (
	// A MAC takes this register and the next.
	macReg = unix.NFT_REG32_14

	// maxAlsoRestRoutes limits the copies for Routes.AlsoRest. It is enough for sixteen directors.
	maxAlsoRestRoutes = 15

	// forwarderPriority makes the Forwarder run before the Filter.
	forwarderPriority = ingressPriority - 1

	// forwarderBaseChain is the chain at the ingress hook.
	forwarderBaseChain = "ingress"

	counterForwarded = "forwarded"
	// counterFragmentCopies counts the copies of fragments.
	counterFragmentCopies = "copied"
)

var forwarderCounters = [...]string{counterForwarded, counterFragmentCopies}

// build computes the table's sets and chains for the plans of c, and replaces the previous
// ones in f. It writes nothing to the kernel.
func (f *forwarderTable) build(c *partition.Change, edition uint32) {
	t := &table{
		Table:  &nftables.Table{Name: f.cfg.Name + forwarderTableSuffix, Family: nftables.TableFamilyNetdev},
		change: c, divider: c.From, editCount: edition,
	}
	f.table, f.routeKeySets = t, nil
	t.bucketByPortRange = t.addRangeToBucketMap("blocks_port", nftables.TypeInetService)
	t.bucketByAddrRange = t.addRangeToBucketMap("blocks_address", nftables.TypeIPAddr)
	for i := range ipFamilies {
		t.addFamily(&ipFamilies[i])
	}
	f.addRouteSets()
	f.addChains()
	t.pruneUnusedChains()
}

func (f *forwarderTable) addRouteSets() {
	t := f.table
	mac := nftables.TypeEtherAddr
	f.openRoutes = t.newMap("open", nftables.TypeMark, mac)
	f.restRoutes = t.newMap("rest", nftables.TypeMark, mac)
	f.fallbackMACByHash = t.newMap("heirs", nftables.TypeMark, mac)
	f.peerMACByIndex = t.newMap("peers", nftables.TypeMark, mac)
	f.peerMACs = t.newSet("directors", mac)
	f.foreignBuckets = t.newNumberSet("foreign")
	f.liveness = nftable.MakeDynamic(t.newNumberSet("live"), maxLeaseElements)
	if f.cfg.Local {
		f.alsoRestRoutes = make([]*nftables.Set, maxAlsoRestRoutes)
		for i := range f.alsoRestRoutes {
			f.alsoRestRoutes[i] = t.newMap(fmt.Sprint("also_rest_", i), nftables.TypeMark, mac)
		}
	}
	if t.change.Differs() {
		f.routeKeySets = map[*nftables.Set]*nftables.Set{}
		for _, m := range []*nftables.Set{f.openRoutes, f.restRoutes} {
			f.routeKeySets[m] = t.newSet(m.Name+"_listed", nftables.MustConcatSetType(nftables.TypeMark, mac))
		}
	}
	for _, s := range f.routeSets() {
		// A set without a size resizes itself, and cannot be read reliably meanwhile.
		// There is room for the old and the new elements of one transaction.
		s.Size = uint32(2 * max(t.divider.Buckets, MaxPeers+1))
	}
}

func (f *forwarderTable) addChains() {
	t, cfg := f.table, &f.cfg
	// send addresses the frame from us to the MAC in macReg, and sends a copy of it.
	send := rule(matchEthernet(), exprs{
		writeMAC(macReg, 0), immediate(keyReg, cfg.MAC...), writeMAC(keyReg, 6),
		&expr.Meta{Key: expr.MetaKeyIIF, Register: unix.NFT_REG_1}, &expr.Dup{RegDev: unix.NFT_REG_1, IsRegDevSet: true},
	})
	for i := range t.families {
		chains := f.familyChains(&t.families[i], send)
		t.chains = append(t.chains, chains...)
	}
	base := chain{name: forwarderBaseChain, hook: nftables.ChainHookIngress, priority: forwarderPriority, device: cfg.Interface}
	// This rule comes first, because it ends the chain for all flooded frames.
	base.rules = []exprs{rule(matchDstMAC(cfg.MAC, expr.CmpOpNeq), accept())}
	for i := range t.families {
		base.rules = append(base.rules, t.families[i].vipRules(goTo("vip_"+t.families[i].name))...)
	}
	fragments := chain{name: "pieces", rules: []exprs{rule(f.matchRoutesExpired(), goTo("orphans")), rule(matchOverRateLimit(cfg.fragmentLimit()), accept())}}
	for i := range MaxPeers {
		fragments.rules = append(fragments.rules, rule(
			loadConstantKey(uint32(i)), exprs{lookupValue(f.peerMACByIndex, keyReg, macReg)}, incrementCounter(counterFragmentCopies), send))
	}
	fragments.rules = append(fragments.rules, f.restoreDstMACRule())
	orphans := chain{name: "orphans", rules: []exprs{
		rule(f.computeFallbackKey(), exprs{lookupValue(f.fallbackMACByHash, bucketReg, macReg)}, incrementCounter(counterForwarded), send),
		f.restoreDstMACRule(),
	}}
	t.chains = append(t.chains, fragments, orphans, f.livenessChain(), base)
}

// computeFallbackKey returns expressions that compute a key of fallbackMACByHash into
// bucketReg. They hash the IPv4 source address, or a part of the IPv6 one, so all fragments of
// a datagram get the same key.
func (f *forwarderTable) computeFallbackKey() exprs {
	return rule(exprs{loadPayload(networkHeader, keyReg, 12, 4)}, hashKey(4, MaxPeers+1, 0))
}

// familyChains returns the chains that forward one family's frames.
func (f *forwarderTable) familyChains(v *vipFamily, send exprs) []chain {
	t := f.table
	datagrams := func(match exprs, b bucketExprs) []exprs {
		return append(f.routeRules(f.openRoutes, match, b, send), f.passToFilterRules()...)
	}
	connections := func(opens func(bool) exprs, b bucketExprs) []exprs {
		return append(f.routeRules(f.restRoutes, opens(false), b, send), datagrams(opens(true), b)...)
	}
	chains := []chain{{name: "other_" + v.name, rules: datagrams(nil, bucketExprs{underOldPlan: t.computeAddrBucket(&v.packetLayout)})}}
	for k, p := range t.change.Pairs {
		b := t.computeBuckets(v.ipFamily, &v.packetLayout, p)
		chains = append(chains,
			chain{name: t.flowChainName("tcp", k, v.ipFamily), rules: append(f.alsoRestRules(matchTCPSyn(false), b, send), connections(matchTCPSyn, b)...)},
			chain{name: t.flowChainName("udp", k, v.ipFamily), rules: datagrams(matchBothPorts(p), b)},
			chain{name: t.flowChainName("sctp", k, v.ipFamily), rules: connections(matchSCTPInit, b)})
	}
	chains = append(chains, t.icmpChains(v, accept(), func(b bucketExprs) []exprs {
		return append(f.alsoRestRules(nil, b, send), datagrams(nil, b)...)
	})...)
	services := t.serviceDispatchRules(v, &v.packetLayout, partition.ProtosWithPorts, func(proto uint8, k int) string {
		return t.flowChainName(partition.ProtoName(proto), k, v.ipFamily)
	})
	returnProbe := rule(matchAndMarkForwardingProbe(v.ipFamily), exprs{loadPayload(linkHeader, macReg, 6, 6)}, send, drop())
	fromDirector := chain{name: "from_director_" + v.name, rules: []exprs{returnProbe, accept()}}
	rules := []exprs{rule(loadSrcMAC(), exprs{inSet(f.peerMACs, keyReg)}, goTo(fromDirector.name))}
	rules = append(rules, v.unfragmentedRules(goTo("flow_"+v.name))...)
	rules = append(rules, rule(v.matchFragment, goTo("pieces")), goTo("flow_"+v.name))
	return append(chains, fromDirector,
		chain{name: "flow_" + v.name, rules: append(services, rule(matchL4Proto(v.icmpProto), goTo("icmp_"+v.name)), goTo("other_"+v.name))},
		chain{name: "vip_" + v.name, rules: rules})
}

// ForwardingProbeSeq is the sequence number of the one kind of frame from a director that a
// Forwarder forwards: a TCP segment to port 9 with only the flag RST. It goes back to its sender,
// whatever its bucket, so that a director can test whether it would get its clients' packets.
const ForwardingProbeSeq = 0x73617275

// SourceOfReturnedProbe returns the source address with which such a segment comes back. Its first two
// 16-bit words are swapped, so that it is foreign to the LAN as a client's is, and meets the same filters.
func SourceOfReturnedProbe(sender netip.Addr) netip.Addr {
	b := sender.AsSlice()
	copy(b, []byte{b[2], b[3], b[0], b[1]})
	source, _ := netip.AddrFromSlice(b)
	return source
}

// matchAndMarkForwardingProbe matches such a segment, gives it the SourceOfReturnedProbe, and swaps the
// halves of its sequence number. That keeps the checksums, and no other Forwarder matches the segment again.
func matchAndMarkForwardingProbe(f *ipFamily) exprs {
	source := f.packetLayout.clientAddrOffset
	const dstPortOffset, seqOffset, flagsOffset, discardPort, flagRST = 2, 4, 13, 9, 0x04
	seq := binary.BigEndian.AppendUint32(nil, ForwardingProbeSeq)
	return rule(
		matchL4Proto(partition.TCP), matchTransportBytes(seqOffset, seq...),
		matchTransportBytes(dstPortOffset, 0, discardPort), matchTransportBytes(flagsOffset, flagRST),
		exprs{
			immediate(keyReg, seq[2], seq[3], seq[0], seq[1]),
			&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: keyReg, Base: expr.PayloadBaseTransportHeader, Offset: seqOffset, Len: 4},
			loadPayload(networkHeader, keyReg, source, 2), loadPayload(networkHeader, bucketReg, source+2, 2),
			&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: bucketReg, Base: networkHeader, Offset: source, Len: 2},
			&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: keyReg, Base: networkHeader, Offset: source + 2, Len: 2},
		})
}

// routeRules returns the rules that send matching frames to the directors that m names for
// their buckets. A copy shares its bytes with the original frame, so a later write to the
// frame would copy the bytes. That is why a frame is dropped at once if the Filter does not
// need it.
func (f *forwarderTable) routeRules(m *nftables.Set, match exprs, b bucketExprs, send exprs) []exprs {
	forward := rule(exprs{lookupValue(m, bucketReg, macReg)}, incrementCounter(counterForwarded), send)
	foreign := exprs{inSet(f.foreignBuckets, bucketReg)}
	if b.underNewPlan == nil {
		return []exprs{rule(match, b.underOldPlan, forward, foreign, drop())}
	}
	// The frame's destination shows where the first copy went. No director may get two.
	another := rule(matchEthernet(), exprs{loadPayload(linkHeader, bucketReg+1, 0, 6), notInSet(f.routeKeySets[m], bucketReg)})
	sent := matchBytes(linkHeader, 6, expr.CmpOpEq, f.cfg.MAC...)
	return []exprs{
		rule(match, b.underOldPlan, forward),
		rule(match, b.underNewPlan, another, forward),
		rule(match, sent, b.underOldPlan, foreign, b.underNewPlan, foreign, drop()),
	}
}

// alsoRestRules returns the rule that sends matching frames to the directors of Routes.AlsoRest,
// or nil without Config.Local. It adds a chain for the copies after the first. Only services
// in IPVS change their division, so the old plan's bucket is enough.
func (f *forwarderTable) alsoRestRules(match exprs, b bucketExprs, send exprs) []exprs {
	if f.alsoRestRoutes == nil {
		return nil
	}
	t := f.table
	// The rule ends at the first map that lacks the bucket.
	sendCopies := func(routes []*nftables.Set) exprs {
		r := b.underOldPlan
		for _, m := range routes {
			r = rule(r, exprs{lookupValue(m, bucketReg, macReg)}, send)
		}
		return r
	}
	// A rule has at most 128 expressions.
	const copiesPerRule = 7
	further := chain{name: "also_" + t.nameSuffix(len(t.chains))}
	for routes := range slices.Chunk(f.alsoRestRoutes[1:], copiesPerRule) {
		further.rules = append(further.rules, sendCopies(routes))
	}
	t.chains = append(t.chains, further)
	return []exprs{rule(match, sendCopies(f.alsoRestRoutes[:1]), jump(further.name))}
}

// passToFilterRules returns the rules for a frame that goes on to the Filter. The frame's
// source MAC is ours if a copy of it was sent.
func (f *forwarderTable) passToFilterRules() []exprs {
	return []exprs{
		rule(f.matchRoutesExpired(), matchBytes(linkHeader, 6, expr.CmpOpNeq, f.cfg.MAC...), goTo("orphans")),
		f.restoreDstMACRule(),
		// A saved ruleset may append its rules, which do not compute the bucket.
		accept(),
	}
}

// restoreDstMACRule returns the rule that restores a frame's destination MAC after a copy was
// sent.
func (f *forwarderTable) restoreDstMACRule() exprs {
	return rule(matchBytes(linkHeader, 6, expr.CmpOpEq, f.cfg.MAC...), exprs{immediate(keyReg, f.cfg.MAC...), writeMAC(keyReg, 0)})
}

// writeMAC writes a MAC from a register to an offset in the Ethernet header.
func writeMAC(reg, offset uint32) expr.Any {
	return &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: reg, Base: linkHeader, Offset: offset, Len: 6}
}

// routeSets returns the sets that hold the Routes.
func (f *forwarderTable) routeSets() []*nftables.Set {
	sets := []*nftables.Set{f.openRoutes, f.restRoutes, f.foreignBuckets, f.peerMACByIndex, f.peerMACs, f.fallbackMACByHash}
	sets = append(sets, f.alsoRestRoutes...)
	return slices.AppendSeq(sets, maps.Values(f.routeKeySets))
}

// variableSets returns the sets that Forwarder.Set rewrites, with their elements for the
// routes r.
func (f *forwarderTable) variableSets(r Routes) []setWithElements {
	sets, elements := []setWithElements{{f.liveness, f.cfg.livenessElements()}}, f.routeElements(r)
	for _, s := range f.routeSets() {
		sets = append(sets, setWithElements{s, elements[s]})
	}
	return sets
}

func (f *forwarderTable) allSets(r Routes) []setWithElements {
	return slices.Concat(f.table.constantSets, f.variableSets(r))
}

// routeElements returns the content of the routeSets for r.
func (f *forwarderTable) routeElements(r Routes) map[*nftables.Set][]nftables.SetElement {
	all := partition.FullSet(f.table.divider.Buckets)
	elements := map[*nftables.Set][]nftables.SetElement{}
	for b := range all.All() {
		for m, route := range map[*nftables.Set]map[int]MAC{f.openRoutes: r.Open, f.restRoutes: r.Rest} {
			if mac, ok := route[b]; ok {
				elements[m] = append(elements[m], nftables.SetElement{Key: nativeUint32(uint32(b)), Val: bytes.Clone(mac[:])})
			}
		}
		for i, mac := range r.AlsoRest[b][:min(len(r.AlsoRest[b]), len(f.alsoRestRoutes))] {
			m := f.alsoRestRoutes[i]
			elements[m] = append(elements[m], nftables.SetElement{Key: nativeUint32(uint32(b)), Val: bytes.Clone(mac[:])})
		}
		if !r.Held.Has(b) {
			elements[f.foreignBuckets] = append(elements[f.foreignBuckets], nftables.SetElement{Key: nativeUint32(uint32(b))})
		}
	}
	for m, listed := range f.routeKeySets {
		for _, e := range elements[m] {
			elements[listed] = append(elements[listed], nftables.SetElement{Key: slices.Concat(e.Key, e.Val, []byte{0, 0})})
		}
	}
	for i, mac := range r.All {
		elements[f.peerMACByIndex] = append(elements[f.peerMACByIndex], nftables.SetElement{Key: nativeUint32(uint32(i)), Val: bytes.Clone(mac[:])})
		elements[f.peerMACs] = append(elements[f.peerMACs], nftables.SetElement{Key: bytes.Clone(mac[:])})
	}
	for i := 0; i <= MaxPeers && len(r.All) > 0; i++ {
		mac := r.All[i%len(r.All)]
		elements[f.fallbackMACByHash] = append(elements[f.fallbackMACByHash], nftables.SetElement{Key: nativeUint32(uint32(i)), Val: bytes.Clone(mac[:])})
	}
	return elements
}
