package settings

import (
	"slices"
	"strings"

	"saru/internal/config"
)

// A Gather is share.gather. Some virtual services are divided by the client's address on all
// ports. Gather says which of them take the other services of their address along.
type Gather uint8

// The values of share.gather.
const (
	// GatherAll is the default, because the first release knows no other value. Directors
	// that derive different divisions cannot serve together.
	GatherAll Gather = iota
	// GatherMarks is the least that is always right: IPVS looks a packet's mark up before
	// its port (ip_vs_service_find in net/netfilter/ipvs/ip_vs_ctl.c).
	GatherMarks
	// GatherNone is right if no packet of another service gets a persistent mark.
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
