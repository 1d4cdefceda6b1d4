package verdict

import (
	"net/netip"
	"slices"
)

// A Route is what a director tells the others about its route, in mode routed.
type Route struct {
	// State is an advertise.State.
	State string `json:"state"`
	// IsPreferred and IsLastResort say which of its two routes the director announces.
	IsPreferred  bool `json:"preferred"`
	IsLastResort bool `json:"last_resort"`
	// SyncdHearsPeer means that the director's syncd answers, and hears another.
	SyncdHearsPeer bool `json:"syncd_hears_peer,omitempty"`
	// LacksSyncd means that its syncd is stopping, or does not answer.
	LacksSyncd bool `json:"lacks_syncd,omitempty"`
	// SpeaksBGP and IsUnrouted are those of advertise.SessionState.
	SpeaksBGP  bool `json:"speaks_bgp,omitempty"`
	IsUnrouted bool `json:"unrouted,omitempty"`
	// BGPPeers is empty for a director before release 0.6.0.
	BGPPeers []BGPPeer `json:"bgp_peers,omitempty"`
	// WorkingServices lists the named servers on the director that are known to work.
	WorkingServices []string `json:"working_services,omitempty"`
	// PacketsPerSecond and Clients describe what the director gets. Clients is a lower bound. In
	// a report both follow only large changes, and by some seconds.
	PacketsPerSecond uint64 `json:"packets_per_second"`
	Clients          int    `json:"clients"`
}

// A BGPPeer is a host with which a director's routing daemon has or has had a session.
type BGPPeer struct {
	Addr netip.Addr `json:"address"`
	IsUp bool       `json:"up"`
}

func (p BGPPeer) String() string {
	if p.IsUp {
		return p.Addr.String() + " is up"
	}
	return p.Addr.String() + " is down"
}

// HasSessionFor reports whether a director with its own peers can announce the family of vip. all has the
// peers of all directors. Only where none of those has that family does a session of the other carry it.
// The exception is an unnumbered session (RFC 8950) of a director that has no other for IPv4.
//
// BUG(session): If the only director that has ever had a session of a family stops, the others'
// sessions are taken to carry that family. Their warning ends, although the family has no route.
func HasSessionFor(vip netip.Addr, own, all []BGPPeer) bool {
	isOfFamily := func(p BGPPeer) bool { return p.Addr.Is4() == vip.Is4() }
	needsFamily := slices.ContainsFunc(all, isOfFamily)
	hasOwnOfFamily := slices.ContainsFunc(own, isOfFamily)
	return slices.ContainsFunc(own, func(p BGPPeer) bool {
		isUnnumbered := p.Addr.Is6() && p.Addr.IsLinkLocalUnicast() && !hasOwnOfFamily
		return p.IsUp && (isOfFamily(p) || !needsFamily || isUnnumbered)
	})
}

// mayGetPackets reports whether m is a living director that has not reported a lack of clients.
// Their count spans some seconds, so sparse traffic does not make the summary flicker.
func mayGetPackets(m Member) bool {
	reportsNoClients := m.Report != nil && m.Report.Route != nil && m.Report.Route.Clients <= 0
	return !m.IsWitness && !m.isMissing() && !reportsNoClients
}
