package preflight

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/interdaemon/unmatched"
	"saru/internal/saru/settings"
)

// Directors tells the directors' addresses from those of other real servers.
type Directors struct {
	Mode string
	// Own has addresses of this director, and Others the other nodes of cluster.join.
	Own, Others []netip.Addr
}

// DescribeUseAsRealServers returns the cause and the remedy if IPVS would send clients from one
// director to another with the virtual address as their destination, or else "". In modes forward
// and single the receiver drops such a packet, because it lacks the bucket. In the other modes its
// IPVS schedules the packet again. If each director chooses the other, the packet goes back and
// forth until its TTL ends.
//
// isCertain is false where the setup may work: another node may be a witness or have other files,
// a standby's server may be stopped, and some schedulers choose alike on all directors, or leave a
// server idle.
func (d Directors) DescribeUseAsRealServers(services []health.Service) (text string, isCertain bool) {
	admitsOthersClients := d.Mode == settings.ModeRouted.String() || d.Mode == settings.ModeSpread.String() || d.Mode == settings.ModeFlood.String()
	for _, s := range services {
		// The rule that sets a mark can exempt the packets from other directors.
		mayBeScheduledAlike := s.ID.Mark != 0 || s.Scheduler == "mh" || len(s.Servers) == 1
		if len(d.Others) == 0 || admitsOthersClients && mayBeScheduledAlike {
			continue
		}
		losesConnections := d.Mode == settings.ModeForward.String()
		own, isOwnBalanced := findServerAmong(s, d.Own)
		other, isOtherBalanced := findServerAmong(s, d.Others)
		switch {
		case isOwnBalanced && isOtherBalanced && losesConnections:
			return describeDirectorAsServer(other, s.ID), true
		case other.IsValid():
			text = describeDirectorAsServer(other, s.ID)
		case isOwnBalanced && len(s.Servers) > 1 && text == "":
			text = describeDirectorAsServer(own, s.ID)
		}
	}
	return text, false
}

// findServerAmong returns a real server with one of addrs that is not behind NAT. isBalanced means
// that it gets a part of the new connections by direct routing whenever it is up.
func findServerAmong(s health.Service, addrs []netip.Addr) (found netip.Addr, isBalanced bool) {
	matches := func(r health.Real) bool { return r.Forward != health.NAT && slices.Contains(addrs, r.Addr.Addr()) }
	if s.Fallback != nil && matches(*s.Fallback) {
		found = s.Fallback.Addr.Addr()
	}
	balances := s.Proportional() || s.Scheduler == "rr" || s.Scheduler == "lc"
	for _, server := range s.Servers {
		if !matches(server.Real) {
			continue
		}
		found = server.Addr.Addr()
		isReserve := slices.ContainsFunc(s.Servers, func(o health.Server) bool { return o.Tier < server.Tier })
		if balances && server.Forward == health.DirectRouting && server.Weight > 0 && !isReserve {
			return found, true
		}
	}
	return found, false
}

func describeDirectorAsServer(a netip.Addr, id health.ServiceID) string {
	return fmt.Sprintf("%v is a director and a real server of %s, and connections that IPVS sends from one director to another can get lost; "+
		"use other real servers, or let each director answer its own clients: run 'saru init' with --target local --force and without --servers", a, id.Label())
}

// checkDirectorsAsRealServers returns an error if connections are sure to fail, and warns if they may.
func (d *daemonSet) checkDirectorsAsRealServers(l *checklist.List) error {
	for _, s := range d.saru.Shares {
		if !s.UsesIPVS {
			continue
		}
		isVirtual := func(a netip.Addr) bool {
			return slices.ContainsFunc(s.VIPs, func(v netip.Prefix) bool { return v.Contains(a) })
		}
		directors := Directors{Mode: s.Mode.String(), Own: slices.DeleteFunc(listOwnAddrs(), isVirtual)}
		for _, node := range s.JoinAddrs {
			directors.Others = append(directors.Others, node.Addr())
		}
		directors.Others = unmatched.DropOwnAddrs(directors.Others)
		services := slices.DeleteFunc(slices.Clone(d.configuredServices()), func(v health.Service) bool {
			// With several shares nothing shows to which of them a mark belongs.
			isOwnMark := v.ID.Mark != 0 && len(d.saru.Shares) == 1
			return !isOwnMark && !isVirtual(v.ID.Addr.Addr())
		})
		text, isCertain := directors.DescribeUseAsRealServers(services)
		if isCertain && d.isExpected("checkd") {
			return config.Invalidf("%s", text)
		}
		if text != "" {
			l.Warnf("saru", "%s; a witness may be a real server", text)
		}
	}
	return nil
}

// listOwnAddrs returns the addresses of this machine at which others can reach it.
func listOwnAddrs() (own []netip.Addr) {
	// Other checks fail if the addresses cannot be read.
	all, _ := net.InterfaceAddrs()
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil && !p.Addr().IsLoopback() {
			own = append(own, p.Addr())
		}
	}
	return own
}
