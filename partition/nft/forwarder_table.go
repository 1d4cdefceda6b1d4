package nft

import (
	"bytes"
	"maps"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// A forwarderTable describes a Forwarder's table.
type forwarderTable struct {
	cfg     Config
	ifindex uint32
	t       *table

	// These are the table's sets. open and rest map a bucket to the MAC of its director, and
	// foreign lists the buckets that the Filter does not need. peers maps an index to a peer's
	// MAC, and directors lists those MACs. live has one element, which expires after
	// RoutesTTL. fallbacks, the map heirs, then picks a peer by a hash.
	open, rest, foreign, peers, directors, live, fallbacks *nftables.Set

	// routeKeySets is nil except during a change. It has a set for open and one for rest,
	// which hold their elements as keys of bucket and MAC.
	routeKeySets map[*nftables.Set]*nftables.Set
}

const (
	// A MAC takes this register and the next.
	macReg = unix.NFT_REG32_14

	// forwarderPriority makes the Forwarder run before the Filter.
	forwarderPriority = ingressPriority - 1

	// forwarderBaseChain is the chain at the ingress hook.
	forwarderBaseChain = "ingress"

	counterForwarded = "forwarded"
	// counterCopied counts the copies of fragments.
	counterCopied = "copied"
)

var forwarderCounters = [...]string{counterForwarded, counterCopied}

// build describes the table for a change, in place of the previous description.
func (f *forwarderTable) build(c *partition.Change, edition uint32) {
	t := &table{
		Table:  &nftables.Table{Name: f.cfg.Name + forwarderSuffix, Family: nftables.TableFamilyNetdev},
		change: c, divider: c.From, edition: edition,
	}
	f.t, f.routeKeySets = t, nil
	t.portBlocks = t.addBlockMap("blocks_port", nftables.TypeInetService)
	t.addrBlocks = t.addBlockMap("blocks_address", nftables.TypeIPAddr)
	for i := range families {
		t.addFamily(&families[i])
	}
	f.addRouteSets()
	f.addChains()
	t.pruneUnusedChains()
}

func (f *forwarderTable) addRouteSets() {
	t := f.t
	f.open, f.rest = f.newMACMap("open", nftables.TypeMark), f.newMACMap("rest", nftables.TypeMark)
	f.peers = f.newMACMap("peers", nftables.TypeMark)
	f.foreign, f.directors = t.newSet("foreign", nftables.TypeMark), t.newSet("directors", nftables.TypeEtherAddr)
	f.fallbacks, f.live = f.newMACMap("heirs", nftables.TypeMark), t.newSet("live", nftables.TypeMark)
	f.live.HasTimeout = true
	if t.change.Differs() {
		f.routeKeySets = map[*nftables.Set]*nftables.Set{}
		for _, m := range []*nftables.Set{f.open, f.rest} {
			f.routeKeySets[m] = t.newSet(m.Name+"_listed", nftables.MustConcatSetType(nftables.TypeMark, nftables.TypeEtherAddr))
			f.routeKeySets[m].Concatenation = true
		}
	}
	for _, s := range f.routeSets() {
		// A set without a size resizes itself, and cannot be read reliably meanwhile.
		// There is room for the old and the new elements of one transaction.
		s.Size = uint32(2 * max(t.divider.Buckets, MaxPeers+1))
	}
}

func (f *forwarderTable) addChains() {
	t, cfg := f.t, &f.cfg
	// send addresses the frame from us to the MAC in macReg, and sends a copy of it.
	send := exprs{
		writeMAC(macReg, 0), immediate(keyReg, cfg.MAC...), writeMAC(keyReg, 6),
		immediate(unix.NFT_REG_1, nativeUint32(f.ifindex)...), &expr.Dup{RegDev: unix.NFT_REG_1, IsRegDevSet: true},
	}
	for i := range t.families {
		t.chains = append(t.chains, f.familyChains(&t.families[i], cfg, send)...)
	}
	base := chain{name: forwarderBaseChain, hook: nftables.ChainHookIngress, priority: forwarderPriority, device: cfg.Interface}
	for i := range t.families {
		base.rules = append(base.rules, t.families[i].vipRules(goTo("vip_"+t.families[i].name))...)
	}
	fragments := chain{name: "pieces", rules: []exprs{rule(f.matchRoutesExpired(), goTo("orphans")), rule(matchOverRate(cfg.fragmentLimit()), accept())}}
	for i := range MaxPeers {
		fragments.rules = append(fragments.rules, rule(
			exprs{immediate(bucketReg, nativeUint32(uint32(i))...), lookupValue(f.peers, bucketReg, macReg)}, count(counterCopied), send))
	}
	fragments.rules = append(fragments.rules, f.restoreDstMACRule())
	orphans := chain{name: "orphans", rules: []exprs{
		rule(f.computeFallbackKey(), exprs{lookupValue(f.fallbacks, bucketReg, macReg)}, count(counterForwarded), send),
		f.restoreDstMACRule(),
	}}
	t.chains = append(t.chains, fragments, orphans, base)
}

// matchRoutesExpired matches when Set has not been called for RoutesTTL.
func (f *forwarderTable) matchRoutesExpired() exprs {
	return exprs{immediate(bucketReg, nativeUint32(0)...), notInSet(f.live, bucketReg)}
}

// computeFallbackKey leaves a key of the map heirs in bucketReg. It hashes the IPv4 source
// address, or a part of the IPv6 one, so all fragments of a datagram get the same key.
func (f *forwarderTable) computeFallbackKey() exprs {
	return exprs{loadPayload(networkHeader, keyReg, 12, 4), &expr.Hash{
		SourceRegister: keyReg, DestRegister: bucketReg, Length: 4, Modulus: MaxPeers + 1, Type: expr.HashTypeJenkins,
	}}
}

// familyChains returns the chains that forward one family's frames.
func (f *forwarderTable) familyChains(v *servedFamily, cfg *Config, send exprs) []chain {
	t := f.t
	datagrams := func(match exprs, b bucketExprs) []exprs {
		return append(f.routeRules(f.open, match, b, send), f.passToFilterRules()...)
	}
	connections := func(opens func(bool) exprs, b bucketExprs) []exprs {
		return append(f.routeRules(f.rest, opens(false), b, send), datagrams(opens(true), b)...)
	}
	chains := []chain{{name: "other_" + v.name, rules: datagrams(nil, bucketExprs{from: t.computeAddrBucket(&v.packet)})}}
	for k, p := range t.change.Pairs {
		b := t.computeBuckets(v.family, &v.packet, p)
		chains = append(chains,
			chain{name: t.flowChainName("tcp", k, v.family), rules: connections(matchTCPSyn, b)},
			chain{name: t.flowChainName("udp", k, v.family), rules: datagrams(matchBothPorts(p), b)},
			chain{name: t.flowChainName("sctp", k, v.family), rules: connections(matchSCTPInit, b)})
	}
	chains = append(chains, t.icmpChains(v, accept(), func(b bucketExprs) []exprs { return datagrams(nil, b) })...)
	services := t.serviceDispatchRules(v, &v.packet, partition.ProtosWithPorts, func(proto uint8, k int) string {
		return t.flowChainName(partition.ProtoName(proto), k, v.family)
	})
	rules := []exprs{
		rule(matchDstMAC(cfg.MAC, expr.CmpOpNeq), accept()),
		rule(exprs{loadPayload(linkHeader, keyReg, 6, 6), inSet(f.directors, keyReg)}, accept()),
	}
	rules = append(rules, v.unfragmentedRules(goTo("flow_"+v.name))...)
	rules = append(rules, rule(v.matchFragment, goTo("pieces")), goTo("flow_"+v.name))
	return append(chains,
		chain{name: "flow_" + v.name, rules: append(services, rule(matchL4Proto(v.icmpProto), goTo("icmp_"+v.name)), goTo("other_"+v.name))},
		chain{name: "vip_" + v.name, rules: rules})
}

// routeRules returns the rules that send matching frames to the directors that m names for
// their buckets. A copy shares its bytes with the original frame, so a later write to the
// frame would copy the bytes. That is why a frame is dropped at once if the Filter does not
// need it.
func (f *forwarderTable) routeRules(m *nftables.Set, match exprs, b bucketExprs, send exprs) []exprs {
	forward := rule(exprs{lookupValue(m, bucketReg, macReg)}, count(counterForwarded), send)
	foreign := exprs{inSet(f.foreign, bucketReg)}
	if b.to == nil {
		return []exprs{rule(match, b.from, forward, foreign, drop())}
	}
	// The frame's destination shows where the first copy went. No director may get two.
	another := exprs{loadPayload(linkHeader, bucketReg+1, 0, 6), notInSet(f.routeKeySets[m], bucketReg)}
	sent := matchBytes(linkHeader, 6, expr.CmpOpEq, f.cfg.MAC...)
	return []exprs{
		rule(match, b.from, forward),
		rule(match, b.to, another, forward),
		rule(match, sent, b.from, foreign, b.to, foreign, drop()),
	}
}

// passToFilterRules returns the rules for a frame that goes on to the Filter. The frame's
// source MAC is ours if a copy of it was sent.
func (f *forwarderTable) passToFilterRules() []exprs {
	return []exprs{
		rule(f.matchRoutesExpired(), matchBytes(linkHeader, 6, expr.CmpOpNeq, f.cfg.MAC...), goTo("orphans")),
		f.restoreDstMACRule(),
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

func (f *forwarderTable) newMACMap(name string, key nftables.SetDatatype) *nftables.Set {
	s := f.t.newSet(name, key)
	s.IsMap, s.DataType = true, nftables.TypeEtherAddr
	return s
}

// routeSets returns the sets that hold the Routes.
func (f *forwarderTable) routeSets() []*nftables.Set {
	return slices.AppendSeq([]*nftables.Set{f.open, f.rest, f.foreign, f.peers, f.directors, f.fallbacks}, maps.Values(f.routeKeySets))
}

// variableSets returns the sets that Set writes, with their elements for r.
func (f *forwarderTable) variableSets(r Routes) []filledSet {
	sets, elements := []filledSet{{f.live, liveElements()}}, f.routeElements(r)
	for _, s := range f.routeSets() {
		sets = append(sets, filledSet{s, elements[s]})
	}
	return sets
}

func (f *forwarderTable) sets(r Routes) []filledSet {
	return slices.Concat(f.t.constantSets, f.variableSets(r))
}

// routeElements returns the content of the routeSets for r.
func (f *forwarderTable) routeElements(r Routes) map[*nftables.Set][]nftables.SetElement {
	all := partition.FullSet(f.t.divider.Buckets)
	elements := map[*nftables.Set][]nftables.SetElement{}
	for b := range all.All() {
		for m, route := range map[*nftables.Set]map[int]MAC{f.open: r.Open, f.rest: r.Rest} {
			if mac, ok := route[b]; ok {
				elements[m] = append(elements[m], nftables.SetElement{Key: nativeUint32(uint32(b)), Val: bytes.Clone(mac[:])})
			}
		}
		if !r.Held.Has(b) {
			elements[f.foreign] = append(elements[f.foreign], nftables.SetElement{Key: nativeUint32(uint32(b))})
		}
	}
	for m, listed := range f.routeKeySets {
		for _, e := range elements[m] {
			elements[listed] = append(elements[listed], nftables.SetElement{Key: slices.Concat(e.Key, e.Val, []byte{0, 0})})
		}
	}
	for i, mac := range r.All {
		elements[f.peers] = append(elements[f.peers], nftables.SetElement{Key: nativeUint32(uint32(i)), Val: bytes.Clone(mac[:])})
		elements[f.directors] = append(elements[f.directors], nftables.SetElement{Key: bytes.Clone(mac[:])})
	}
	for i := 0; i <= MaxPeers && len(r.All) > 0; i++ {
		mac := r.All[i%len(r.All)]
		elements[f.fallbacks] = append(elements[f.fallbacks], nftables.SetElement{Key: nativeUint32(uint32(i)), Val: bytes.Clone(mac[:])})
	}
	return elements
}
