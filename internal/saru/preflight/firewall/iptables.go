package firewall

import (
	"fmt"
	"strconv"
	"strings"
)

// findClientsPlaceScript prints the number for the jump to the clients' rules. It goes back from the end
// of INPUT to the last rule that accepts or names a source. A jump counts as the last rule of its target.
const findClientsPlaceScript = `awk '/^-N/ { last[$2] = "RETURN" } /^-A/ { last[$2] = $0 } /^-A INPUT / { rule[++n] = $0; target[n] = $NF }
  END { while (n > 1 && (rule[n] last[target[n]]) !~ /ACCEPT|RETURN| -s |src/) n--; print n + 1 }'`

// renderIptables makes the same chains as renderNft. iptables-restore replaces a chain at once, so no
// client is refused while the rules are applied again.
func renderIptables(p *Plan) string {
	s := newScript(p, "Run this in a shell. To keep it, save your rules as usual, for example with", "'netfilter-persistent save'.")
	for _, f := range familiesOf(p.Openings) {
		program := f.choose("iptables", "ip6tables")
		for _, hook := range allHooks {
			first, late := splitAtBans(selectHook(p.Openings, hook))
			if len(first) == 0 {
				continue
			}
			chain := "saru-" + string(hook)
			s.addf("\n%s-restore --noflush <<'END'\n*filter", program)
			s.addIptablesChain(chain, first, f)
			if len(late) > 0 {
				s.addIptablesChain("saru-clients", late, f)
				s.addf("-A %s -m conntrack --ctstate INVALID -j saru-clients\n-A %[1]s -p tcp --tcp-flags SYN NONE -m conntrack --ctstate NEW -j saru-clients", chain)
			}
			s.addf("COMMIT\nEND")
			s.addf("%s -C %s -j %s 2>/dev/null || %[1]s -I %[2]s -j %[3]s", program, strings.ToUpper(string(hook)), chain)
			if len(late) > 0 {
				s.addf("# Clients come behind your bans, and before your last rules, which drop the rest.")
				s.addf("%s -C INPUT -j saru-clients 2>/dev/null || %[1]s -I INPUT \"$(%[1]s -S |\n  %s)\" -j saru-clients", program, findClientsPlaceScript)
			}
		}
	}
	return s.String()
}

func (s *script) addIptablesChain(name string, openings []Opening, f family) {
	s.addf(":%s - [0:0]", name)
	for _, o := range openings {
		for _, r := range o.expand(f) {
			s.addf("-A %s %s -m comment --comment %q -j ACCEPT", name, r.formatIptables(quoteForRestore), o.Purpose)
		}
	}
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
