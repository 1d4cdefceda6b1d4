package ownports

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

const (
	// afterIPVS is behind the priorities 98 and 99, at which IPVS takes its packets.
	afterIPVS = 110
	// answerTimeout is how long after this host's datagram an answer may come, as in connection tracking.
	answerTimeout = 2 * time.Minute

	srcPortOffset, dstPortOffset = 0, 2
	// keyRegister is the first register of a key that has several parts.
	keyRegister = unix.NFT_REG32_00
)

// A policy has all that the table depends on.
type policy struct {
	Addresses []netip.Prefix
	// Ports and Marks stay open.
	Ports []port
	Marks []mark
}

// A port without Addr is open at all addresses, and one without Number stands for all ports.
type port struct {
	Addr     netip.Addr
	Protocol uint8
	Number   uint16
}

// A mark selects a service of IPVS.
type mark struct {
	Value uint32
	Is4   bool
}

func (p policy) describeTable() (content nftable.Content) {
	const loopbackIndex = 1
	isOwn := nftable.MatchMeta(expr.MetaKeyIIF, binary.NativeEndian.AppendUint32(nil, loopbackIndex)...)
	input := nftable.NewFilterChain("input", nftables.ChainHookInput, afterIPVS, slices.Concat(isOwn, nftable.Accept()))
	output := nftable.NewFilterChain("output", nftables.ChainHookOutput, *nftables.ChainPriorityFilter)
	for _, v := range []nftable.IPVersion{nftable.IPv4, nftable.IPv6} {
		vips := v.NewNetworkSet("vips_"+v.Name, p.Addresses)
		if len(vips.Elements) == 0 {
			continue
		}
		services := p.newServiceSet(v)
		// Connection tracking could tell the answers too, but would then follow all that a gateway forwards.
		called := nftable.MakeDynamic(&nftables.Set{
			Name: "called_" + v.Name, KeyType: nftables.MustConcatSetType(v.AddrType, nftables.TypeInetService),
		}, nftable.DefaultDynamicSize)
		isUDP := slices.Concat(v.Match(), matchProtocol(unix.IPPROTO_UDP))
		sent := nftable.NewRegularChain("sent_"+v.Name,
			// The answers of a busy server would fill the set.
			slices.Concat(matchService(v, v.SrcOffset, srcPortOffset, services), nftable.Accept()),
			slices.Concat(isUDP, loadAddrAndPort(v, v.DstOffset, srcPortOffset), nftable.Rule{
				&expr.Dynset{SrcRegKey: keyRegister, SetName: called.Name, Operation: unix.NFT_DYNSET_OP_UPDATE, Timeout: answerTimeout},
			}))
		isAnswer := slices.Concat(isUDP, loadAddrAndPort(v, v.SrcOffset, dstPortOffset), nftable.Rule{&expr.Lookup{SourceRegister: keyRegister, SetName: called.Name}})
		isService := matchService(v, v.DstOffset, dstPortOffset, services)
		own := nftable.NewRegularChain("own_" + v.Name)
		for _, mayPass := range slices.Concat([]nftable.Rule{isService, isAnswer}, p.matchWideServices(v), matchHarmless(v)) {
			own.Rules = append(own.Rules, slices.Concat(mayPass, nftable.Accept()))
		}
		own.Rules = append(own.Rules, nftable.Drop())
		input.Rules = append(input.Rules, slices.Concat(v.MatchAddrIn(v.DstOffset, vips), nftable.GoTo(own.Name)))
		output.Rules = append(output.Rules, slices.Concat(matchProtocol(unix.IPPROTO_UDP), v.MatchAddrIn(v.SrcOffset, vips), nftable.GoTo(sent.Name)))
		content.Sets = append(content.Sets, vips, services, nftable.Set{Set: called})
		content.Chains = append(content.Chains, sent, own)
	}
	content.Chains = append(content.Chains, input, output)
	return content
}

// newServiceSet returns the set of the ports that have an address and a number.
func (p policy) newServiceSet(v nftable.IPVersion) nftable.Set {
	set := nftable.Set{Set: &nftables.Set{
		Name: "services_" + v.Name, KeyType: nftables.MustConcatSetType(v.AddrType, nftables.TypeInetService, nftables.TypeInetProto),
	}}
	for _, open := range p.Ports {
		if open.Addr.IsValid() && open.Addr.Is4() == v.Is4() && open.Number != 0 {
			// Each part of a key is padded to four bytes.
			key := binary.BigEndian.AppendUint16(open.Addr.AsSlice(), open.Number)
			set.Elements = append(set.Elements, nftables.SetElement{Key: append(key, 0, 0, open.Protocol, 0, 0, 0)})
		}
	}
	return set
}

// matchWideServices returns a condition for each service that newServiceSet lacks.
func (p policy) matchWideServices(v nftable.IPVersion) (all []nftable.Rule) {
	for _, open := range p.Ports {
		switch {
		case !open.Addr.IsValid():
			isToPort := nftable.MatchBytes(expr.PayloadBaseTransportHeader, dstPortOffset, expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, open.Number)...)
			all = append(all, slices.Concat(matchProtocol(open.Protocol), isToPort))
		case open.Number == 0 && open.Addr.Is4() == v.Is4():
			isToAddr := nftable.MatchBytes(expr.PayloadBaseNetworkHeader, v.DstOffset, expr.CmpOpEq, open.Addr.AsSlice()...)
			all = append(all, slices.Concat(v.Match(), isToAddr, matchProtocol(open.Protocol)))
		}
	}
	for _, m := range p.Marks {
		if m.Is4 == v.Is4() {
			all = append(all, nftable.MatchMeta(expr.MetaKeyMARK, binary.NativeEndian.AppendUint32(nil, m.Value)...))
		}
	}
	return all
}

// matchHarmless returns the conditions for the packets that can begin nothing.
func matchHarmless(v nftable.IPVersion) (all []nftable.Rule) {
	const flagsOffset, syn, ack = 13, 0x02, 0x10
	const echoReply4, echoReply6, solicitation, advertisement = 0, 129, 135, 136
	isTCP := matchProtocol(unix.IPPROTO_TCP)
	all = append(all, slices.Concat(isTCP, nftable.MatchBits(flagsOffset, syn, 0)), slices.Concat(isTCP, nftable.MatchBits(flagsOffset, ack, ack)))
	icmpTypes := []byte{echoReply4}
	if !v.Is4() {
		icmpTypes = []byte{echoReply6, solicitation, advertisement}
		all = append(all, slices.Concat(v.Match(), matchLaterFragment()))
	}
	for _, icmpType := range slices.Concat(icmpTypes, v.ICMPErrorTypes) {
		all = append(all, v.MatchICMP(icmpType))
	}
	return all
}

// matchLaterFragment matches the fragments without ports. IPv6 may reassemble only behind the hook, and
// the first fragment then decides for all.
func matchLaterFragment() nftable.Rule {
	const offsetField = 2
	return nftable.Rule{
		&expr.Exthdr{DestRegister: 1, Type: unix.IPPROTO_FRAGMENT, Offset: offsetField, Len: 2, Op: expr.ExthdrOpIpv6},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 2, Mask: []byte{0xff, 0xf8}, Xor: []byte{0, 0}},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte{0, 0}},
	}
}

func matchProtocol(protocol uint8) nftable.Rule {
	return nftable.MatchMeta(expr.MetaKeyL4PROTO, protocol)
}

func matchService(v nftable.IPVersion, addrOffset, portOffset uint32, services nftable.Set) nftable.Rule {
	return slices.Concat(v.Match(), loadAddrAndPort(v, addrOffset, portOffset), nftable.Rule{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: portRegister(v) + 1}, &expr.Lookup{SourceRegister: keyRegister, SetName: services.Name},
	})
}

func loadAddrAndPort(v nftable.IPVersion, addrOffset, portOffset uint32) nftable.Rule {
	return nftable.Rule{v.LoadAddr(addrOffset, keyRegister), &expr.Payload{DestRegister: portRegister(v), Base: expr.PayloadBaseTransportHeader, Offset: portOffset, Len: 2}}
}

// portRegister returns the register behind an address at keyRegister.
func portRegister(v nftable.IPVersion) uint32 { return keyRegister + v.AddrType.Bytes/4 }
