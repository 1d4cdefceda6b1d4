package preflight

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/daemon/checklist"
	"saru/internal/kernel/nftable"
	"saru/internal/saru/preflight/firewall"
	"saru/internal/saru/settings"
)

// A daemonPort is a port on which one of the daemons must get packets.
type daemonPort struct {
	daemon, protocol string
	number           uint16
	isOnLoopback     bool
}

func (p daemonPort) String() string {
	text := fmt.Sprintf("%s's %s %d", p.daemon, strings.ToUpper(p.protocol), p.number)
	if p.isOnLoopback {
		text += " on lo"
	}
	return text
}

func listDaemonPorts(openings []firewall.Opening) (all []daemonPort) {
	for _, o := range openings {
		if o.Hook != firewall.Input || !o.IsOfDaemon() {
			continue
		}
		for _, ports := range o.Ports {
			for n := int(ports.First); n <= int(ports.Last); n++ {
				all = append(all, daemonPort{o.Purpose, ports.Protocol, uint16(n), o.Interface == "lo"})
			}
		}
	}
	return all
}

// warnOfClosedPorts names the chains whose rules drop the daemons' own ports. If the rules cannot
// be read, listDroppingFirewallRules says so.
func warnOfClosedPorts(l *checklist.List, openings []firewall.Opening) {
	c := new(nftables.Conn)
	chains, _ := nftable.ListForeignChains(c, settings.TablePrefix)
	for _, ch := range chains {
		if !isIPv4InputChain(ch) {
			continue
		}
		rules, _ := c.GetRules(ch.Table, ch)
		if closed := findClosedPorts(c, ch, rules, openings); len(closed) > 0 {
			l.Warnf("other rules", "chain %s of the nftables table %s drops %s; 'saru check --firewall nft' prints rules that accept them",
				ch.Name, ch.Table.Name, strings.Join(closed, ", "))
		}
	}
}

// isIPv4InputChain reports whether the daemons' packets, which are IPv4, pass ch on their way in.
func isIPv4InputChain(ch *nftables.Chain) bool {
	seesIPv4 := ch.Table.Family == nftables.TableFamilyINet || ch.Table.Family == nftables.TableFamilyIPv4
	return seesIPv4 && nftable.HasHook(ch, nftables.ChainHookInput)
}

// findClosedPorts describes the daemons' ports that a chain's rules are certain to drop. A port
// counts as open if any earlier rule may accept it or jump elsewhere.
func findClosedPorts(c *nftables.Conn, ch *nftables.Chain, rules []*nftables.Rule, openings []firewall.Opening) (closed []string) {
	if !isIPv4InputChain(ch) {
		return nil
	}
	elementsBySet := map[string][]nftables.SetElement{}
	readSet := func(name string) []nftables.SetElement {
		if _, has := elementsBySet[name]; !has {
			// A set that cannot be read counts as unknown.
			elementsBySet[name], _ = c.GetSetElements(&nftables.Set{Table: ch.Table, Name: name})
		}
		return elementsBySet[name]
	}
	for _, port := range listDaemonPorts(openings) {
		for _, rule := range rules {
			result := applyRule(rule, port, readSet)
			if result == ruleDrops {
				closed = append(closed, port.String())
			}
			if result != ruleGoesOn {
				break
			}
		}
	}
	return closed
}

// A ruleResult is what a rule does with the first packet to a port.
type ruleResult int

const (
	ruleGoesOn ruleResult = iota
	ruleMayAccept
	ruleDrops
)

// applyRule knows the conditions on the protocol, the destination port, the interface lo and the
// connection's state. It takes any other condition as possibly true.
func applyRule(rule *nftables.Rule, port daemonPort, readSet func(string) []nftables.SetElement) ruleResult {
	// value is what the last expression has loaded, or nil if that is unknown.
	var value []byte
	var previous expr.Any
	isCertain := true
	for _, e := range rule.Exprs {
		holds := true
		switch e := e.(type) {
		case *expr.Counter, *expr.Log:
		case *expr.Meta, *expr.Payload, *expr.Ct:
			value = port.load(e)
		case *expr.Bitwise:
			value = applyMask(value, e)
		case *expr.Cmp:
			if e.Op == expr.CmpOpEq && !port.isOnLoopback && isLoopbackTest(previous, e) {
				return ruleGoesOn
			}
			isKnown := value != nil && len(value) == len(e.Data)
			isCertain, holds = isCertain && isKnown, !isKnown || compare(value, e.Op, e.Data)
		case *expr.Range:
			isInside := compare(value, expr.CmpOpGte, e.FromData) && compare(value, expr.CmpOpLte, e.ToData)
			isCertain, holds = isCertain && value != nil, value == nil || isInside == (e.Op == expr.CmpOpEq)
		case *expr.Lookup:
			if e.IsDestRegSet {
				return ruleMayAccept
			}
			// A longer key joins several fields, of which value has only the last.
			elements := readSet(e.SetName)
			isKnown := value != nil && len(elements) > 0 && len(elements[0].Key) == len(value)
			isCertain, holds = isCertain && isKnown, !isKnown || setContains(elements, value) != e.Invert
		case *expr.Reject:
			return dropIf(isCertain)
		case *expr.Verdict:
			if e.Kind == expr.VerdictDrop {
				return dropIf(isCertain)
			}
			return ruleMayAccept
		default:
			value, isCertain = nil, false
		}
		if !holds {
			break
		}
		previous = e
	}
	return ruleGoesOn
}

// isLoopbackTest reports whether two expressions compare the incoming interface with lo.
func isLoopbackTest(load expr.Any, test *expr.Cmp) bool {
	meta, is := load.(*expr.Meta)
	return is && (meta.Key == expr.MetaKeyIIF || meta.Key == expr.MetaKeyIIFNAME) && bytes.Equal(daemonPort{isOnLoopback: true}.load(meta), test.Data)
}

func dropIf(isCertain bool) ruleResult {
	if isCertain {
		return ruleDrops
	}
	return ruleGoesOn
}

// load returns what an expression reads from a packet to the port, or nil if that is unknown.
func (p daemonPort) load(e expr.Any) []byte {
	switch e := e.(type) {
	case *expr.Payload:
		if e.Base == expr.PayloadBaseTransportHeader && e.Offset == 2 && e.Len == 2 {
			return binary.BigEndian.AppendUint16(nil, p.number)
		}
	case *expr.Ct:
		if e.Key == expr.CtKeySTATE {
			return binary.NativeEndian.AppendUint32(nil, expr.CtStateBitNEW)
		}
	case *expr.Meta:
		switch {
		case e.Key == expr.MetaKeyL4PROTO && p.protocol == "tcp":
			return []byte{unix.IPPROTO_TCP}
		case e.Key == expr.MetaKeyL4PROTO:
			return []byte{unix.IPPROTO_UDP}
		case e.Key == expr.MetaKeyIIF && p.isOnLoopback:
			// The kernel gives lo the index 1 in every namespace.
			return binary.NativeEndian.AppendUint32(nil, 1)
		case e.Key == expr.MetaKeyIIFNAME && p.isOnLoopback:
			return append([]byte("lo"), make([]byte, unix.IFNAMSIZ-2)...)
		}
	}
	return nil
}

func applyMask(value []byte, e *expr.Bitwise) (masked []byte) {
	if len(value) != len(e.Mask) || len(value) != len(e.Xor) {
		return nil
	}
	for i, b := range value {
		masked = append(masked, b&e.Mask[i]^e.Xor[i])
	}
	return masked
}

// compare compares byte by byte, as nft_cmp_eval in net/netfilter/nft_cmp.c does.
func compare(a []byte, op expr.CmpOp, b []byte) bool {
	switch order := bytes.Compare(a, b); op {
	case expr.CmpOpEq:
		return order == 0
	case expr.CmpOpNeq:
		return order != 0
	case expr.CmpOpLt:
		return order < 0
	case expr.CmpOpLte:
		return order <= 0
	case expr.CmpOpGt:
		return order > 0
	default:
		return order >= 0
	}
}

// setContains looks a key up. A set of ranges has an element at each start, and one after each end.
func setContains(elements []nftables.SetElement, key []byte) bool {
	hasRanges := slices.ContainsFunc(elements, func(e nftables.SetElement) bool { return e.IntervalEnd })
	var nearest *nftables.SetElement
	for i, e := range elements {
		if bytes.Equal(e.Key, key) && !e.IntervalEnd {
			return true
		}
		if bytes.Compare(e.Key, key) > 0 {
			continue
		}
		if nearest == nil || bytes.Compare(e.Key, nearest.Key) > 0 || bytes.Equal(e.Key, nearest.Key) && !e.IntervalEnd {
			nearest = &elements[i]
		}
	}
	return hasRanges && nearest != nil && !nearest.IntervalEnd
}
