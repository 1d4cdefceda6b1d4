package settings

import (
	"slices"
	"strings"

	"saru/internal/config"
)

// A Gather is the value of share.gather. Some virtual services must be divided by the client's
// address on all ports. Gather selects which of them impose that division on the other
// services of their virtual address.
type Gather uint8

// The values of share.gather.
const (
	// GatherAll is the default, because the first release knows no other value. Directors
	// that derive different divisions cannot serve together.
	GatherAll Gather = iota
	// GatherMarks selects only the services of firewall marks. That is the least that is
	// always correct, since IPVS looks a packet's mark up before its port (ip_vs_service_find
	// in net/netfilter/ipvs/ip_vs_ctl.c).
	GatherMarks
	// GatherNone selects none. That is correct if no packet of another service gets a
	// persistent mark.
	GatherNone
)

var gatherNames = []string{GatherAll: "all", GatherMarks: "marks", GatherNone: "none"}

func (g Gather) String() string { return gatherNames[g] }

func parseGather(text string) (Gather, error) {
	i := slices.Index(gatherNames, strings.ToLower(strings.TrimSpace(text)))
	if i < 0 {
		return 0, config.Invalidf("share.gather = %q: no such value; use %q, %q or %q", text, GatherAll, GatherMarks, GatherNone)
	}
	return Gather(i), nil
}
