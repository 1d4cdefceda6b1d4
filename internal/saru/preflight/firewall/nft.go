package firewall

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/saru/settings"
)

const (
	// DaemonsChain has the rules that versions 0.3.0 to 0.5.0 printed for a chain that drops only some ports.
	DaemonsChain = "saru_daemons"
	// InputChain and ClientsChain have the rules before and behind the bans of an input chain that drops.
	InputChain, ClientsChain = "saru_input", "saru_clients"
)

// loadNftCommand leaves out each jump that its base chain has already. nft has no condition for that,
// and the file needs all its jumps at a boot.
const loadNftCommand = `awk '!/^(add|insert) rule/ || system("nft list chain "$3" "$4" "$5" 2>&1 | grep -qw "$NF)' FILE | nft -f -`

// OwnTableNames matches the names of the daemons' tables. packaging/nftables/load-firewall has a copy.
const OwnTableNames = `saru(-[0-9]+)?(_forward|_guard|_claims|_calls|_sources|_routing|_accept|-traffic|_underlay_[0-9]+)?|syncd([0-9]+|_defer)`

// listOwnRulesCommand leaves out the daemons' tables, whose copies block the virtual IPs or may not load.
const listOwnRulesCommand = `{ echo flush ruleset; nft list ruleset | sed -E '/^table \w+ (` + OwnTableNames + `) \{$/,/^\}/d'; }`

// renderNft adds a chain to each table that drops, and jumps there from the top of the base chain.
// Clients are accepted further down, behind the bans. Connection tracking does not follow the connections
// of IPVS, so their later packets take a shortcut past the rules that drop stray packets.
func renderNft(p *Plan) string {
	s := newScript(p, "Save this as FILE. This command loads it, and repeats no jump of earlier rules:", "  "+loadNftCommand,
		"To keep it, include FILE at the end of /etc/nftables.conf. It goes into your",
		"own tables, because an accept in another table would not overrule their drop.",
		"If that file does not make all of these tables, no rule at all loads at a",
		"boot: try 'nft -c -f' on it. Or save the whole ruleset, without saru's tables:", "  "+listOwnRulesCommand+" >/etc/nftables.conf")
	for _, hook := range allHooks {
		openings := selectHook(p.Openings, hook)
		if len(openings) == 0 {
			continue
		}
		// The tables of iptables and of firewalld take rules only from those programs.
		chains := slices.DeleteFunc(slices.Clone(p.DroppingChains), func(c Chain) bool {
			format := c.ownerFormat()
			if c.Hook == hook && format != "" {
				s.addf("# TO DO: table %s %s drops too; for that use --firewall %s.", c.Family, c.Table, format)
			}
			return c.Hook != hook || format != ""
		})
		if len(chains) == 0 && hook != Output {
			s.addf("\n# No %s chain of yours drops by default now, so these are the usual names.", hook)
			chains = []Chain{{Family: "inet", Table: "filter", Name: string(hook), Hook: hook}}
			s.addf("add table inet filter\nadd chain inet filter %s { type filter hook %[1]s priority filter; }", hook)
		}
		for _, c := range chains {
			name := "saru_" + string(hook)
			first, late := splitAtBans(openings)
			s.addNftChain(c, name, first, familiesOf(p.Openings))
			s.addf("insert rule %s %s %s jump %s", c.Family, c.Table, c.Name, name)
			if len(late) > 0 {
				s.addNftChain(c, ClientsChain, late, familiesOf(p.Openings))
				s.addNftJumpsToClients(c)
			}
		}
	}
	return s.String()
}

// ownerFormat returns the value of --firewall for the program that owns a chain, or "" for nft.
func (c Chain) ownerFormat() string {
	switch {
	case c.Table == "firewalld":
		return "firewalld"
	case c.Family != "inet" && c.Table == "filter" && c.Name == strings.ToUpper(string(c.Hook)):
		return "iptables or ufw"
	}
	return ""
}

func (s *script) addNftChain(base Chain, name string, openings []Opening, families []family) {
	table := base.Family + " " + base.Table
	s.addf("\nadd chain %s %s\nflush chain %[1]s %[2]s\ntable %[1]s {\n\tchain %[2]s {", table, name)
	if base.Family != "inet" {
		families = slices.DeleteFunc(slices.Clone(families), func(f family) bool { return f.choose("ip", "ip6") != base.Family })
	}
	for _, o := range openings {
		var lines []string
		for _, f := range families {
			for _, r := range o.split(f) {
				// A rule without addresses is the same for both families.
				if line := r.formatNft(); !slices.Contains(lines, line) {
					lines = append(lines, line)
					s.addf("\t\t%s accept comment %q", line, o.Purpose)
				}
			}
		}
	}
	s.addf("\t}\n}")
}

func (s *script) addNftJumpsToClients(base Chain) {
	table := base.Family + " " + base.Table
	s.addf("table %s {\n\tchain %s {\n\t\tct state invalid jump %s\n\t\tct state new tcp flags & syn == 0 jump %[3]s\n\t}\n}", table, InputChain, ClientsChain)
	if base.ClientsIndex == 0 {
		s.addf("add rule %s %s jump %s", table, base.Name, ClientsChain)
		return
	}
	s.addf("# This place is behind your bans, and before your last rules, which drop the rest.\n"+
		"# If you include this file, print it again when you change chain %s.", base.Name)
	s.addf("insert rule %s %s index %d jump %s", table, base.Name, base.ClientsIndex, ClientsChain)
}

func (r *rule) formatNft() string {
	var w words
	if keyword := "iifname"; r.Interface != "" {
		if r.Hook == Output {
			keyword = "oifname"
		}
		w.add(keyword, `"`+r.Interface+`"`)
	}
	ip := r.family.choose("ip", "ip6")
	w.add(ip+" saddr", formatNftSet(settings.VIPTexts(r.From)))
	w.add(ip+" daddr", formatNftSet(settings.VIPTexts(r.To)))
	var ports []string
	for _, p := range r.Ports {
		ports = append(ports, p.formatRange("-"))
	}
	field := r.protocol + " " + r.choosePortWord("sport", "dport")
	if r.protocol == icmpv6 {
		field = "icmpv6 type"
	}
	w.add(field, formatNftSet(ports))
	if len(ports) == 0 {
		// nft knows these names even without /etc/protocols.
		w.add("meta l4proto", strings.Replace(r.protocol, icmpv6, "icmpv6", 1))
	}
	if r.Mark != 0 {
		w.add("meta mark", fmt.Sprint(r.Mark))
	}
	if r.IsReply {
		w.add("ct state", "established,related")
	}
	return w.String()
}

func formatNftSet(items []string) string {
	if len(items) > 1 {
		return "{ " + strings.Join(items, ", ") + " }"
	}
	return strings.Join(items, "")
}
