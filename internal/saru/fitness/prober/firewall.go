package prober

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"saru/internal/kernel/nftable"
	"saru/internal/saru/settings"
)

// firewallCheckInterval is how often the rules are compared. A large ruleset is costly to read.
const firewallCheckInterval = 5 * time.Second

// A firewallRecord tells whether other programs' nftables rules have changed since a moment.
type firewallRecord struct {
	// digest is "" if the rules could not be read at that moment.
	digest      string
	isDifferent bool
	nextCheckAt time.Duration
}

// remember records the present rules.
func (r *firewallRecord) remember() {
	// Rules that cannot be read never count as changed.
	digest, _ := digestFirewall()
	*r = firewallRecord{digest: digest}
}

func (r *firewallRecord) hasChanged(now time.Duration) bool {
	if r.digest != "" && now >= r.nextCheckAt {
		digest, err := digestFirewall()
		r.isDifferent = err == nil && digest != r.digest
		r.nextCheckAt = now + firewallCheckInterval
	}
	return r.isDifferent
}

// digestFirewall returns a hash of the chains and rules outside saru's tables. It leaves out what
// traffic changes: counters, quotas and named sets.
func digestFirewall() (digest string, err error) {
	conn, err := nftables.New(nftables.AsLasting())
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, conn.CloseLasting()) }()
	chains, err := nftable.ListForeignChains(conn, settings.TablePrefix)
	if err != nil {
		return "", err
	}
	hash := sha256.New()
	for _, chain := range chains {
		if err := writeChain(hash, conn, chain); err != nil {
			return "", fmt.Errorf("chain %s: %w", chain.Name, err)
		}
	}
	return string(hash.Sum(nil)), nil
}

// writeChain writes a text that is the same for chains with the same policy and rules.
func writeChain(w io.Writer, conn *nftables.Conn, chain *nftables.Chain) error {
	rules, err := conn.GetRules(chain.Table, chain)
	if err != nil {
		return err
	}
	parts := []any{chain.Name, chain.Policy}
	for _, rule := range rules {
		for _, e := range rule.Exprs {
			switch e := e.(type) {
			case *expr.Counter, *expr.Quota:
				continue
			case *expr.Lookup:
				// The kernel names the sets that are written in a rule, such as a list of ports.
				if strings.HasPrefix(e.SetName, "__") {
					keys, err := listSetKeys(conn, &nftables.Set{Table: chain.Table, Name: e.SetName})
					if err != nil {
						return err
					}
					parts = append(parts, keys)
				}
			}
			parts = append(parts, e)
		}
	}
	return json.NewEncoder(w).Encode(parts)
}

func listSetKeys(conn *nftables.Conn, set *nftables.Set) (keys []string, err error) {
	elements, err := conn.GetSetElements(set)
	for _, e := range elements {
		keys = append(keys, fmt.Sprintf("%x", e.Key))
	}
	slices.Sort(keys)
	return keys, err
}
