package api

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/daemon/metrics"
	"saru/internal/saru/verdict"
	"saru/internal/saru/verdict/changes"
)

// RouteStatus describes this director's route in mode routed.
type RouteStatus struct {
	verdict.Route
	StateReason string `json:"why,omitempty"`
	// LifetimeLeftMS is how long the preferred route would outlive saru.
	LifetimeLeftMS float64 `json:"lifetime_left_ms"`
	HoldMS         float64 `json:"hold_ms"`
	// Guard is nil with target = "local".
	Guard *GuardStatus `json:"guard,omitempty"`
	// Packets counts the packets that other hosts have sent to the addresses, since the start.
	Packets uint64 `json:"packets"`
	// Probe is the result of the director's own probes. It is empty if there is nothing to probe.
	Probe string `json:"probe,omitempty"`
}

// IsRouted reports whether the share is in mode routed.
func (s *ShareStatus) IsRouted() bool { return s.Mode == "routed" }

// ProtocolStateFor returns the name that the state of a route has in the other modes, so that scripts
// and alert rules need no new values. There "waiting" means that a share does not run at all.
func ProtocolStateFor(routeState string) string {
	switch routeState {
	case "waiting":
		return "joining"
	case "drained":
		return "draining"
	}
	return routeState
}

// describeAnnouncement names the better of the routes that a director announces.
func describeAnnouncement(r *verdict.Route) string {
	switch {
	case r == nil:
		return "-"
	case r.IsPreferred:
		return "preferred"
	case r.IsLastResort:
		return "last resort"
	}
	return "none"
}

// text describes the route in one line.
func (r *RouteStatus) text() string {
	text := r.State + ReasonSuffix(r.StateReason) + "; "
	switch {
	case r.IsPreferred:
		text += fmt.Sprintf("preferred, with %.0f s of its lifetime left", math.Ceil(r.LifetimeLeftMS/1000))
	case r.IsLastResort:
		text += "only the last resort"
	default:
		text += "not announced"
	}
	text += fmt.Sprintf("; %d packets/s", r.PacketsPerSecond)
	if r.Probe != "" {
		text += "; its own probes are " + r.Probe
	}
	return text
}

// addRoute describes a node of a routed share. Its part of the clients is that of the packets, and
// empty if there are none.
func (n *Node) addRoute(share *ShareSummary) {
	var own, all uint64
	for _, m := range share.Members {
		if m.Route != nil {
			all += min(m.Route.PacketsPerSecond, maxPacketRate)
		}
	}
	if r := n.member.Route; r != nil {
		own = min(r.PacketsPerSecond, maxPacketRate)
		if n.member.State != "foreign" && n.member.State != "unheard" {
			n.State = r.State
		}
	}
	n.Route, n.ClientPercent = describeAnnouncement(n.member.Route), ""
	if all > 0 {
		n.ClientPercent = changes.FormatPercent(int(own), int(all))
	}
}

// addBGPPeers adds a line for each director that has had a BGP session.
func (st *Status) addBGPPeers(p *page, share *ShareSummary) {
	label := "BGP"
	for _, n := range st.ListNodes(share) {
		if r := n.member.Route; !n.IsMissing && r != nil && len(r.BGPPeers) > 0 {
			p.addField(label, "%s: %s", n.ShortName, strings.Join(printable.Strings(r.BGPPeers), ", "))
			label = ""
		}
	}
}

// maxPacketRate keeps the sums of reported rates from overflowing.
const maxPacketRate = 1 << 40

// formatPacketRate returns the node's packets a second for the table of directors.
func (n *Node) formatPacketRate() string {
	if n.member.Route == nil {
		return fmt.Sprintf("%9s", "-")
	}
	return fmt.Sprintf("%9d", n.member.Route.PacketsPerSecond)
}

// IsOnlyRouted reports whether all shares are in mode routed.
func (st *Status) IsOnlyRouted() bool {
	return !slices.ContainsFunc(st.allShares(), func(s ShareSummary) bool { return !s.Share.IsRouted() })
}

// writeRouteMetrics adds the route of each routed share.
func (st *Status) writeRouteMetrics(s *metrics.Sink) {
	for _, share := range st.allShares() {
		r, id := share.Share.Route, strconv.Itoa(share.Share.ID)
		if r == nil {
			continue
		}
		for _, state := range []string{"waiting", "joining", "ready", "degraded", "drained"} {
			s.Flag("route_state", "1 for the state that this director is in, in mode routed.", r.State == state, "share", id, "state", state)
		}
		s.Flag("route_preferred", "1 while the addresses are on saru-fit.", r.IsPreferred, "share", id)
		s.Flag("route_last_resort", "1 while the addresses are on saru-last.", r.IsLastResort, "share", id)
		s.Gauge("route_lifetime_left_seconds", "Time until the preferred route expires unless it is renewed.", r.LifetimeLeftMS/1000, "share", id)
		s.Counter("route_packets_total", "Packets that other hosts have sent to the addresses of a routed share.", r.Packets, "share", id)
	}
}

// printRouted is Print for a share in mode routed.
func (e *FlowExplanation) printRouted(w io.Writer) error {
	_, err := fmt.Fprintf(w, `flow      %s
director  the routers choose one of: %s
why       in mode routed every director forwards each packet that it gets
here      %s is %s
show      %s
`, e.Flow, joinDirectors(e.NewFlowAcceptors), e.LocalDirector.Node, e.LocalDirector.Route.text(), e.TcpdumpCommand)
	return err
}
