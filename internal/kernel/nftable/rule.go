package nftable

import (
	"encoding/binary"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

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

// Accept ends a rule with that verdict.
func Accept() Rule { return Rule{&expr.Verdict{Kind: expr.VerdictAccept}} }

// Drop ends a rule with that verdict.
func Drop() Rule { return Rule{&expr.Verdict{Kind: expr.VerdictDrop}} }

// GoTo ends a rule by leaving the packet to another chain.
func GoTo(chain string) Rule { return Rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}} }

// NewFilterChain returns a base chain that accepts what no rule drops.
func NewFilterChain(name string, hook *nftables.ChainHook, priority nftables.ChainPriority, rules ...Rule) Chain {
	return Chain{Chain: &nftables.Chain{Name: name, Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: &priority}, Rules: rules}
}

// NewRegularChain returns a chain that has no hook.
func NewRegularChain(name string, rules ...Rule) Chain {
	return Chain{Chain: &nftables.Chain{Name: name}, Rules: rules}
}

// PadName returns the name of an interface, or of its kind, as a rule compares it.
func PadName(name string) []byte {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return padded
}

// MatchLocalSource matches the packets whose source is an address of this host.
func MatchLocalSource() Rule {
	return Rule{
		&expr.Fib{Register: 1, FlagSADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Register: 1, Data: binary.NativeEndian.AppendUint32(nil, unix.RTN_LOCAL)},
	}
}
