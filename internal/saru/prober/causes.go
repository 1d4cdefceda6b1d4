package prober

import (
	"slices"
	"strings"

	"saru/internal/saru/fault"
)

// A Diagnosis lists the known causes of failed probes that this director finds by itself.
type Diagnosis struct {
	// FirewallDropsByDefault means that a chain drops packets by default. HasStaleVIP means
	// that a host has a virtual address on its own MAC. OtherTCProgramRunsFirst means that
	// another tool's program runs before saru's.
	FirewallDropsByDefault, HasStaleVIP, OtherTCProgramRunsFirst bool
	// Faults holds the director's active faults. Those of the LAN are known causes.
	Faults []fault.Fault
}

func (d Diagnosis) hasFault(source fault.Source) bool {
	return slices.ContainsFunc(d.Faults, func(f fault.Fault) bool { return f.Source == source })
}

// A knownFailureCause is a common reason for probes to fail. Probes decide who serves; a cause only
// shows the operator where to look.
type knownFailureCause struct {
	// wireLetter is the letter that encodes the cause in the reports that directors exchange.
	wireLetter string
	// affectsAllDirectors means that the cause concerns all directors, whichever of them found it.
	affectsAllDirectors bool
	text                string
	isFound             func(Diagnosis) bool
}

var knownFailureCauses = []knownFailureCause{
	{"f", false, "its firewall drops packets by default ('saru check' there names the chain)", func(d Diagnosis) bool { return d.FirewallDropsByDefault }},
	{"u", false, "the switch does not flood frames for the shared MAC to it", func(d Diagnosis) bool { return d.hasFault(fault.SourceFlooding) }},
	{"s", false, "it gets less of the flooded traffic than others (storm control)", func(d Diagnosis) bool { return d.hasFault(fault.SourceStormControl) }},
	{"a", true, "requests for a virtual address get no answer (ARP inspection, MLD snooping)", func(d Diagnosis) bool { return d.hasFault(fault.SourceARP) }},
	{"v", true, "a machine answers for a virtual address with its own MAC (a stale VIP)", func(d Diagnosis) bool { return d.HasStaleVIP }},
	{"t", false, "another tool's tc program runs before saru's ('bpftool net' there lists them)", func(d Diagnosis) bool { return d.OtherTCProgramRunsFirst }},
}

// causeLetters returns the letters of the causes that this director finds.
func (d Diagnosis) causeLetters() (letters string) {
	for _, c := range knownFailureCauses {
		if c.isFound(d) {
			letters += c.wireLetter
		}
	}
	return letters
}

// possibleFailureCauses returns the causes that may explain failed probes of one director.
func possibleFailureCauses(name string, all map[string]reportSet) (texts []string) {
	for _, c := range knownFailureCauses {
		for by, b := range all {
			if (c.affectsAllDirectors || by == name) && strings.Contains(b.causeLetters, c.wireLetter) {
				texts = append(texts, c.text)
				break
			}
		}
	}
	return texts
}
