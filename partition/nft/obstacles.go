package nft

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// An Obstacle is something in other people's rules that drops what a share
// serves, or may.
type Obstacle struct {
	Where string // "table inet filter, chain forward, rule 7"
	What  string
}

func (o Obstacle) String() string { return o.Where + ": " + o.What }

// Obstacles reads the ruleset of this network namespace, the share's own tables
// apart, whose name starts with own. nat says that real servers' replies come
// through the forward hook. Only what can be told from a rule alone is found:
// rules of iptables-legacy are not seen, nor conditions that never hold.
func Obstacles(own string, nat bool) (all []Obstacle, err error) {
	c, chains, err := othersChains(own)
	if err != nil {
		return nil, err
	}
	for _, ch := range chains {
		found, err := obstaclesIn(c, ch, nat)
		if errors.Is(err, unix.ENOENT) {
			continue // somebody removed it meanwhile
		}
		if err != nil {
			return nil, fmt.Errorf("nft: read table %s, chain %s: %w", ch.Table.Name, ch.Name, err)
		}
		all = append(all, found...)
	}
	return all, nil
}

// PolicyObstacles returns the Obstacles that are chains' policies. It reads no rules, however many
// there are.
func PolicyObstacles(own string, nat bool) (all []Obstacle, err error) {
	_, chains, err := othersChains(own)
	if err != nil {
		return nil, err
	}
	for _, ch := range chains {
		if o, is := policy(ch, nat); is {
			all = append(all, o)
		}
	}
	return all, nil
}

// othersChains returns those of tables whose name does not start with own, and the
// connection that they were read by.
func othersChains(own string) (*nftables.Conn, []*nftables.Chain, error) {
	c, err := nftables.New()
	if err != nil {
		return nil, nil, fmt.Errorf("nft: %w", err)
	}
	chains, err := c.ListChains()
	if err != nil {
		return nil, nil, fmt.Errorf("nft: list chains: %w", err)
	}
	return c, slices.DeleteFunc(chains, func(ch *nftables.Chain) bool { return ch.Table == nil || strings.HasPrefix(ch.Table.Name, own) }), nil
}

var familyNames = map[nftables.TableFamily]string{
	nftables.TableFamilyINet: "inet", nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6",
	nftables.TableFamilyNetdev: "netdev", nftables.TableFamilyBridge: "bridge", nftables.TableFamilyARP: "arp",
}

func place(ch *nftables.Chain) string {
	return fmt.Sprintf("table %s %s, chain %s", familyNames[ch.Table.Family], ch.Table.Name, ch.Name)
}

// policy returns the Obstacle that a chain's policy is, if it is one.
func policy(ch *nftables.Chain, nat bool) (o Obstacle, is bool) {
	if ch.Policy == nil || *ch.Policy != nftables.ChainPolicyDrop || !ofIP(ch) {
		return o, false
	}
	switch {
	case hooks(ch, nftables.ChainHookInput):
		return Obstacle{place(ch), "its policy is drop: it must accept what goes to the virtual addresses, as if this host itself served them"}, true
	case hooks(ch, nftables.ChainHookForward) && nat:
		return Obstacle{place(ch), "its policy is drop: it must accept what real servers send, and what goes to them"}, true
	}
	return o, false
}

func hooks(ch *nftables.Chain, hook *nftables.ChainHook) bool {
	return ch.Hooknum != nil && *ch.Hooknum == *hook
}

func ofIP(ch *nftables.Chain) bool {
	return slices.Contains([]nftables.TableFamily{nftables.TableFamilyINet, nftables.TableFamilyIPv4, nftables.TableFamilyIPv6}, ch.Table.Family)
}

func obstaclesIn(c *nftables.Conn, ch *nftables.Chain, nat bool) (all []Obstacle, err error) {
	if o, is := policy(ch, nat); is {
		all = append(all, o)
	}
	if !ofIP(ch) {
		return all, nil
	}
	// What a chain without a hook is jumped to from is not looked for.
	forwards := nat && (ch.Hooknum == nil || hooks(ch, nftables.ChainHookForward))
	rules, err := c.GetRules(ch.Table, ch)
	if err != nil {
		return nil, err
	}
	for _, r := range rules {
		here := fmt.Sprintf("%s, rule handle %d", place(ch), r.Handle)
		if slices.ContainsFunc(r.Exprs, func(e expr.Any) bool { _, is := e.(*expr.SynProxy); return is }) {
			all = append(all, Obstacle{
				here,
				"it answers handshakes itself (synproxy): no other director knows the sequence numbers that it makes up, so its connections end at a failover",
			})
		}
		if forwards && dropsInvalid(c, ch.Table, r.Exprs) {
			all = append(all, Obstacle{
				here,
				"it drops what connection tracking calls invalid: that includes real servers' replies, as IPVS bypasses connection tracking; accept what comes from the real servers before it",
			})
		}
	}
	return all, nil
}

// dropsInvalid reports whether a rule drops packets for being invalid: "ct
// state invalid drop", "ct state { invalid, untracked } reject", or a map with
// "invalid : drop".
func dropsInvalid(c *nftables.Conn, t *nftables.Table, rule []expr.Any) bool {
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
				invalid = binaryutil.NativeEndian.Uint32(e.Mask)&ctInvalid != 0
			}
		case *expr.Lookup:
			if state == 0 || e.SourceRegister != state {
				continue
			}
			found, kind := invalidIn(c, t, e)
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

// invalidIn reports whether a set has the state invalid, and what a map does
// with it.
func invalidIn(c *nftables.Conn, t *nftables.Table, l *expr.Lookup) (found bool, kind expr.VerdictKind) {
	elements, err := c.GetSetElements(&nftables.Set{Table: t, Name: l.SetName, KeyType: nftables.TypeCTState, Anonymous: true})
	if err != nil {
		return false, 0 // an obstacle that cannot be read is not named
	}
	for _, e := range elements {
		if len(e.Key) == 4 && binaryutil.NativeEndian.Uint32(e.Key) == ctInvalid {
			if kind, err = verdictIn(e.Val); err != nil {
				kind = expr.VerdictContinue // an element of a set has none
			}
			return true, kind
		}
	}
	return false, 0
}
