package prober

import (
	"net/netip"
	"strings"
)

// A bulletin holds a director's probe results for gossip. It is encoded as three fields
// separated by spaces. Further fields are ignored. An example is "0tw3fa9c1s/ f
// 10.9.0.2".
type bulletin struct {
	reports []string     // probe.Report.Text for each clientWay, "" where it does not probe
	causes  string       // the letter of each cause that it has found
	from    []netip.Addr // that its probes come from, one of each family
}

func (b bulletin) text() string {
	var from []string
	for _, a := range b.from {
		from = append(from, a.String())
	}
	return strings.Join(b.reports, "/") + " " + b.causes + " " + strings.Join(from, ",")
}

// parseBulletin skips malformed parts.
func parseBulletin(text string) bulletin {
	fields := append(strings.Split(text, " "), "", "")
	b := bulletin{reports: strings.Split(fields[0], "/"), causes: fields[1]}
	for t := range strings.SplitSeq(fields[2], ",") {
		if a, err := netip.ParseAddr(t); err == nil && len(b.from) < 2 {
			b.from = append(b.from, a)
		}
	}
	return b
}

// report returns the report on a way, or "".
func (b bulletin) report(way int) string {
	if way >= len(b.reports) {
		return ""
	}
	return b.reports[way]
}
