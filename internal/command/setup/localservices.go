package setup

import (
	"net/netip"
	"slices"

	"saru/health"
	checks "saru/internal/checkd/settings"
	"saru/internal/saru/settings"
)

// takeOverLocalServices replaces IPVS where all real servers are directors. There are two cases.
//
// Each director may be its own only real server, as is common for databases. There IPVS balances
// nothing, and the virtual server exists for its check, whose failure stops keepalived. Or the owner
// may balance over all directors. saru drops such packets, but can divide the clients itself.
func (cs *clusterSpec) takeOverLocalServices(m *Machine, peers []netip.Addr) {
	mayBeLocal := cs.Target == "" || cs.Target == targetLocal
	if len(cs.groups) == 0 || len(cs.services) == 0 || !mayBeLocal || len(cs.Servers) > 0 {
		return
	}
	at := cs.checkdConfig.Services[0].Start
	const rest = "scripts and mail are not taken; to keep IPVS, use --target ipvs"
	switch {
	case !slices.ContainsFunc(cs.services, func(s health.Service) bool { return !cs.isLocalService(s) }):
		cs.Remarkf(at, "the only real server is this director itself, so each director now answers with its own, "+
			"and hands over while that fails; the virtual server's %s", rest)
	case !cs.isRouted() && cs.balancesOverDirectors(peers):
		// With --target local and no --mode, such a file has always given mode single.
		cs.hadAllDirectorsServing = cs.Target == ""
		cs.findNeedsOfAddrs("")
		cs.Remarkf(at, "the real servers are the directors, so each now answers its own clients, "+
			"and hands them over soon after its port closes; the virtual server's scheduler, weights, %s", rest)
	default:
		return
	}
	for _, service := range cs.services {
		cs.takeOverLocalService(m, at, service)
	}
	cs.services = nil
	cs.checkdConfig.Services = nil
	cs.Target = targetLocal
}

// takeOverLocalService replaces a service's checks. A lone server gets trackers, which allow it the
// same time for a restart. It is not named if only commands watch it, since saru waits only a few
// seconds for their next run. One of several is always named, since its clients can go elsewhere.
func (cs *clusterSpec) takeOverLocalService(m *Machine, at checks.FileLine, service health.Service) {
	server := service.Servers[slices.IndexFunc(service.Servers, func(s health.Server) bool { return cs.isOwnAddr(s.Addr.Addr()) })]
	if server.Forward == health.NAT {
		cs.Remarkf(at, "without NAT the server gets its clients at %v, so it must listen there or on all addresses", service.ID.Addr)
	}
	isBalanced := len(service.Servers) > 1
	isNamed := isBalanced || len(server.Probes) == 0
	var trackers []trackerSpec
	for _, p := range server.Probes {
		testsOnlyPort := p.Check.Kind == "connect" && p.Target.Port() == service.ID.Addr.Port()
		isNamed = isNamed || testsOnlyPort
		if isBalanced && testsOnlyPort {
			continue
		}
		asksForPrimary := cs.checksForPrimary(m, p)
		if asksForPrimary {
			cs.needOneActiveServer(at, "only the primary database passes the check of "+service.ID.Label())
		}
		switch tracker, ok := cs.convertOwnCheck(m, at, p); {
		case ok:
			switch {
			case cs.runsProgramsAtTakeover():
				// The check may pass only after a program has promoted the standby, which a closed director never runs.
				if asksForPrimary {
					cs.Remarkf(at, "%s seems to pass only at the primary database, but a replica can still take over; "+
						"unless a script promotes it, add primary = true to the [[track]]", tracker.name)
				}
			case asksForPrimary:
				tracker.addKey("effect", settings.TrackClose)
				cs.Remarkf(at, noteOnCheckForPrimary, tracker.name)
			case isBalanced && cs.hasOnlyOneService():
				// The check may be all that kept clients from a replica, and closing stops no other service.
				tracker.addKey("effect", settings.TrackClose)
			}
			trackers = append(trackers, tracker)
		case testsOnlyPort:
			cs.Remarkf(at, "a probe without the check's retries watches %s, so a restart of the server may move the address", service.ID.Label())
		default:
			isNamed = true
			cs.addTaskf(at, "the check of %s tested more than that its port is open, and is not taken; write a [[track]] with a command that tests the same", service.ID.Label())
		}
	}
	if isBalanced && (service.Persistent != 0 || service.Scheduler == "sh" || service.Scheduler == "mh") {
		cs.dividesByClientAddr = true
	}
	for _, g := range cs.groups {
		cs.watchServer(g, service.ID.Addr, trackers, isNamed)
		for _, counterpart := range g.counterparts {
			if counterpart != nil {
				cs.watchServer(counterpart, service.ID.Addr, trackers, isNamed)
			}
		}
	}
}

// runsProgramsAtTakeover reports whether a director that becomes MASTER runs a script or starts resources.
func (cs *clusterSpec) runsProgramsAtTakeover() bool {
	isForMaster := func(s roleScript) bool { return s.keyword == "notify" || s.keyword == "notify_master" }
	return slices.ContainsFunc(cs.listGroupsOfAllDirectors(), func(g *failoverGroup) bool {
		return len(g.resources) > 0 || slices.ContainsFunc(g.scripts, isForMaster)
	})
}

// hasOnlyOneService reports whether there is one virtual service, and no virtual IP beside it.
func (cs *clusterSpec) hasOnlyOneService() bool {
	return len(cs.services) == 1 && len(cs.virtualAddrSet) == 1
}

// watchServer gives a group the trackers of a service and its name, if it has the address.
func (cs *clusterSpec) watchServer(g *failoverGroup, service netip.AddrPort, trackers []trackerSpec, isNamed bool) {
	i := slices.IndexFunc(g.addrs, func(v virtualAddr) bool { return v.Addr == service.Addr() })
	if i < 0 {
		return
	}
	g.trackers = append(g.trackers, trackers...)
	if isNamed {
		withPort := g.addrs[i]
		withPort.port = service.Port()
		withPort.otherProtocol = ""
		g.addrs = append(g.addrs, withPort)
		if slices.Contains(cs.groups, g) {
			cs.virtualAddrs = append(cs.virtualAddrs, withPort)
		}
	}
}

// balancesOverDirectors reports whether each service routes its clients directly to all directors,
// and to no other server.
func (cs *clusterSpec) balancesOverDirectors(peers []netip.Addr) bool {
	for _, s := range cs.services {
		var remote []netip.Addr
		for _, server := range s.Servers {
			if server.Forward != health.DirectRouting || server.Weight == 0 {
				return false
			}
			if a := server.Addr.Addr(); !cs.isOwnAddr(a) {
				remote = append(remote, a)
			}
		}
		slices.SortFunc(remote, netip.Addr.Compare)
		if !cs.canBeProbed(s) || len(s.Servers) != len(remote)+1 || !slices.Equal(remote, peers) {
			return false
		}
	}
	return true
}

// canBeProbed reports whether a test of one TCP port can stand for a service. A fallback gets
// clients while the director keeps the address.
func (cs *clusterSpec) canBeProbed(s health.Service) bool {
	return s.ID.Protocol == protocolTCP && s.ID.Addr.Port() != 0 && cs.isVirtualAddr(s.ID.Addr.Addr()) && s.Fallback == nil
}

// isLocalService reports whether this director's own server would get all of a service's clients
// without IPVS too.
func (cs *clusterSpec) isLocalService(s health.Service) bool {
	if !cs.canBeProbed(s) || len(s.Servers) != 1 {
		return false
	}
	server := s.Servers[0]
	// NAT may be there to reach a server that listens on another address. A script for the
	// server's failure shows that the check is the purpose.
	return cs.isOwnAddr(server.Addr.Addr()) && (server.Forward != health.NAT || server.Addr.Port() == s.ID.Addr.Port() && cs.runsScriptAtServerFailure())
}

func (cs *clusterSpec) runsScriptAtServerFailure() bool {
	return slices.ContainsFunc(cs.checkdConfig.Services, func(s *checks.Service) bool {
		return slices.ContainsFunc(s.Alerts, func(a *checks.Alert) bool {
			return a.Command != "" && slices.Contains(a.Events, checks.EventServerDown)
		})
	})
}
