package routedmode

import (
	"context"
	"net/netip"
	"slices"

	"saru/internal/base/printable"
	"saru/internal/saru/fault"
	"saru/internal/saru/routedmode/advertise"
	"saru/internal/saru/verdict"
)

// A sessionView is what this director knows of its routing daemon.
type sessionView struct {
	advertise.SessionState
	peers []verdict.BGPPeer
	fault fault.Fault
}

func (m *Mode) loadSession() sessionView {
	m.trafficMu.Lock()
	defer m.trafficMu.Unlock()
	return m.session
}

// reportSessions passes a change of the routing daemon's state on to the report and the table of faults.
func (m *Mode) reportSessions(ctx context.Context, next sessionView, others otherRoutes, isSettled bool) {
	next.fault = m.findSessionFault(next, others, isSettled)
	m.trafficMu.Lock()
	old := m.session
	m.session = next
	m.trafficMu.Unlock()
	if next.SessionState != old.SessionState || next.fault != old.fault || !slices.Equal(next.peers, old.peers) {
		m.Engine.SetFault(ctx, next.fault)
		m.Reports.RequestRenewal()
	}
}

func (m *Mode) findSessionFault(own sessionView, others otherRoutes, isSettled bool) fault.Fault {
	var up, down []netip.Addr
	for _, p := range own.peers {
		if p.IsUp {
			up = append(up, p.Addr)
		} else {
			down = append(down, p.Addr)
		}
	}
	all := slices.Concat(own.peers, others.peers)
	unannounced := m.findFamily(func(vip netip.Addr) bool { return len(up) > 0 && !verdict.HasSessionFor(vip, own.peers, all) })
	f := fault.Fault{Source: fault.SourceBGPSession}
	switch {
	case own.IsMissing:
		f.Impact, f.Message = "the routers do not learn its route", "it has no BGP session"
		f.Remedy = "start its routing daemon, or look at the daemon's sessions"
	case unannounced != "" && (isSettled || len(down) > 0):
		f.Impact, f.Message = unannounced+" clients may not reach it", "it has no BGP session for "+unannounced
		f.Remedy = "look at its routing daemon's sessions"
	case len(down) > 0:
		f.Impact, f.Message = "a router does not learn its route", "its BGP session with "+printable.JoinAbbreviated(printable.Strings(down))+" is down"
		f.Remedy = "look at its routing daemon's sessions; if you have removed that peer, restart saru"
	default:
		f.Impact, f.Message, f.Remedy = advertise.DescribeStrictFilter(m.Settings.VIPs(), up)
	}
	return f
}

// findFamilyOfOwnSessions names an address family that this director can announce, and no other ready
// one. It returns "" if there is none.
func (m *Mode) findFamilyOfOwnSessions(own sessionView, others otherRoutes) string {
	all := slices.Concat(own.peers, others.peers)
	return m.findFamily(func(vip netip.Addr) bool {
		// A director that names no peers may have a static route, or an earlier release.
		mayAnnounce := func(peers []verdict.BGPPeer) bool { return len(peers) == 0 || verdict.HasSessionFor(vip, peers, all) }
		return others.ready > 0 && verdict.HasSessionFor(vip, own.peers, all) && !slices.ContainsFunc(others.peersOfReady, mayAnnounce)
	})
}

// findFamily names the family of the first virtual address that matches, or returns "".
func (m *Mode) findFamily(matches func(vip netip.Addr) bool) string {
	vips := m.Settings.VIPs()
	switch i := slices.IndexFunc(vips, func(p netip.Prefix) bool { return matches(p.Addr()) }); {
	case i < 0:
		return ""
	case vips[i].Addr().Is4():
		return "IPv4"
	}
	return "IPv6"
}
