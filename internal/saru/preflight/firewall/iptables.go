package firewall

import (
	"fmt"
	"strconv"
	"strings"
)

// renderIptables fills a chain for each hook, and jumps there from the top of the built-in chain.
// iptables-restore replaces a chain at once, so no client is refused while the rules are applied again.
func renderIptables(p *Plan) string {
	s := newScript(p, "Run this in a shell. To keep it, save your rules as usual, for example with",
		"'netfilter-persistent save'. These rules come first in their chains. To ban", "clients of the virtual IPs, use the table raw.")
	for _, f := range familiesOf(p.Openings) {
		program := f.choose("iptables", "ip6tables")
		for _, hook := range allHooks {
			openings, chain := selectHook(p.Openings, hook), "saru-"+string(hook)
			if len(openings) == 0 {
				continue
			}
			s.addf("\n%s-restore --noflush <<'END'\n*filter\n:%s - [0:0]", program, chain)
			for _, o := range openings {
				for _, r := range o.expand(f) {
					s.addf("-A %s %s -m comment --comment %q -j ACCEPT", chain, r.formatIptables(quoteForRestore), o.Purpose)
				}
			}
			s.addf("COMMIT\nEND")
			s.addf("%s -C %s -j %s 2>/dev/null || %[1]s -I %[2]s -j %[3]s", program, strings.ToUpper(string(hook)), chain)
		}
	}
	return s.String()
}

// formatIptables returns the rule's matches. quote is applied to the interface's name.
func (r *simpleRule) formatIptables(quote func(string) string) string {
	var w words
	if r.Hook == Output {
		w.add("-o", quote(r.Interface))
	} else {
		w.add("-i", quote(r.Interface))
	}
	w.add("-s", r.from)
	w.add("-d", r.to)
	// iptables knows the name of IGMP only from /etc/protocols, which may be missing.
	w.add("-p", strings.Replace(r.protocol, igmp, "2", 1))
	if r.protocol == icmpv6 && r.ports.First != 0 {
		w.add("--icmpv6-type", fmt.Sprint(r.ports.First))
	} else if r.ports.First != 0 {
		w.add(r.choosePortWord("--sport", "--dport"), r.ports.formatRange(":"))
	}
	if r.Mark != 0 {
		w.add("-m mark --mark", fmt.Sprint(r.Mark))
	}
	if r.IsReply {
		w.add("-m conntrack --ctstate", "ESTABLISHED,RELATED")
	}
	return w.String()
}

// quoteForRestore protects an interface's name in the input of iptables-restore.
func quoteForRestore(name string) string {
	if plainWordPattern.MatchString(name) {
		return name
	}
	return strconv.Quote(name)
}
