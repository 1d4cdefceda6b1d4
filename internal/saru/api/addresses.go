package api

import (
	"maps"
	"slices"
	"strings"

	"saru/internal/base/printable"
)

// IsConfigured reports whether the node can be given the share, unlike a witness or a mere member.
func (s *ShareStatus) IsConfigured() bool { return len(s.VIPs) > 0 || s.OnlyElects }

// describeAddresses names the share's addresses with their interfaces.
func (s *ShareStatus) describeAddresses() string {
	switch {
	case s.OnlyElects && s.Interface != "":
		return "no address; needs the link of " + s.Interface
	case s.OnlyElects:
		return "no address"
	case s.Interface == "":
		return printable.JoinAbbreviated(s.VIPs)
	case len(s.VIPsByInterface) == 0:
		return printable.JoinAbbreviated(s.VIPs) + " on " + s.Interface
	}
	var places []string
	for _, device := range slices.Sorted(maps.Keys(s.VIPsByInterface)) {
		if vips := s.VIPsByInterface[device]; len(vips) > 0 {
			places = append(places, printable.JoinAbbreviated(vips)+" on "+device)
		}
	}
	return strings.Join(places, "; ")
}
