// Package servers decides whether IPVS or the directors' own servers get the clients, and names what
// keeps a server from serving them.
package servers

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/base/lists"
	"saru/internal/base/printable"
	"saru/internal/checkd/loader"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
	"saru/internal/saru/preflight"
)

// ChooseTarget returns the target local if there are no real servers, unless --target says otherwise.
func ChooseTarget(c spec.Cluster) string {
	if len(c.Services) > 0 && c.IsTargetLocal() {
		c.Remarkf(spec.InFile(c.ConvertFrom), "its services are not taken: with --target local the directors answer clients themselves")
	}
	if len(c.Services) == 0 && c.Target == "" {
		c.Target = request.TargetLocal
		if !c.IsLocalOnOwner() {
			c.Remarkf(spec.InSaruFile, "there are no real servers, so the directors answer clients themselves; if another program fills IPVS, use --target ipvs")
		}
	}
	if c.IsTargetLocal() {
		remarkOnUnnamedServices(c)
	}
	return c.Target
}

// RemoveDirectorSpecificCheckSources removes the source addresses with which checks would fail on all other directors.
func RemoveDirectorSpecificCheckSources(c spec.Cluster) {
	for _, check := range c.Source.CheckdConfig.Checks {
		// A list or a network works on all directors, and does not parse here.
		source, _ := netip.ParseAddr(strings.Join(check.Source, ","))
		if len(c.Directors) > 1 && c.IsOwnAddr(source) {
			check.Source = nil
			c.Remarkf(check.KeyLine("source"), "the check's source %v is not taken: only this director has it, so each uses the source of its route", source)
		}
	}
}

// AddPathCheck makes checkd test that the real servers answer for the virtual addresses.
//
// A conversion must take out no server that works. So it adds the check only for a TCP port of servers on
// a director's LAN, where every such server answers. Elsewhere silence may mean that the server accepts
// clients by a REDIRECT rule, or that a router drops its answers to the director.
func AddPathCheck(c spec.Cluster) {
	if c.IsTargetLocal() {
		return
	}
	includesNAT := needsPathCheckUnderNAT(c)
	for _, service := range c.Services {
		for _, server := range service.Servers {
			// The server's IPVS would take the check's packets, and its saru may answer ARP or pings.
			if (includesNAT || server.Forward != health.NAT) && len(c.Directors) > 1 && c.IsDirector(server.Addr.Addr()) {
				c.Detailf(spec.InCheckdFile, "there is no path check, because %v is both a director and a real server; see checks-path.md", server.Addr.Addr())
				return
			}
			if _, isNear := c.FindLAN(server.Addr.Addr()); c.IsConversion() && server.Forward != health.NAT && !isNear && server.Addr.Addr().IsGlobalUnicast() {
				c.Detailf(spec.InCheckdFile, "there is no path check, because %v is behind a router; see checks-path.md", server.Addr.Addr())
				return
			}
		}
	}
	isNewToOperator := c.Source.CheckdConfig.AddPathCheck(includesNAT, c.IsConversion()) && c.IsConversion()
	switch {
	case isNewToOperator && includesNAT:
		c.Remarkf(spec.InCheckdFile, "the path check is new: it takes out servers that cannot answer the virtual IP from which full NAT sends")
	case isNewToOperator:
		c.Remarkf(spec.InCheckdFile, "the path check is new: it takes out servers that lack the virtual IP or answer ARP for it; "+
			"run 'checkd check --probe' before a start")
	}
}

// needsPathCheckUnderNAT reports whether full NAT sends from a virtual IP, which the servers may shut out, or
// still have from direct routing. A line that is repeated on the files of 0.5.0 must give those again.
func needsPathCheckUnderNAT(c spec.Cluster) bool {
	if !c.HasFullNAT || len(c.Shares) != 1 {
		return false
	}
	var present struct{ Check map[string]any }
	text, isPresent := c.Present[configdir.CheckdFile]
	return !isPresent || !config.Peek(text, &present) || present.Check["path"] != nil
}

func RemarkOnRulesOfCheckd(c spec.Cluster) {
	// The kernel's table had no checks to compare with.
	if c.IsConversion() && c.ConvertFrom != machine.KernelTable && !c.IsTargetLocal() {
		loader.RemarkOnGeneralRules(c.Source.CheckdConfig, c.Services, spec.InCheckdFile, c.Report)
	}
}

// NoteServersOffLAN adds a task if direct routing cannot reach a real server.
func NoteServersOffLAN(c spec.Cluster) {
	if c.IsTargetLocal() || c.IsModeRouted() {
		return
	}
	var far []string
	isListed := map[netip.Addr]bool{}
	for _, service := range c.Services {
		for _, server := range service.Servers {
			a := server.Addr.Addr()
			if _, isNear := c.FindLAN(a); server.Forward != health.DirectRouting || isNear || isListed[a] || !a.IsGlobalUnicast() {
				continue
			}
			// While the old program runs, a virtual address may be all that leads to a network.
			if !slices.ContainsFunc(c.Source.VirtualAddrs, func(v spec.VirtualAddr) bool { return v.Addr == a || v.PrefixLen > 0 && v.Network().Contains(a) }) {
				isListed[a], far = true, append(far, a.String())
			}
		}
	}
	if len(far) > 0 {
		c.Taskf(spec.InCheckdFile, `direct routing cannot reach %s: this director has no address in that network; correct the address, or set forward = "tun" for a server behind a router`,
			printable.JoinAbbreviated(far))
	}
}

// NoteOwnAddrAsOnlyServer adds a task if IPVS stays, and its only real server exists on no other director.
func NoteOwnAddrAsOnlyServer(c spec.Cluster) {
	if !c.IsConversion() || len(c.Servers) > 0 || c.IsTargetLocal() {
		return
	}
	for _, s := range c.Services {
		if len(s.Servers) == 1 && c.IsOwnAddr(s.Servers[0].Addr.Addr()) {
			c.Taskf(spec.InCheckdFile, "all directors get this director, %v, as the only real server of %s; "+
				"if each had itself, run init again with --target local --force", s.Servers[0].Addr.Addr(), s.ID.Label())
		}
	}
}

// NoteDirectorsAsRealServers adds a task if IPVS would send clients from one director to another.
func NoteDirectorsAsRealServers(c spec.Cluster) {
	if c.IsTargetLocal() {
		return
	}
	directors := preflight.Directors{
		Mode:   c.Mode,
		Others: c.ListOtherDirectors(),
	}
	for _, a := range c.OwnAddrs {
		if !a.Addr().IsLoopback() {
			directors.Own = append(directors.Own, a.Addr())
		}
	}
	text, _ := directors.DescribeUseAsRealServers(c.Services)
	if text == "" {
		return
	}
	if rest := listServersBesideDirectors(c); len(c.Source.Partners) > 0 && len(rest) > 0 {
		text = fmt.Sprintf("only some real servers are directors, so connections can get lost; if the others run keepalived too, add --force %s; "+
			"otherwise remove the directors from the real servers", spec.SuggestFromFlags(rest))
	}
	c.Taskf(spec.InCheckdFile, "%s", text)
}

// listServersBesideDirectors returns the other real servers of the services that a director serves.
// It returns none if IPVS would stay even if those were directors too.
func listServersBesideDirectors(c spec.Cluster) (rest []netip.Addr) {
	for _, service := range c.Services {
		if !canBeProbed(c, service) {
			return nil
		}
		var others []netip.Addr
		for _, server := range service.Servers {
			if a := server.Addr.Addr(); !c.IsDirector(a) {
				others = append(others, a)
			}
		}
		if len(others) < len(service.Servers) {
			rest = append(rest, others...)
		}
	}
	slices.SortFunc(rest, netip.Addr.Compare)
	return slices.Compact(rest)
}

func watchesNoServer(s *spec.Share) bool {
	hasTracker := slices.ContainsFunc(s.Trackers, func(t spec.Tracker) bool { return t.WatchesServer })
	return len(s.Addrs) > 0 && !hasTracker && !slices.ContainsFunc(s.Addrs, spec.VirtualAddr.HasPort)
}

// remarkOnUnnamedServices names servers that the directors probably have, and that saru will not watch.
// init adds none, because a director without the listener would be reported.
func remarkOnUnnamedServices(c spec.Cluster) {
	if i := slices.IndexFunc(c.Shares, watchesNoServer); i >= 0 {
		c.Detailf(spec.InSaruFile, "name the directors' servers, as in share.services = [%q], so that a director whose server fails gives its share away",
			netip.AddrPortFrom(c.Shares[i].Addrs[0].WithZone(""), 80))
	}
	for _, s := range c.Shares {
		services := s.ListNamedServices()
		for _, v := range services {
			v.IsUDP = !v.IsUDP
			if v.Port == spec.DNSPort && !slices.Contains(services, v) {
				c.Remarkf(spec.InSaruFile, "DNS uses both UDP and TCP, and saru watches and opens only what is named; if the server has both, add %q to share.services", v)
				return
			}
		}
	}
}

// RemarkOnUncheckedServers names what probes cannot see. init writes no tracker for that, because
// only the operator knows a request that must work.
func RemarkOnUncheckedServers(c spec.Cluster) {
	checksServer := func(t spec.Tracker) bool { return t.IsScript || t.WatchesServer }
	isUnchecked := func(s *spec.Share) bool { return len(s.Addrs) > 0 && !slices.ContainsFunc(s.Trackers, checksServer) }
	if c.IsTargetLocal() && slices.ContainsFunc(c.Shares, isUnchecked) {
		c.Detailf(spec.InSaruFile, "a server that hangs or answers 502 keeps its clients; to move them, add a [[track]] that sends it a request; see trackers.md")
	}
}

// CompareWithPartners names how the partners' virtual servers differ. The directors agree on one table, so
// they all get this director's. alerts are those that its file had.
func CompareWithPartners(c spec.Cluster, alerts []string) {
	for _, p := range c.Source.Partners {
		d := diffServices(c, c.Source.Services, p.Config.Services)
		at := spec.InFile(p.File)
		if len(d.missing) > 0 && len(c.Services) == 0 {
			c.Taskf(at, "%s, which only %s has, is not taken; to keep it, convert on that director instead", printable.JoinAbbreviated(d.missing), p.Host)
		} else if len(d.missing) > 0 {
			c.Taskf(at, "%s, which only %s has, is not taken; if clients should reach it, add it to %s", printable.JoinAbbreviated(d.missing), p.Host, configdir.CheckdFile)
		}
		if len(d.loneServers) > 0 {
			c.Taskf(at, "%s, which had all clients of %s, is not taken; if each director had a server of its own, run init again with --target local --force",
				printable.JoinAbbreviated(d.loneServers), p.Host)
		}
		if len(c.Services) > 0 && !slices.Equal(alerts, ListAlerts(p.Config.CheckdConfig)) {
			d.changed = append(d.changed, "scripts or mail")
		}
		if len(d.changed) > 0 {
			c.Remarkf(at, "all directors get this one's virtual servers; those of %s differed in %s", p.Host, printable.JoinAbbreviated(d.changed))
		}
		if p.Config.SyncDaemon.Interface != "" && c.Source.SyncDaemon.Interface == "" {
			c.Remarkf(at, "only %s had a sync daemon, so syncd does not talk to it", p.Host)
		}
	}
}

// A serviceDiff has phrases for what a partner loses, and for what else changes there. A lone server
// may be a database, which must not get clients beside this director's.
type serviceDiff struct{ missing, loneServers, changed []string }

func diffServices(c spec.Cluster, own, theirs []health.Service) (d serviceDiff) {
	ownByID := map[health.ServiceID]health.Service{}
	for _, s := range own {
		ownByID[s.ID] = s
	}
	for _, other := range theirs {
		s, isCommon := ownByID[other.ID]
		if !isCommon {
			d.missing = append(d.missing, "the service "+other.ID.Label())
			continue
		}
		delete(ownByID, s.ID)
		if isServedByEachItself(c, s, other) {
			other.Servers = slices.Clone(other.Servers)
			other.Servers[0].Addr = netip.AddrPortFrom(s.Servers[0].Addr.Addr(), other.Servers[0].Addr.Port())
		} else if c.IsTargetLocal() && len(s.Servers) == 1 && c.IsOwnAddr(s.Servers[0].Addr.Addr()) {
			d.changed = append(d.changed, "not answering "+s.ID.Label()+" itself")
		}
		d.addService(s, other)
	}
	for _, s := range own {
		if _, isOnlyHere := ownByID[s.ID]; isOnlyHere {
			d.changed = append(d.changed, "lacking "+s.ID.Label())
		}
	}
	return d
}

// isServedByEachItself reports whether two directors list only themselves, and now answer without IPVS.
func isServedByEachItself(c spec.Cluster, own, theirs health.Service) bool {
	return c.IsTargetLocal() && len(own.Servers) == 1 && len(theirs.Servers) == 1 &&
		c.IsOwnAddr(own.Servers[0].Addr.Addr()) && !c.IsOwnAddr(theirs.Servers[0].Addr.Addr())
}

func (d *serviceDiff) addService(own, theirs health.Service) {
	var parts []string
	compare := func(part string, a, b any) {
		if configdir.FormatValue(a) != configdir.FormatValue(b) {
			parts = lists.AppendUnique(parts, part)
		}
	}
	ownByAddr := map[netip.AddrPort]health.Server{}
	for _, s := range own.Servers {
		ownByAddr[s.Addr] = s
	}
	for _, other := range theirs.Servers {
		s, isCommon := ownByAddr[other.Addr]
		if !isCommon {
			phrase := "the server " + other.Addr.String() + " of " + own.ID.Label()
			if len(theirs.Servers) == 1 {
				d.loneServers = append(d.loneServers, phrase)
			} else {
				d.missing = append(d.missing, phrase)
			}
			continue
		}
		delete(ownByAddr, s.Addr)
		compare("weights", s.Weight, other.Weight)
		other.Weight = s.Weight
		compare("forwarding", s.Real, other.Real)
		compare("checks", describeChecks(s), describeChecks(other))
	}
	compare("servers", len(ownByAddr), 0)
	compare("scheduler", own.Scheduler, theirs.Scheduler)
	compare("persistence", own.Persistent, theirs.Persistent)
	compare("sorry_server", own.Fallback, theirs.Fallback)
	theirs.Scheduler = own.Scheduler
	theirs.Persistent = own.Persistent
	compare("options", []any{own.Virtual, own.Quorum, own.Hysteresis}, []any{theirs.Virtual, theirs.Quorum, theirs.Hysteresis})
	if len(parts) > 0 {
		d.changed = append(d.changed, "the "+strings.Join(parts, " and ")+" of "+own.ID.Label())
	}
}

// describeChecks leaves out the source addresses, which each director has of its own.
func describeChecks(s health.Server) (all []string) {
	for _, probe := range s.Probes {
		check := *probe.Check
		check.Source = netip.Addr{}
		all = append(all, configdir.FormatValue([]any{check, probe.Target.Port(), s.Quiesce}))
	}
	slices.Sort(all)
	return all
}

func ListAlerts(f *checks.File) (all []string) {
	for _, s := range f.Services {
		for _, a := range s.Alerts {
			all = append(all, configdir.FormatValue([]any{a.Command, a.Recipients, a.Events}))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
