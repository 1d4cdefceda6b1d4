package prober

import (
	"slices"
	"strings"

	"saru/internal/saru/fault"
)

// A Diagnosis lists the known causes of failed probes that this director finds by itself.
type Diagnosis struct {
	// Firewall means that a chain drops packets by default. StaleVIP means that a host has a
	// virtual address on its own MAC. OtherTCProgram means that another tool's program runs
	// before saru's.
	Firewall, StaleVIP, OtherTCProgram bool
	// Faults holds the director's active faults. Those of the LAN are known causes.
	Faults []fault.Fault
}

func (d Diagnosis) hasFault(source fault.Source) bool {
	return slices.ContainsFunc(d.Faults, func(f fault.Fault) bool { return f.Source == source })
}

// A knownCause is a common reason for probes to fail. Probes decide who serves; a cause only
// shows the operator where to look.
type knownCause struct {
	// letter stands for the cause in a reportSet.
	letter string
	// affectsAll means that the cause concerns all directors, whichever of them found it.
	affectsAll bool
	text       string
	isFound    func(Diagnosis) bool
}

var knownCauses = []knownCause{
	{"f", false, "its firewall drops packets by default ('saru check' there names the chain)", func(d Diagnosis) bool { return d.Firewall }},
	{"u", false, "the switch does not flood frames for the shared MAC to it", func(d Diagnosis) bool { return d.hasFault(fault.Flooding) }},
	{"s", false, "it gets less of the flooded traffic than others (storm control)", func(d Diagnosis) bool { return d.hasFault(fault.StormControl) }},
	{"a", true, "requests for a virtual address get no answer (ARP inspection, MLD snooping)", func(d Diagnosis) bool { return d.hasFault(fault.ARP) }},
	{"v", true, "a machine answers for a virtual address with its own MAC (a stale VIP)", func(d Diagnosis) bool { return d.StaleVIP }},
	{"t", false, "another tool's tc program runs before saru's ('bpftool net' there lists them)", func(d Diagnosis) bool { return d.OtherTCProgram }},
}

// letters returns the letters of the causes that this director finds.
func (d Diagnosis) letters() (letters string) {
	for _, c := range knownCauses {
		if c.isFound(d) {
			letters += c.letter
		}
	}
	return letters
}

// causesOf returns the causes that may explain failed probes of one director.
func causesOf(name string, all map[string]reportSet) (texts []string) {
	for _, c := range knownCauses {
		for by, b := range all {
			if (c.affectsAll || by == name) && strings.Contains(b.causes, c.letter) {
				texts = append(texts, c.text)
				break
			}
		}
	}
	return texts
}
