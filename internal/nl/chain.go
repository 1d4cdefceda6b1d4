package nl

import (
	"errors"
	"io/fs"
	"reflect"

	"github.com/google/nftables"
)

// An NftChain is an nftables chain as the kernel describes it: its table's flags, its hook and
// policy, and its rules. The zero value stands for a chain that does not exist.
type NftChain struct {
	table *nftables.Table
	chain *nftables.Chain
	rules []*nftables.Rule
}

// ReadNftChain reads one chain, however large the ruleset is.
func ReadNftChain(t *nftables.Table, name string) (c NftChain, err error) {
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return c, err
	}
	defer conn.CloseLasting()
	if c.rules, err = conn.GetRules(t, &nftables.Chain{Name: name, Table: t}); len(c.rules) > 0 {
		if c.table, err = conn.ListTableOfFamily(t.Name, t.Family); err == nil {
			c.chain, err = conn.ListChain(t, name)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return NftChain{}, nil
	}
	return c, err
}

// IsUnchangedSince reports whether c has rules and equals an earlier reading of the same
// chain.
func (c NftChain) IsUnchangedSince(earlier NftChain) bool {
	return len(c.rules) > 0 && reflect.DeepEqual(c, earlier)
}
