package guard

import (
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

// Delay is how long the answer to an unknown connection is held.
const Delay = 3 * time.Second

const (
	// maxAnswers is how many answers the table remembers for each family.
	maxAnswers = nftable.DefaultDynamicSize

	// memoryAfterDelay is how long an answer is remembered after its delay, so that the next
	// one passes. It is longer than the 120 s between two retransmissions (TCP_RTO_MAX).
	memoryAfterDelay = 130 * time.Second

	// udpMemoryAfterDelay replaces it for UDP. A flow has no number that advances, so a later gap is
	// bridged only once the flow is forgotten.
	udpMemoryAfterDelay = 7 * time.Second
)

// These are offsets in the headers of TCP, SCTP and ICMP.
const (
	tcpACKOffset     = 8
	tcpFlagsOffset   = 13
	sctpChunkOffset  = 12
	icmpQuotedOffset = 8
)

// These are the flags of TCP.
const fin, syn, rst, ack = 0x01, 0x02, 0x04, 0x10

const (
	network   = expr.PayloadBaseNetworkHeader
	transport = expr.PayloadBaseTransportHeader
	keyReg    = nftable.KeyRegister
)

// An ipVersion describes the packets of IPv4 or IPv6.
type ipVersion struct {
	name     string
	nfproto  byte
	addrType nftables.SetDatatype
	// The offsets are in the IP header. The destination follows the source.
	protocolOffset, sourceOffset, headerLen uint32
	icmp                                    byte
	// unknownProtocol is the type and code of the ICMP error for a protocol that the host lacks.
	unknownProtocol []byte
	// closedPort is the type and code of "port unreachable".
	closedPort []byte
}

var (
	ipv4 = ipVersion{"ip", unix.NFPROTO_IPV4, nftables.TypeIPAddr, 9, 12, 20, unix.IPPROTO_ICMP, []byte{3, 2}, []byte{3, 3}}
	ipv6 = ipVersion{"ip6", unix.NFPROTO_IPV6, nftables.TypeIP6Addr, 6, 8, 40, unix.IPPROTO_ICMPV6, []byte{4, 1}, []byte{1, 4}}
)

// A family is the part of the table for one version of IP, and for one kind of ICMP error or for
// the other answers.
type family struct {
	ipVersion
	// held has an answer during its delay, and seen for memoryAfterDelay longer.
	vips, held, seen *nftables.Set
}

type rule = []expr.Any

// A layout is the whole table, except for the virtual addresses.
type layout struct {
	table    *nftable.Table
	families []family
	udpSets  []udpSets
	// chains has each chain after those that it refers to.
	chains []nftable.Chain
	delay  time.Duration
	// capacity is the size of the sets of answers.
	capacity uint32
}

// newOutputLayout returns the layout that drops the host's answers. Its chain is behind IPVS and NAT,
// which give a local server's answer the virtual address.
func newOutputLayout(table *nftable.Table, delay time.Duration, capacity uint32) *layout {
	l := &layout{table: table, delay: delay, capacity: capacity}
	const sctpInit, sctpAbort, sctpTBit = 1, 6, 0x01
	var answerRules []rule
	// Nearly all packets are those that IPVS forwards, by a tunnel or by direct routing.
	accept := rule{&expr.Verdict{Kind: expr.VerdictAccept}}
	outputRules := []rule{
		slices.Concat(nftable.MatchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_IPIP), accept),
		slices.Concat(nftable.MatchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_TCP), nftable.MatchBits(tcpFlagsOffset, rst, 0), accept),
		slices.Concat(nftable.MatchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_UDP), accept),
		slices.Concat(nftable.MatchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_IPV6), accept),
	}
	for _, v := range []ipVersion{ipv4, ipv6} {
		isFamily := nftable.MatchMeta(expr.MetaKeyNFPROTO, v.nfproto)
		source := v.sourceOffset
		destination := v.sourceOffset + v.addrType.Bytes
		answerRules = append(answerRules, slices.Concat(isFamily,
			l.holdAnswers(v.name, v, answerFields{network, source, destination, 0, true}, memoryAfterDelay)))

		// The error may come from another address of the host, so the quoted packet decides.
		quoted := answerFields{transport, icmpQuotedOffset + destination, icmpQuotedOffset + source, icmpQuotedOffset + v.headerLen, true}
		outputRules = append(outputRules, slices.Concat(
			nftable.MatchMeta(expr.MetaKeyL4PROTO, v.icmp), isFamily, nftable.MatchBytes(transport, 0, expr.CmpOpEq, v.unknownProtocol...),
			nftable.MatchBytes(transport, icmpQuotedOffset+v.protocolOffset, expr.CmpOpEq, unix.IPPROTO_SCTP),
			nftable.MatchBytes(transport, quoted.portsOffset+sctpChunkOffset, expr.CmpOpNeq, sctpInit),
			l.holdAnswers("icmp_"+v.name, v, quoted, memoryAfterDelay)))
		outputRules = append(outputRules, l.addUDPChain(v, quoted)...)
	}
	toAnswer := l.addChain(&nftables.Chain{Name: "answer"}, answerRules)
	l.addChain(&nftables.Chain{Name: "output", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityRef(nftable.BehindIPVS)},
		append(outputRules,
			slices.Concat(nftable.MatchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_TCP), nftable.MatchBits(tcpFlagsOffset, fin|syn|rst|ack, rst), toAnswer),
			slices.Concat(nftable.MatchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_SCTP), nftable.MatchBytes(transport, sctpChunkOffset, expr.CmpOpEq, sctpAbort),
				nftable.MatchBits(sctpChunkOffset+1, sctpTBit, sctpTBit), toAnswer)))
	return l
}

// answerFields says where a packet has the fields that identify an answer.
type answerFields struct {
	addrBase                expr.PayloadBase
	vipOffset, clientOffset uint32
	// portsOffset is counted from the transport header. Four more bytes follow the ports: SCTP's
	// verification tag, or the sequence number of a reset. That number is what the client has
	// acknowledged (RFC 9293 section 3.5.2). It stays while the client retransmits, and advances
	// when the server answers, so that a later gap in the mirror is bridged like the first.
	portsOffset uint32
	// hasNumber is set if those bytes belong to the key.
	hasNumber bool
}

// holdAnswers is addHoldChain for the host's answers.
func (l *layout) holdAnswers(suffix string, v ipVersion, at answerFields, memory time.Duration) rule {
	addrLen := v.addrType.Bytes
	portsReg := keyReg + addrLen/2
	key := rule{
		&expr.Payload{DestRegister: keyReg, Base: at.addrBase, Offset: at.vipOffset, Len: addrLen},
		&expr.Payload{DestRegister: keyReg + addrLen/4, Base: at.addrBase, Offset: at.clientOffset, Len: addrLen},
		&expr.Payload{DestRegister: portsReg, Base: transport, Offset: at.portsOffset, Len: 2},
		&expr.Payload{DestRegister: portsReg + 1, Base: transport, Offset: at.portsOffset + 2, Len: 2},
	}
	if at.hasNumber {
		key = append(key, &expr.Payload{DestRegister: portsReg + 2, Base: transport, Offset: at.portsOffset + 4, Len: 4})
	}
	return l.addHoldChain(suffix, v, key, memory, matchLoopback(expr.MetaKeyOIFTYPE))
}

func matchLoopback(interfaceType expr.MetaKey) rule {
	return nftable.MatchMeta(interfaceType, binaryutil.NativeEndian.PutUint16(unix.ARPHRD_LOOPBACK)...)
}

// addHoldChain adds a chain that drops a packet until the delay of its key is over, unless it meets one of
// the exemptions. The key's fields are the virtual address, the client's, two ports and perhaps a number.
// addHoldChain returns the end of a rule that sends a virtual address's packets there.
func (l *layout) addHoldChain(suffix string, v ipVersion, fields rule, memory time.Duration, exemptions ...rule) rule {
	types := []nftables.SetDatatype{v.addrType, v.addrType, nftables.TypeInetService, nftables.TypeInetService, nftables.TypeMark}
	keyType := nftables.MustConcatSetType(types[:len(fields)]...)
	key := nftable.ListKeyAs(keyType, fields...)
	f := l.addFamily(suffix, v, keyType)
	// The test tells nft the type of the addresses.
	isFamily := nftable.MatchMeta(expr.MetaKeyNFPROTO, v.nfproto)
	isIn := func(s *nftables.Set) rule {
		return append(slices.Clone(key), &expr.Lookup{SourceRegister: keyReg, SetName: s.Name})
	}
	// A rule ends at an insertion into a full set.
	insert := func(s *nftables.Set, timeout time.Duration) rule {
		return append(slices.Clone(key), &expr.Dynset{SrcRegKey: keyReg, SetName: s.Name, Operation: unix.NFT_DYNSET_OP_ADD, Timeout: timeout})
	}
	drop, accept := rule{&expr.Verdict{Kind: expr.VerdictDrop}}, rule{&expr.Verdict{Kind: expr.VerdictAccept}}
	isNotHeld := append(slices.Clone(key), &expr.Lookup{SourceRegister: keyReg, SetName: f.held.Name, Invert: true})
	var rules []rule
	for _, isExempt := range exemptions {
		rules = append(rules, slices.Concat(isExempt, accept))
	}
	toChain := l.addChain(&nftables.Chain{Name: "hold_" + suffix}, append(rules,
		// A new key enters held first, and is looked up in seen first. In any other order, a
		// second processor could find it in seen alone.
		slices.Concat(isFamily, isIn(f.seen), isNotHeld, count(counterSent), accept),
		slices.Concat(isFamily, isIn(f.seen), count(counterHeld), drop),
		slices.Concat(isFamily, insert(f.held, l.delay), insert(f.seen, l.delay+memory), count(counterHeld), drop),
		slices.Concat(count(counterOverflowed), drop),
	))
	return slices.Concat(nftable.ListKeyAs(v.addrType, fields[0]), rule{&expr.Lookup{SourceRegister: keyReg, SetName: f.vips.Name}}, toChain)
}

// addFamily adds the sets for answers with such a key.
func (l *layout) addFamily(suffix string, v ipVersion, keyType nftables.SetDatatype) family {
	answers := func(name string) *nftables.Set {
		return nftable.MakeDynamic(&nftables.Set{Table: l.table.Table, Name: name + suffix, KeyType: keyType}, l.capacity)
	}
	f := family{v, &nftables.Set{Name: "vips_" + suffix, KeyType: v.addrType, Interval: true}, answers("held_"), answers("seen_")}
	l.families = append(l.families, f)
	return f
}

// addChain adds a chain, and returns the verdict that goes to it.
func (l *layout) addChain(c *nftables.Chain, rules []rule) rule {
	l.chains = append(l.chains, nftable.Chain{Chain: c, Rules: rules})
	return rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: c.Name}}
}

func count(counter string) rule {
	return rule{&expr.Objref{Type: int(nftables.ObjTypeCounter), Name: counter}}
}

// content returns the whole table.
func (l *layout) content(vips []netip.Prefix, udp udpTargets) nftable.Content {
	c := nftable.Content{Counters: []string{counterHeld, counterSent, counterOverflowed}, Chains: l.chains}
	for _, f := range l.families {
		c.Sets = append(c.Sets, nftable.Set{Set: f.vips, Elements: nftable.RangeElements(f.rangesOf(vips))}, nftable.Set{Set: f.held}, nftable.Set{Set: f.seen})
	}
	for _, s := range l.udpSets {
		c.Sets = append(c.Sets, s.content(vips, udp)...)
	}
	return c
}

func (f family) rangesOf(vips []netip.Prefix) []nftable.Range {
	return nftable.RangesOfFamily(vips, f.nfproto == unix.NFPROTO_IPV4)
}
