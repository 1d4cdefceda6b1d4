package firewall

import (
	"fmt"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/saru/settings"
)

// A SummaryLine describes an opening for people.
type SummaryLine struct{ Purpose, Packets string }

// Summarize describes what must come in or be forwarded. It leaves out what is sent, and what
// nearly every firewall accepts.
func Summarize(openings []Opening) (lines []SummaryLine) {
	for _, o := range openings {
		if o.Hook != Output && (!o.IsUsual || o.IsAlwaysListed) {
			lines = append(lines, SummaryLine{o.Purpose, o.describe()})
		}
	}
	return lines
}

func (o Opening) describe() string {
	var words, ports []string
	for _, p := range o.Ports {
		switch name := strings.ToUpper(p.Protocol); {
		case p.Protocol == icmpv6:
			// The line says ICMP already.
		case p.First == 0:
			ports = append(ports, name)
		case o.HasSourcePorts:
			ports = append(ports, name+" source port "+p.formatRange("-"))
		default:
			ports = append(ports, name+" "+p.formatRange("-"))
		}
	}
	if o.Hook == Forward {
		words = append(words, "forward")
	}
	switch {
	case o.Mark != 0:
		words = append(words, fmt.Sprint("mark ", o.Mark))
	case len(ports) == 0:
		words = append(words, "all")
	}
	add := func(preposition string, items []string) {
		if len(items) > 0 {
			words = append(words, strings.TrimSpace(preposition+" "+printable.JoinAbbreviated(items)))
		}
	}
	add("", ports)
	add("from", settings.VIPTexts(o.From))
	add("to", settings.VIPTexts(o.To))
	add("on", strings.Fields(o.Interface))
	return strings.Join(words, " ")
}
