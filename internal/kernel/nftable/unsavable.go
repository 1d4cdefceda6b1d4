package nftable

import (
	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
)

// UnsavableKey is the only element of a set from NewUnsavableSet.
const UnsavableKey = 1

// NewUnsavableSet returns a set whose element a saved ruleset cannot bring back. The set declares
// its keys to be big-endian, which the kernel ignores. On a little-endian machine nft then lists
// UnsavableKey as 0x01000000, which no rule looks up.
func NewUnsavableSet(t *nftables.Table, name string) *nftables.Set {
	return &nftables.Set{Table: t, Name: name, KeyType: nftables.TypeMark, KeyByteOrder: binaryutil.BigEndian}
}

// MatchOriginalTable returns a condition that fails in a copy of t from a saved ruleset, and the
// set that t needs for it.
func MatchOriginalTable(t *nftables.Table) (Set, Rule) {
	set := Set{Set: NewUnsavableSet(t, "unsaved"), Elements: []nftables.SetElement{{Key: binaryutil.NativeEndian.PutUint32(UnsavableKey)}}}
	return set, append(LoadConstantKey(1, UnsavableKey), &expr.Lookup{SourceRegister: 1, SetName: set.Name})
}

// LoadConstantKey puts a key of the type mark into a register, as in "meta mark & 0 ^ 7". nft has
// no syntax for a key that is an immediate.
func LoadConstantKey(register, value uint32) Rule {
	return Rule{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: register},
		&expr.Bitwise{SourceRegister: register, DestRegister: register, Len: 4, Mask: make([]byte, 4), Xor: binaryutil.NativeEndian.PutUint32(value)},
	}
}
