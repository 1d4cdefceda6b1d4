package claimfilter

import (
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

// TableName is the name of both tables.
const TableName = "saru_claims"

const (
	vipSetName       = "vips"
	exemptionSetName = "exemptions"
	outputChainName  = "output"
	senderChainName  = "replace_sender"
)

// These are offsets in an ARP packet for Ethernet (RFC 826), in the IPv6 header, and in a
// neighbour message (RFC 4861 sections 4.3 and 4.4).
const (
	arpHardwareLenOffset, arpOpOffset, arpSenderOffset, arpTargetOffset = 4, 6, 14, 24
	ipv6SourceOffset                                                    = 8
	ndTypeOffset, ndChecksumOffset, ndTargetOffset                      = 0, 2, 8
)

const (
	arpOpRequest           = 1
	neighbourSolicitation  = 135
	neighbourAdvertisement = 136
)

// A layout names the parts of one family's table.
type layout struct {
	is4                  bool
	table                *nftable.Table
	vipSet, exemptionSet *nftables.Set
	output, senderChain  *nftables.Chain
	// keepsSenders is set if requests pass unchanged; see Filter.AllowUnchangedRequests.
	keepsSenders bool
}

func newLayout(is4 bool, name string) layout {
	family := nftables.TableFamilyIPv6
	keyType := nftables.TypeIP6Addr
	hook := nftables.ChainHookOutput
	if is4 {
		const arpOutputHook = 1 // NF_ARP_OUT
		family = nftables.TableFamilyARP
		keyType = nftables.TypeIPAddr
		hook = nftables.ChainHookRef(arpOutputHook)
	}
	return layout{
		is4: is4, table: nftable.New(family, name),
		vipSet:       &nftables.Set{Name: vipSetName, KeyType: keyType, Interval: true},
		exemptionSet: &nftables.Set{Name: exemptionSetName, KeyType: nftables.MustConcatSetType(nftables.TypeIFIndex, keyType)},
		output:       &nftables.Chain{Name: outputChainName, Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: nftables.ChainPriorityFilter},
		senderChain:  &nftables.Chain{Name: senderChainName},
	}
}

type rule = []expr.Any

// outputRules returns the rules that find the kernel's claims.
func (l *layout) outputRules() []rule {
	toSenders := rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: senderChainName}}
	if l.is4 {
		isClaim := slices.Concat(nftable.MatchBytes(expr.PayloadBaseNetworkHeader, arpHardwareLenOffset, expr.CmpOpEq, 6), l.matchVIP(expr.PayloadBaseNetworkHeader, arpSenderOffset))
		return []rule{
			slices.Concat(isClaim, l.acceptExemption(expr.PayloadBaseNetworkHeader, arpSenderOffset)),
			slices.Concat(isClaim, nftable.MatchBytes(expr.PayloadBaseNetworkHeader, arpOpOffset, expr.CmpOpEq, 0, arpOpRequest), toSenders),
			slices.Concat(isClaim, verdict(expr.VerdictDrop)),
		}
	}
	// All IPv6 packets pass this chain, so the exemptions are looked up in the other one.
	return []rule{
		slices.Concat(matchICMPv6(neighbourSolicitation), l.matchVIP(expr.PayloadBaseNetworkHeader, ipv6SourceOffset), toSenders),
		slices.Concat(matchICMPv6(neighbourAdvertisement), l.matchVIP(expr.PayloadBaseTransportHeader, ndTargetOffset), toSenders),
	}
}

// senderRules returns the rules that replace a request's sender. An advertisement, and a request
// that none of them could change, are dropped.
func (l *layout) senderRules(senders []senderRule) (all []rule) {
	if !l.is4 {
		all = append(all,
			slices.Concat(matchICMPv6(neighbourSolicitation), l.acceptExemption(expr.PayloadBaseNetworkHeader, ipv6SourceOffset)),
			slices.Concat(matchICMPv6(neighbourAdvertisement), l.acceptExemption(expr.PayloadBaseTransportHeader, ndTargetOffset)))
	}
	for _, s := range senders {
		r := nftable.MatchMeta(expr.MetaKeyOIF, binaryutil.NativeEndian.PutUint32(uint32(s.ifindex))...)
		if !l.is4 {
			all = append(all, slices.Concat(r, matchICMPv6(neighbourAdvertisement), verdict(expr.VerdictDrop)))
		}
		if s.targets.Bits() > 0 {
			r = append(r,
				&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: arpTargetOffset, Len: 4},
				&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: net.CIDRMask(s.targets.Bits(), 32), Xor: make([]byte, 4)},
				&expr.Cmp{Register: 1, Data: s.targets.Addr().AsSlice()})
		}
		all = append(all, slices.Concat(r, l.setSenderAndAccept(s.sender)))
	}
	if l.is4 {
		all = append(all, l.setSenderAndAccept(netip.IPv4Unspecified()))
	} else {
		// Beyond the LANs, the same link-local address is another address.
		all = append(all, slices.Concat(nftable.MatchBytes(expr.PayloadBaseNetworkHeader, ipv6SourceOffset, expr.CmpOpEq, 0xfe, 0x80), verdict(expr.VerdictAccept)))
	}
	return append(all, verdict(expr.VerdictDrop))
}

func (l *layout) setSenderAndAccept(sender netip.Addr) rule {
	if l.keepsSenders {
		return verdict(expr.VerdictAccept)
	}
	const network, transport = expr.PayloadBaseNetworkHeader, expr.PayloadBaseTransportHeader
	size := uint32(sender.BitLen() / 8)
	write := func(register uint32, base expr.PayloadBase, offset uint32) *expr.Payload {
		return &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: register, Base: base, Offset: offset, Len: size}
	}
	loadSender, accept := &expr.Immediate{Register: 1, Data: sender.AsSlice()}, &expr.Verdict{Kind: expr.VerdictAccept}
	if sender.Is4() {
		return rule{loadSender, write(1, network, arpSenderOffset), accept}
	}
	// ICMPv6's checksum covers the source. Package nftables cannot ask the kernel to correct it for
	// a write to the IPv6 header, since it omits CsumFlags without a CsumType. So the same change
	// is first made in the field of the target, with a correction, and the target is put back.
	writeWithChecksum := write(1, transport, ndTargetOffset)
	writeWithChecksum.CsumType, writeWithChecksum.CsumOffset = expr.CsumTypeInet, ndChecksumOffset
	return rule{
		&expr.Payload{DestRegister: 2, Base: transport, Offset: ndTargetOffset, Len: size},
		&expr.Payload{DestRegister: 1, Base: network, Offset: ipv6SourceOffset, Len: size},
		write(1, transport, ndTargetOffset),
		loadSender, writeWithChecksum,
		write(2, transport, ndTargetOffset),
		write(1, network, ipv6SourceOffset),
		accept,
	}
}

func (l *layout) matchVIP(base expr.PayloadBase, offset uint32) rule {
	return rule{
		&expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: l.vipSet.KeyType.Bytes},
		&expr.Lookup{SourceRegister: 1, SetName: vipSetName},
	}
}

// acceptExemption accepts a packet whose interface and claimed address have an exemption.
func (l *layout) acceptExemption(base expr.PayloadBase, offset uint32) rule {
	return rule{
		&expr.Meta{Key: expr.MetaKeyOIF, Register: 1},
		// Register 1 begins with NFT_REG32_00, so this continues the key.
		&expr.Payload{DestRegister: unix.NFT_REG32_01, Base: base, Offset: offset, Len: l.vipSet.KeyType.Bytes},
		&expr.Lookup{SourceRegister: 1, SetName: exemptionSetName},
		&expr.Verdict{Kind: expr.VerdictAccept},
	}
}

func matchICMPv6(icmpType byte) rule {
	return slices.Concat(nftable.MatchMeta(expr.MetaKeyL4PROTO, unix.IPPROTO_ICMPV6), nftable.MatchBytes(expr.PayloadBaseTransportHeader, ndTypeOffset, expr.CmpOpEq, icmpType))
}

func verdict(kind expr.VerdictKind) rule { return rule{&expr.Verdict{Kind: kind}} }

// describe returns the whole table.
func (l *layout) describe(want content) nftable.Content {
	var exemptions []nftables.SetElement
	for _, key := range want.exemptions {
		exemptions = append(exemptions, nftables.SetElement{Key: key})
	}
	return nftable.Content{
		Sets:   []nftable.Set{{Set: l.vipSet, Elements: nftable.RangeElements(want.vips)}, {Set: l.exemptionSet, Elements: exemptions}},
		Chains: []nftable.Chain{{Chain: l.senderChain, Rules: l.senderRules(want.senders)}, {Chain: l.output, Rules: l.outputRules()}},
	}
}
