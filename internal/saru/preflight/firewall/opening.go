package firewall

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/saru/settings"
)

// A Hook is the place of netfilter at which a packet must be accepted.
type Hook string

// The hooks have their names in nftables.
const (
	Input   Hook = "input"
	Forward Hook = "forward"
	Output  Hook = "output"
)

var allHooks = []Hook{Input, Forward, Output}

// An Opening is a kind of packet that must pass. A field with its zero value matches all packets.
type Opening struct {
	Purpose string
	Hook    Hook
	Ports   []Ports
	// HasSourcePorts means that Ports are those of the sender.
	HasSourcePorts bool
	From, To       []netip.Prefix
	// Interface is where the packets come in, or at the hook Output where they leave.
	Interface string
	Mark      uint32
	// IsReply limits the opening to connections that connection tracking knows.
	IsReply bool

	// MayBeInvalid means that connection tracking does not follow these packets' connections.
	MayBeInvalid bool
	// IsUsual means that firewalld and ufw have this opening of their own accord.
	IsUsual bool
	// IsAlwaysListed puts a usual opening into the summary, since a rule for ports may close it.
	IsAlwaysListed bool
}

// splitAtBans returns the openings that come first in a chain, and those that follow the operator's bans.
func splitAtBans(openings []Opening) (first, late []Opening) {
	for _, o := range openings {
		if o.Hook == Input && (o.Purpose == "clients" || o.IsReply) {
			late = append(late, o)
		} else {
			first = append(first, o)
		}
	}
	return first, late
}

// Ports is a range of ports of a protocol, or the whole protocol if First is 0. For ICMPv6 it
// is a range of types, which only an opening with IsUsual may have.
type Ports struct {
	Protocol    string
	First, Last uint16
}

// The protocols have their names in /etc/protocols.
const (
	tcp    = "tcp"
	udp    = "udp"
	icmp   = "icmp"
	icmpv6 = "ipv6-icmp"
	igmp   = "igmp"
)

func onePort(protocol string, port uint16) Ports { return Ports{protocol, port, port} }

// formatRange returns the port, or the first and the last with the separator between them.
func (p Ports) formatRange(separator string) string {
	if p.First == p.Last {
		return fmt.Sprint(p.First)
	}
	return fmt.Sprint(p.First, separator, p.Last)
}

// mergePorts sorts ranges, and joins those that touch.
func mergePorts(all []Ports) (merged []Ports) {
	for _, p := range slices.SortedFunc(slices.Values(all), func(a, b Ports) int {
		return cmp.Or(strings.Compare(a.Protocol, b.Protocol), cmp.Compare(a.First, b.First))
	}) {
		switch n := len(merged) - 1; {
		case n < 0 || merged[n].Protocol != p.Protocol:
			merged = append(merged, p)
		case merged[n].First == 0:
		case int(p.First) <= int(merged[n].Last)+1:
			merged[n].Last = max(merged[n].Last, p.Last)
		default:
			merged = append(merged, p)
		}
	}
	return merged
}

// mergeNetworks sorts networks, and leaves out those that another one contains.
func mergeNetworks(all []netip.Prefix) (merged []netip.Prefix) {
	all = slices.Clone(all)
	for i := range all {
		all[i] = all[i].Masked()
	}
	slices.SortFunc(all, func(a, b netip.Prefix) int { return cmp.Or(a.Addr().Compare(b.Addr()), a.Bits()-b.Bits()) })
	for _, p := range all {
		if len(merged) == 0 || !merged[len(merged)-1].Contains(p.Addr()) {
			merged = append(merged, p)
		}
	}
	return merged
}

func hosts(addrs ...netip.Addr) (all []netip.Prefix) {
	for _, a := range addrs {
		if a.IsValid() {
			all = append(all, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	return all
}

func hostsOf(endpoints ...netip.AddrPort) (all []netip.Prefix) {
	for _, at := range endpoints {
		all = append(all, hosts(at.Addr())...)
	}
	return all
}

// A family is a version of IP.
type family int

const (
	ipv4 family = 4
	ipv6 family = 6
)

func (f family) choose(for4, for6 string) string {
	if f == ipv4 {
		return for4
	}
	return for6
}

func (f family) filter(networks []netip.Prefix) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(networks), func(p netip.Prefix) bool { return p.Addr().Is4() != (f == ipv4) })
}

// familiesOf returns IPv4, which the nodes always use, and IPv6 if an opening has such an address.
func familiesOf(openings []Opening) []family {
	if slices.ContainsFunc(openings, func(o Opening) bool { return len(ipv6.filter(o.From))+len(ipv6.filter(o.To)) > 0 }) {
		return []family{ipv4, ipv6}
	}
	return []family{ipv4}
}

// A rule is the part of an Opening for one family and one protocol.
type rule struct {
	Opening
	family family
	// protocol is "" for all. Ports is empty if the rule covers all ports.
	protocol string
}

// split returns the rules of o for a family. There are none if o has only the other family.
func (o Opening) split(f family) (rules []rule) {
	r := rule{Opening: o, family: f}
	r.From = f.filter(o.From)
	r.To = f.filter(o.To)
	r.Ports = nil
	if len(r.From) == 0 && len(o.From) > 0 || len(r.To) == 0 && len(o.To) > 0 {
		return nil
	}
	if len(o.Ports) == 0 {
		return []rule{r}
	}
	for _, p := range o.Ports {
		isOnlyIPv4 := p.Protocol == icmp || p.Protocol == igmp
		isOnlyIPv6 := p.Protocol == icmpv6
		if f == ipv6 && isOnlyIPv4 || f == ipv4 && isOnlyIPv6 {
			continue
		}
		if p.Protocol != r.protocol {
			r.protocol = p.Protocol
			rules = append(rules, r)
		}
		if last := &rules[len(rules)-1]; p.First != 0 {
			last.Ports = append(last.Ports, p)
		}
	}
	return rules
}

// A simpleRule has at most one source, one destination and one range of ports. Each is "" for any.
type simpleRule struct {
	rule
	from, to string
	ports    Ports
}

// expand returns the rules of o for a firewall that has no lists.
func (o Opening) expand(f family) (all []simpleRule) {
	for _, r := range o.split(f) {
		for _, from := range orZero(settings.VIPTexts(r.From)) {
			for _, to := range orZero(settings.VIPTexts(r.To)) {
				for _, ports := range orZero(r.Ports) {
					// iptables has no ranges of types.
					for ; r.protocol == icmpv6 && ports.First < ports.Last; ports.First++ {
						all = append(all, simpleRule{r, from, to, onePort(icmpv6, ports.First)})
					}
					all = append(all, simpleRule{r, from, to, ports})
				}
			}
		}
	}
	return all
}

func orZero[T any](list []T) []T {
	if len(list) == 0 {
		return make([]T, 1)
	}
	return list
}

func selectHook(openings []Opening, hook Hook) []Opening {
	return slices.DeleteFunc(slices.Clone(openings), func(o Opening) bool { return o.Hook != hook })
}
