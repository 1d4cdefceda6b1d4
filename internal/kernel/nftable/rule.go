package nftable

import "github.com/google/nftables/expr"

// A Rule is a rule, or a part of one.
type Rule = []expr.Any

// MatchMeta compares a property of the packet.
func MatchMeta(key expr.MetaKey, want ...byte) Rule {
	return Rule{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Register: 1, Data: want}}
}

// MatchBytes compares bytes of the packet.
func MatchBytes(base expr.PayloadBase, offset uint32, op expr.CmpOp, want ...byte) Rule {
	return Rule{&expr.Payload{DestRegister: 1, Base: base, Offset: offset, Len: uint32(len(want))}, &expr.Cmp{Op: op, Register: 1, Data: want}}
}

// MatchBits compares some bits of a byte of the transport header.
func MatchBits(offset uint32, mask, want byte) Rule {
	return Rule{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 1},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{mask}, Xor: []byte{0}},
		&expr.Cmp{Register: 1, Data: []byte{want}},
	}
}

// MatchAnySocket returns conditions of which a packet meets one if a socket of this host would take it.
// That may be a listener. Of a socket's properties, only "transparent" can be read in all its states
// (nft_socket_eval in net/netfilter/nft_socket.c).
func MatchAnySocket() (alternatives []Rule) {
	for isTransparent := range byte(2) {
		alternatives = append(alternatives, Rule{&expr.Socket{Key: expr.SocketKeyTransparent, Register: 1}, &expr.Cmp{Register: 1, Data: []byte{isTransparent}}})
	}
	return alternatives
}
