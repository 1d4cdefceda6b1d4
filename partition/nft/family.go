package nft

import (
	"encoding/binary"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/partition"
)

// A family holds the differences between IPv4 and IPv6.
type family struct {
	// name is the suffix of the family's chains and sets.
	name      string
	is4       bool
	etherType uint16
	addrType  nftables.SetDatatype
	icmpProto byte
	// matchFragment matches the family's fragments.
	matchFragment exprs
	// nextHeaderOffset locates the next header field, for a cheap test that rules out
	// fragments. It is 0 for IPv4, where matchFragment is cheap itself.
	nextHeaderOffset uint32
	packet           layout
	// quotes are the layouts of the packets that an ICMP error can quote.
	quotes []layout
}

// A layout locates the fields that decide the bucket, by their role. A quoted packet went from
// the service to the client, so its source and destination are exchanged.
type layout struct {
	// addrBase is the header from which the offsets clientAddr and vipAddr count.
	addrBase            expr.PayloadBase
	clientAddr, vipAddr uint32
	addrLen             uint32
	// clientPort and servicePort count from the transport header.
	clientPort, servicePort uint32
	// loadProto loads the protocol number into protoReg.
	loadProto expr.Any
	// matchQuote matches the ICMP errors whose quote has this layout.
	matchQuote exprs
}

const (
	// The quoted packet follows the ICMP header (RFC 792, RFC 4443).
	icmpHeaderLen = 8
	ip6HeaderLen  = 40
)

var families = [...]family{
	{
		name: "ip", is4: true, etherType: unix.ETH_P_IP, addrType: nftables.TypeIPAddr, icmpProto: unix.IPPROTO_ICMP,
		// A fragment has the flag "more fragments" or an offset (RFC 791 section 3.1). The
		// load includes the identification, since the kernel loads four bytes faster than two.
		matchFragment: matchBits(networkHeader, 4, []byte{0, 0, 0x3f, 0xff}, expr.CmpOpNeq, 0, 0, 0, 0),
		packet:        layout{addrBase: networkHeader, clientAddr: 12, vipAddr: 16, addrLen: 4, clientPort: 0, servicePort: 2, loadProto: loadPayload(networkHeader, protoReg, 9, 1)},
		quotes: []layout{{
			addrBase: transportHeader, clientAddr: icmpHeaderLen + 16, vipAddr: icmpHeaderLen + 12, addrLen: 4,
			clientPort: icmpHeaderLen + 22, servicePort: icmpHeaderLen + 20, loadProto: loadQuotedProto(icmpHeaderLen + 9),
			matchQuote: rule(
				// Only a quoted header without options has its ports at a fixed offset.
				matchTransport(icmpHeaderLen, 0x45),
				matchBits(transportHeader, icmpHeaderLen+6, []byte{0x1f, 0xff}, expr.CmpOpEq, 0, 0),
			),
		}},
	},
	{
		name: "ip6", nextHeaderOffset: 6, etherType: unix.ETH_P_IPV6, addrType: nftables.TypeIP6Addr, icmpProto: unix.IPPROTO_ICMPV6,
		matchFragment: exprs{
			&expr.Exthdr{
				DestRegister: unix.NFT_REG_1, Type: unix.IPPROTO_FRAGMENT, Len: 1,
				Flags: unix.NFT_EXTHDR_F_PRESENT, Op: expr.ExthdrOpIpv6,
			},
			compare(expr.CmpOpEq, 1),
		},
		packet: layout{addrBase: networkHeader, clientAddr: 8, vipAddr: 24, addrLen: 16, clientPort: 0, servicePort: 2, loadProto: loadL4Proto()},
		quotes: []layout{
			quotedIPv6Layout(ip6HeaderLen, loadQuotedProto(icmpHeaderLen+6), matchTransportNot(icmpHeaderLen+6, unix.IPPROTO_FRAGMENT)),
			quotedIPv6Layout(ip6HeaderLen+8, loadQuotedProto(icmpHeaderLen+ip6HeaderLen),
				matchTransport(icmpHeaderLen+6, unix.IPPROTO_FRAGMENT),
				matchBits(transportHeader, icmpHeaderLen+ip6HeaderLen+2, []byte{0xff, 0xf8}, expr.CmpOpEq, 0, 0)),
		},
	},
}

// quotedIPv6Layout returns the layout of a quoted IPv6 packet whose ports are at the given
// offset.
func quotedIPv6Layout(ports uint32, proto expr.Any, also ...exprs) layout {
	return layout{
		addrBase: transportHeader, clientAddr: icmpHeaderLen + 24, vipAddr: icmpHeaderLen + 8, addrLen: 16,
		clientPort: icmpHeaderLen + ports + 2, servicePort: icmpHeaderLen + ports, loadProto: proto,
		matchQuote: rule(append([]exprs{matchBits(transportHeader, icmpHeaderLen, []byte{0xf0}, expr.CmpOpEq, 0x60)}, also...)...),
	}
}

// loadL4Proto and loadQuotedProto load a protocol number into protoReg.
func loadL4Proto() expr.Any { return &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: protoReg} }

func loadQuotedProto(offset uint32) expr.Any {
	return loadPayload(transportHeader, protoReg, offset, 1)
}

// protoReg is the first register of a service's key, which consists of protocol, address and
// port.
const protoReg = keyReg

func (f *family) matchFamily() exprs {
	return matchMeta(expr.MetaKeyPROTOCOL, binary.BigEndian.AppendUint16(nil, f.etherType)...)
}

// unfragmentedRules returns rules that apply action to TCP and UDP packets without extension
// headers, which cannot be fragments. They spare most IPv6 packets the costly matchFragment.
// IPv4 needs no such rules.
func (f *family) unfragmentedRules(action exprs) (rules []exprs) {
	for _, proto := range []byte{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
		if f.nextHeaderOffset != 0 {
			rules = append(rules, rule(matchBytes(networkHeader, f.nextHeaderOffset, expr.CmpOpEq, proto), action))
		}
	}
	return rules
}

// hasAddr reports whether an address is of this family.
func (f *family) hasAddr(a netip.Addr) bool { return a.Is4() == f.is4 }

// loadFlowKey loads a flow's addresses, ports and protocol at keyReg, as a key of the set
// superseded.
func (f *family) loadFlowKey() exprs {
	l := &f.packet
	words := l.addrLen / 4
	return exprs{
		loadPayload(l.addrBase, keyReg, l.clientAddr, l.addrLen),
		loadPayload(l.addrBase, keyReg+words, l.vipAddr, l.addrLen),
		loadPayload(transportHeader, keyReg+2*words, l.clientPort, 2),
		loadPayload(transportHeader, keyReg+2*words+1, l.servicePort, 2),
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: keyReg + 2*words + 2},
	}
}

// computeBucket leaves a flow's bucket in bucketReg. It is the kernel's version of
// partition.Plan.Bucket.
func (t *table) computeBucket(f *family, l *layout, d partition.Division) exprs {
	if d.Method == partition.ByBlock {
		return t.computeBlockBucket(f, l, d)
	}
	var key exprs
	reg := uint32(keyReg)
	if d.Sense&partition.SrcAddr != 0 {
		key = append(key, loadClient(f, l, d, reg)...)
		reg += l.addrLen / 4
	}
	if d.Sense&partition.DstAddr != 0 {
		key = append(key, loadPayload(l.addrBase, reg, l.vipAddr, l.addrLen))
		reg += l.addrLen / 4
	}
	if d.Sense&partition.SrcPort != 0 {
		key = append(key, loadPayload(transportHeader, reg, l.clientPort, 2))
		reg++
	}
	if d.Sense&partition.DstPort != 0 {
		key = append(key, loadPayload(transportHeader, reg, l.servicePort, 2))
		reg++
	}
	return append(key, t.hashToBucket(4*(reg-keyReg)))
}

// loadClient loads the client's address, and applies the division's netmask.
func loadClient(f *family, l *layout, d partition.Division, reg uint32) exprs {
	p := exprs{loadPayload(l.addrBase, reg, l.clientAddr, l.addrLen)}
	if bits := d.Bits(f.is4); bits < int(l.addrLen)*8 {
		p = append(p, andMask(reg, prefixMask(bits, int(l.addrLen))))
	}
	return p
}

func prefixMask(bits, length int) []byte {
	m := make([]byte, length)
	for i := range bits {
		m[i/8] |= 0x80 >> (i % 8)
	}
	return m
}

// computeBlockBucket is computeBucket for partition.ByBlock. It looks the division's field up
// in an interval map.
func (t *table) computeBlockBucket(f *family, l *layout, d partition.Division) exprs {
	var key exprs
	blocks := t.portBlocks
	switch d.Sense {
	case partition.SrcAddr:
		blocks, key = t.addrBlocks, loadClient(f, l, d, keyReg)
	case partition.DstAddr:
		blocks, key = t.addrBlocks, exprs{loadPayload(l.addrBase, keyReg, l.vipAddr, 4)}
	case partition.SrcPort:
		key = exprs{loadPayload(transportHeader, keyReg, l.clientPort, 2)}
	default:
		key = exprs{loadPayload(transportHeader, keyReg, l.servicePort, 2)}
	}
	return append(key, lookupValue(blocks, keyReg, bucketReg))
}

// computeAddrBucket leaves the bucket of a packet without ports in bucketReg. It is the
// kernel's version of partition.Plan.AddrBucket.
func (t *table) computeAddrBucket(l *layout) exprs {
	return exprs{loadPayload(l.addrBase, keyReg, l.clientAddr, l.addrLen), t.hashToBucket(l.addrLen)}
}

// matchQuotedAddresses matches an ICMP error that quotes an IP header.
func (f *family) matchQuotedAddresses() exprs {
	version := byte(0x60)
	if f.is4 {
		version = 0x40
	}
	l := &f.quotes[0]
	return rule(matchBits(transportHeader, icmpHeaderLen, []byte{0xf0}, expr.CmpOpEq, version),
		exprs{loadPayload(l.addrBase, unix.NFT_REG_1, l.clientAddr+l.addrLen-4, 4)})
}

func (t *table) hashToBucket(length uint32) expr.Any {
	return &expr.Hash{
		SourceRegister: keyReg, DestRegister: bucketReg, Length: length,
		Modulus: uint32(t.divider.Buckets), Seed: t.divider.Seed, Type: expr.HashTypeJenkins,
	}
}
