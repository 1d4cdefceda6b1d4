package nl

import (
	"errors"
	"io/fs"
	"reflect"

	"github.com/google/nftables"
)

// A Chain is an nftables chain as the kernel describes it: its table's flags, its hook
// and policy, and its rules. The zero Chain does not exist.
type Chain struct {
	table *nftables.Table
	chain *nftables.Chain
	rules []*nftables.Rule
}

// ReadChain reads one chain, however large the ruleset is.
func ReadChain(t *nftables.Table, name string) (c Chain, err error) {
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
		return Chain{}, nil
	}
	return c, err
}

// Intact reports whether c has rules and equals an earlier reading.
func (c Chain) Intact(earlier Chain) bool { return len(c.rules) > 0 && reflect.DeepEqual(c, earlier) }
