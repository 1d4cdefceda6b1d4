package nft

import (
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

// An Obstacle is a rule or policy of another program that may drop a share's packets.
type Obstacle struct {
	// Where locates the obstacle: "table inet filter, chain forward, rule handle 7".
	Where string
	// What describes how the obstacle harms the share's packets.
	What string
}

func (o Obstacle) String() string { return o.Where + ": " + o.What }

// Obstacles searches this network namespace's ruleset, except for the tables whose names start
// with own. nat is set if real servers' replies pass the forward hook. It examines each rule
// on its own. So it may report a rule that no packet reaches, and it understands no rules of
// iptables.
func Obstacles(own string, nat bool) (all []Obstacle, err error) {
	c := new(nftables.Conn)
	chains, err := nftable.ListForeignChains(c, own)
	if err != nil {
		return nil, fmt.Errorf("nft: list chains: %w", err)
	}
	for _, ch := range chains {
		found, err := obstaclesIn(c, ch, nat)
		if errors.Is(err, unix.ENOENT) {
			// Another program has removed the chain meanwhile.
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("nft: read table %s, chain %s: %w", ch.Table.Name, ch.Name, err)
		}
		all = append(all, found...)
	}
	return all, nil
}

// PolicyObstacles returns only the Obstacles that are chain policies. It reads no rules, so it
// is cheap even for a large ruleset.
func PolicyObstacles(own string, nat bool) (all []Obstacle, err error) {
	chains, err := nftable.ListForeignChains(new(nftables.Conn), own)
	if err != nil {
		return nil, fmt.Errorf("nft: list chains: %w", err)
	}
	for _, ch := range chains {
		if o, is := policyObstacle(ch, nat); is {
			all = append(all, o)
		}
	}
	return all, nil
}

func describeChain(ch *nftables.Chain) string {
	return fmt.Sprintf("table %s %s, chain %s", nftable.FamilyName(ch.Table), ch.Table.Name, ch.Name)
}

// policyObstacle reports whether a chain's policy is an Obstacle, and describes it.
func policyObstacle(ch *nftables.Chain, nat bool) (o Obstacle, is bool) {
	if !nftable.DropsByPolicy(ch) || !nftable.HasIPFamily(ch.Table) {
		return o, false
	}
	switch {
	case nftable.HasHook(ch, nftables.ChainHookInput):
		return Obstacle{describeChain(ch), "its policy is drop: it must accept what goes to the virtual addresses, as if this host itself served them"}, true
	case nftable.HasHook(ch, nftables.ChainHookForward) && nat:
		return Obstacle{describeChain(ch), "its policy is drop: it must accept what real servers send, and what goes to them"}, true
	}
	return o, false
}

func obstaclesIn(c *nftables.Conn, ch *nftables.Chain, nat bool) (all []Obstacle, err error) {
	if o, is := policyObstacle(ch, nat); is {
		all = append(all, o)
	}
	if !nftable.HasIPFamily(ch.Table) {
		return all, nil
	}
	// A chain without a hook counts as part of the forward hook, because jumps are not traced.
	forwards := nat && (ch.Hooknum == nil || nftable.HasHook(ch, nftables.ChainHookForward))
	rules, err := c.GetRules(ch.Table, ch)
	if err != nil {
		return nil, err
	}
	for _, r := range rules {
		here := fmt.Sprintf("%s, rule handle %d", describeChain(ch), r.Handle)
		if slices.ContainsFunc(r.Exprs, func(e expr.Any) bool { _, is := e.(*expr.SynProxy); return is }) {
			all = append(all, Obstacle{
				here,
				"it answers handshakes itself (synproxy): no other director knows the sequence numbers that it makes up, so its connections end at a failover",
			})
		}
		if forwards && dropsInvalidCTState(c, ch.Table, r.Exprs) {
			all = append(all, Obstacle{
				here,
				"it drops what connection tracking calls invalid: that includes real servers' replies, as IPVS bypasses connection tracking; accept what comes from the real servers before it",
			})
		}
	}
	return all, nil
}

// dropsInvalidCTState reports whether a rule drops packets for being invalid: "ct
// state invalid drop", "ct state { invalid, untracked } reject", or a map with
// "invalid : drop".
func dropsInvalidCTState(c *nftables.Conn, t *nftables.Table, rule []expr.Any) bool {
	state, invalid := uint32(0), false
	for _, e := range rule {
		switch e := e.(type) {
		case *expr.Ct:
			state = 0
			if e.Key == expr.CtKeySTATE && !e.SourceRegister {
				state = e.Register
			}
		case *expr.Bitwise:
			if state != 0 && e.SourceRegister == state && len(e.Mask) == 4 {
				invalid = binaryutil.NativeEndian.Uint32(e.Mask)&ctStateInvalid != 0
			}
		case *expr.Lookup:
			if state == 0 || e.SourceRegister != state {
				continue
			}
			found, kind := findInvalidCTState(c, t, e)
			if e.IsDestRegSet && kind == expr.VerdictDrop {
				return true
			}
			invalid = found && !e.IsDestRegSet
		case *expr.Verdict:
			if invalid && e.Kind == expr.VerdictDrop {
				return true
			}
		case *expr.Reject:
			if invalid {
				return true
			}
		}
	}
	return false
}

// findInvalidCTState reports whether a set contains the conntrack state "invalid". For a verdict
// map it also returns that state's verdict.
func findInvalidCTState(c *nftables.Conn, t *nftables.Table, l *expr.Lookup) (found bool, kind expr.VerdictKind) {
	elements, err := c.GetSetElements(&nftables.Set{Table: t, Name: l.SetName, KeyType: nftables.TypeCTState, Anonymous: true})
	if err != nil {
		// A set that cannot be read is not reported.
		return false, 0
	}
	for _, e := range elements {
		if len(e.Key) == 4 && binaryutil.NativeEndian.Uint32(e.Key) == ctStateInvalid {
			if kind, err = parseVerdict(e.Val); err != nil {
				// The elements of a plain set have no verdict.
				kind = expr.VerdictContinue
			}
			return true, kind
		}
	}
	return false, 0
}
