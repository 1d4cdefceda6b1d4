package firewall

import (
	"cmp"
	"slices"
)

// renderUfw uses ufw's commands where they suffice. Its before.rules drop invalid packets ahead of
// all those, so the packets of IPVS are accepted in that file.
func renderUfw(p *Plan) string {
	s := newScript(p, "Run this in a shell. It lasts beyond a reboot. 'ufw status numbered' and",
		"'ufw delete' remove the rules of a director that has left.")
	dropsOutput := slices.ContainsFunc(p.DroppingChains, func(c Chain) bool { return c.Hook == Output })
	for _, f := range familiesOf(p.Openings) {
		var early []simpleRule
		for _, o := range p.Openings {
			if o.IsUsual || o.Hook == Output && !dropsOutput {
				continue
			}
			for _, r := range o.expand(f) {
				if r.MayBeInvalid || r.Mark != 0 || !slices.Contains([]string{"", tcp, udp}, r.protocol) {
					early = append(early, r)
				} else {
					s.addf("ufw %s comment %s", r.formatUfw(), quoteForShell(o.Purpose))
				}
			}
		}
		file := f.choose("/etc/ufw/before.rules", "/etc/ufw/before6.rules")
		s.addf("sed -i '/^# BEGIN saru$/,/^# END saru$/d' %s", file)
		s.addf("sed -i '/^# End required lines/r /dev/stdin' %s <<'END'\n# BEGIN saru", file)
		for _, r := range early {
			s.addf("-A %s-before-%s %s -j ACCEPT", f.choose("ufw", "ufw6"), r.Hook, r.formatIptables(func(name string) string { return name }))
		}
		s.addf("# END saru\nEND")
		s.addf("grep -q '^# BEGIN saru$' %s || echo 'add the lines above to %[1]s yourself' >&2", file)
	}
	s.addf("ufw reload")
	return s.String()
}

func (r *simpleRule) formatUfw() string {
	w := words{map[Hook]string{Input: "allow in", Forward: "route allow in", Output: "allow out"}[r.Hook]}
	w.add("on", quoteForShell(r.Interface))
	w.add("proto", r.protocol)
	ports := ""
	if r.ports.First != 0 {
		ports = r.ports.formatRange(":")
	}
	w.add("from", cmp.Or(r.from, "any"))
	if r.HasSourcePorts {
		w.add("port", ports)
	}
	w.add("to", cmp.Or(r.to, "any"))
	if !r.HasSourcePorts {
		w.add("port", ports)
	}
	return w.String()
}
