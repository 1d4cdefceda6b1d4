package prober

import (
	"slices"
	"strings"

	"saru/internal/saru/fault"
)

// A Diagnosis lists the faults that this director finds by itself.
type Diagnosis struct {
	Firewall, StaleVIP, Preceded bool
	// Faults holds the director's active faults. Those of the LAN are known causes.
	Faults []fault.Fault
}

func (d Diagnosis) hasFault(source fault.Source) bool {
	return slices.ContainsFunc(d.Faults, func(f fault.Fault) bool { return f.Source == source })
}

// A cause is a known reason for probes to fail. Probes decide who serves; a cause only tells
// the operator where to look.
type cause struct {
	letter string // in a bulletin
	wide   bool   // it concerns all directors, whichever of them found it
	text   string
	found  func(Diagnosis) bool
}

var causes = []cause{
	{"f", false, "its firewall drops packets by default ('saru check' there names the chain)", func(d Diagnosis) bool { return d.Firewall }},
	{"u", false, "the switch does not flood frames for the shared MAC to it", func(d Diagnosis) bool { return d.hasFault(fault.Flooding) }},
	{"s", false, "it gets less of the flooded traffic than others (storm control)", func(d Diagnosis) bool { return d.hasFault(fault.StormControl) }},
	{"a", true, "requests for a virtual address get no answer (ARP inspection, MLD snooping)", func(d Diagnosis) bool { return d.hasFault(fault.ARP) }},
	{"v", true, "a machine answers for a virtual address with its own MAC (a stale VIP)", func(d Diagnosis) bool { return d.StaleVIP }},
	{"t", false, "another tool's tc program runs before saru's ('bpftool net' there lists them)", func(d Diagnosis) bool { return d.Preceded }},
}

// letters returns the letters of the causes that this director finds.
func (d Diagnosis) letters() (letters string) {
	for _, c := range causes {
		if c.found(d) {
			letters += c.letter
		}
	}
	return letters
}

// causesOf returns the causes that may explain failed probes of one director.
func causesOf(name string, all map[string]bulletin) (texts []string) {
	for _, c := range causes {
		for by, b := range all {
			if (c.wide || by == name) && strings.Contains(b.causes, c.letter) {
				texts = append(texts, c.text)
				break
			}
		}
	}
	return texts
}
