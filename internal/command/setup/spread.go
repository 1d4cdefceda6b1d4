package setup

import (
	"cmp"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

// This file has what is special about a cluster in mode spread.

func (r *Request) isSpread() bool { return r.Mode == settings.ModeSpread.String() }

// hasNoFilter reports whether each director forwards all packets that it gets, which rules NAT out.
func (r *Request) hasNoFilter() bool { return r.isRouted() || r.isSpread() }

// applyNextHopsFlag makes --next_hops choose mode spread.
func (r *Request) applyNextHopsFlag() error {
	switch {
	case len(r.NextHops) == 0:
	case r.Mode == "":
		r.Mode = settings.ModeSpread.String()
	case !r.isSpread():
		return config.Invalidf("--next_hops: mode %s has none; use --mode spread, or leave the flag out", r.Mode)
	}
	return nil
}

// buildSpreadShares makes a share for each interface, with the next hops of its LAN.
func (cs *clusterSpec) buildSpreadShares(d *Dialog) error {
	if servers := serversBehindNAT(cs.services...); len(servers) > 0 && cs.Target != targetLocal {
		return config.Invalidf("%v is behind NAT, which does not work in mode spread; reach the real servers by direct routing or a tunnel, or use another mode", servers[0])
	}
	if err := cs.buildSharesByInterface(nil, d); err != nil {
		return err
	}
	for _, text := range cs.NextHops {
		if err := cs.addNextHop(text); err != nil {
			return err
		}
	}
	for _, s := range cs.shares {
		cs.addTasksForSplitClients(&settings.Share{Mode: settings.ModeSpread, VIPs: s.listPrefixes(), NextHops: s.nextHops})
	}
	return nil
}

// addNextHop gives a value of --next_hops to its share. saru's loader refuses what else is wrong with it.
func (cs *clusterSpec) addNextHop(text string) error {
	hop, err := netip.ParseAddr(text)
	if err != nil || hop.Zone() != "" {
		return config.Invalidf("--next_hops %q: name free addresses of the LAN, as in 10.9.0.201,10.9.0.202", text)
	}
	if slices.ContainsFunc(cs.services, func(s health.Service) bool { return hasServerAt(s, hop) }) {
		return config.Invalidf("--next_hops %v: is a real server, whose packets the directors would take; use a free address of the LAN", hop)
	}
	s := cs.shares[0]
	if len(cs.shares) > 1 {
		lan, _ := longestPrefixMatch(cs.ownAddrs, hop)
		i := slices.IndexFunc(cs.shares, func(s *shareSpec) bool { return s.device == lan.device })
		if i < 0 {
			return config.Invalidf("--next_hops %v: is on no LAN with a virtual IP; use a free address of such a LAN", hop)
		}
		s = cs.shares[i]
	}
	s.nextHops = appendUnique(s.nextHops, netip.PrefixFrom(hop, hop.BitLen()))
	return nil
}

func hasServerAt(service health.Service, a netip.Addr) bool {
	return slices.ContainsFunc(service.Servers, func(s health.Server) bool { return s.Addr.Addr() == a })
}

func (s *shareSpec) listPrefixes() (all []netip.Prefix) {
	for _, v := range s.distinctAddrs() {
		all = append(all, netip.PrefixFrom(v.Addr, v.BitLen()))
	}
	return all
}

// remarkOnThroughput says how all directors come to carry clients.
func (cs *clusterSpec) remarkOnThroughput() {
	switch {
	case len(cs.directors) == 1:
	case cs.isSpread():
		if cs.Target == targetLocal {
			cs.addRemarkf(saruFileName, "in mode spread the connections to a server on a director end whenever its address moves, also at a drain or a return; the default mode keeps them")
		}
		for _, s := range cs.shares {
			if text := cmp.Or(s.adviseNextHops(len(cs.directors), netip.Addr.Is4), s.adviseNextHops(len(cs.directors), netip.Addr.Is6)); text != "" {
				cs.addRemarkf(saruFileName, "%s", text)
			}
		}
	case cs.Mode == settings.ModeAuto.String() && cs.Target != targetLocal && len(serversBehindNAT(cs.services...)) == 0:
		cs.addRemarkf(saruFileName, "for more throughput, use --mode spread")
	}
}

// adviseNextHops returns "" unless the addresses of one family leave directors idle, or load them unevenly.
func (s *shareSpec) adviseNextHops(directors int, isOfFamily func(netip.Addr) bool) string {
	selectAddrs := func(all []netip.Prefix) []string {
		return settings.VIPTexts(slices.DeleteFunc(slices.Clone(all), func(p netip.Prefix) bool { return !isOfFamily(p.Addr()) }))
	}
	vips, hops := selectAddrs(s.listPrefixes()), selectAddrs(s.nextHops)
	// This many next hops are still even after one failure, unless a router takes only fewer.
	advised := directors * min(directors-1, settings.MaxNextHops/2/directors)
	switch {
	case len(vips) == 0:
	case len(hops)%directors != 0:
		return fmt.Sprintf("%d directors cannot divide %s evenly; give --next_hops %d addresses for %s",
			directors, printable.Count(len(hops), "next hop", "next hops"), advised, vips[0])
	case len(hops) == 0 && len(vips) < directors:
		return fmt.Sprintf("one director gets all clients of %s; to use all directors, add --next_hops with %d free addresses of its LAN, and give the router the route that init then prints",
			vips[0], advised)
	}
	return ""
}

// warnOfRemovedNextHops adds a task if a router may still send clients to an address that the new files lack.
func (cs *clusterSpec) warnOfRemovedNextHops(m *Machine, dir string) {
	// Files.Write reports a file that cannot be read.
	text, _ := m.Files.ReadFile(filepath.Join(dir, saruFileName))
	_, present := Files{saruFileName: text}.peekShares()
	var removed []string
	for _, old := range present {
		for _, text := range old.NextHops {
			hop, err := netip.ParseAddr(text)
			hasHop := func(s *shareSpec) bool { return slices.Contains(s.nextHops, netip.PrefixFrom(hop, hop.BitLen())) }
			if err == nil && !slices.ContainsFunc(cs.shares, hasHop) {
				removed = append(removed, text)
			}
		}
	}
	if len(removed) > 0 {
		cs.addTaskf(inFile(saruFileName), "the new file lacks the next hops %s, whose clients would get no answer; first take them out of the router's route, or add them with --next_hops",
			printable.JoinAbbreviated(removed))
	}
}

// maxPrintedRoutes is for each share and address family. The routes of further virtual IPs look alike.
const maxPrintedRoutes = 4

// printRouterSetup prints what makes a router send the clients through the next hops.
func (c *Command) printRouterSetup(shares []*settings.Share) {
	var sysctls, linux, frr []string
	for _, s := range shares {
		countByIs6 := map[bool]int{}
		for _, vip := range s.VIPs {
			is6 := vip.Addr().Is6()
			if len(s.ListNextHopsFor(vip.Addr())) == 0 {
				continue
			}
			countByIs6[is6]++
			switch count := countByIs6[is6]; {
			case count <= maxPrintedRoutes:
				sysctls = appendUnique(sysctls, s.FormatLinuxHashPolicy(is6))
				linux = append(linux, s.FormatLinuxRoute(vip))
				frr = append(frr, formatFRRRoutes(s, vip)...)
			case count == maxPrintedRoutes+1:
				rest := fmt.Sprintf("# likewise for %s and the further virtual IPs", settings.VIPText(vip))
				linux = append(linux, rest)
				frr = append(frr, rest)
			}
		}
	}
	if len(linux) == 0 {
		return
	}
	c.printStep("Once the directors serve, run this on a Linux router, and keep it over reboots:", slices.Concat(sysctls, linux)...)
	c.printStep("If that router has FRR, run only the sysctl, and add this to its frr.conf:", frr...)
}

// formatFRRRoutes returns a line for each next hop. FRR joins them into one route.
func formatFRRRoutes(s *settings.Share, vip netip.Prefix) (lines []string) {
	keyword := "ip"
	if vip.Addr().Is6() {
		keyword = "ipv6"
	}
	for _, hop := range s.ListNextHopsFor(vip.Addr()) {
		lines = append(lines, fmt.Sprintf("%s route %v %v", keyword, vip, hop.Addr()))
	}
	return lines
}
