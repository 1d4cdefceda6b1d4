package setup

import (
	"net/netip"
	"slices"

	"saru/health"
	checks "saru/internal/checkd/settings"
	"saru/internal/saru/settings"
)

// This file finds the old setups in which the server of one director had all clients of a service.
// That server may be a database, and the standby's a replica that must get no writes.

const lossOfOneActiveServer = "the servers of all directors get clients at once, so two databases would both take writes"

// needOneActiveServer makes mode single the default. The first reason is enough.
func (cs *clusterSpec) needOneActiveServer(at checks.FileLine, reason string) {
	if !cs.hadOneActiveServer {
		cs.hadOneActiveServer = true
		cs.needSingleOwner(at, reason, lossOfOneActiveServer)
	}
}

// findServicesOfOneDirector also reads the partners' files, since any director may have been MASTER.
func (cs *clusterSpec) findServicesOfOneDirector(m *Machine, peers []netip.Addr) {
	// Without groups, the servers of --servers say nothing about the old setup.
	if len(cs.groups) == 0 && (!cs.isConversion() || len(cs.Servers) > 0) {
		return
	}
	configs := []*importedConfig{cs.importedConfig}
	for _, p := range cs.partners {
		configs = append(configs, p.config)
	}
	isLocal := func(a netip.Addr) bool {
		// ownAddrs lacks the addresses on lo, which are the source of their own routes.
		return a.IsLoopback() || cs.isVirtualAddr(a) || cs.isOwnAddr(a) || m.findSource(a) == a
	}
	isRemote := func(a netip.Addr) bool { return !isLocal(a) }
	isNoDirector := func(a netip.Addr) bool { return isRemote(a) && !slices.Contains(peers, a) }
	at := inFile(cs.ConvertFrom)
	for _, c := range configs {
		// Without the service in IPVS, the MASTER's own server got the clients at the virtual IP.
		if slices.ContainsFunc(c.checkdConfig.LoneFallbacks, isLocal) {
			cs.needOneActiveServer(at, "a virtual_server has only the director's own sorry_server")
		}
		for _, service := range c.services {
			active := listActiveServers(service)
			if len(active) == 0 || slices.ContainsFunc(active, isNoDirector) {
				continue
			}
			if len(active) == 1 || keepsClientsOnOneServer(service) || !slices.ContainsFunc(active, isRemote) {
				cs.needOneActiveServer(at, "one director's own server had all clients of "+service.ID.Label())
			}
		}
	}
}

// listActiveServers returns the addresses that get a service's clients while all checks pass.
func listActiveServers(s health.Service) (all []netip.Addr) {
	var highest, total uint32
	for _, server := range s.Servers {
		highest = max(highest, server.Weight)
		total += server.Weight
	}
	if s.Fallback != nil && total < max(s.Quorum, 1) {
		return []netip.Addr{s.Fallback.Addr.Addr()}
	}
	prefersHighest := s.Scheduler == "fo" || s.Scheduler == "ovf"
	for _, server := range s.Servers {
		// If all weights are 0, the servers are only down for now.
		if server.Weight == highest || server.Weight > 0 && !prefersHighest {
			all = append(all, server.Addr.Addr())
		}
	}
	return slices.Compact(all)
}

// keepsClientsOnOneServer reports whether IPVS gives all clients of a service to the same one of its servers.
func keepsClientsOnOneServer(s health.Service) bool {
	hasOneTemplate := s.Persistent != 0 && s.Netmask.IsUnspecified()
	return hasOneTemplate || slices.Contains([]string{"fo", "ovf", "dh", "lblc", "lblcr"}, s.Scheduler)
}

// noteOwnAddrAsOnlyServer adds a task if IPVS stays, and its only real server exists on no other director.
func (cs *clusterSpec) noteOwnAddrAsOnlyServer() {
	if !cs.hadOneActiveServer || cs.Target == targetLocal {
		return
	}
	for _, s := range cs.services {
		if len(s.Servers) == 1 && cs.isOwnAddr(s.Servers[0].Addr.Addr()) {
			cs.addTaskf(inFile(checkdFileName), "all directors get this director, %v, as the only real server of %s; "+
				"if each had itself, run init again with --target local --force", s.Servers[0].Addr.Addr(), s.ID.Label())
		}
	}
}

// warnOfEarlierMode returns a task if files that stay have the mode that init chose up to 0.5.0.
func (cs *clusterSpec) warnOfEarlierMode(earlier Files) []checks.Remark {
	mode, _ := readMode(earlier[saruFileName])
	if !cs.hadOneActiveServer || !cs.isSingle() || mode == settings.ModeSingle.String() {
		return nil
	}
	return []checks.Remark{newTaskf(saruFileName, "in its mode %s; for mode single, run init again with --force", lossOfOneActiveServer)}
}
