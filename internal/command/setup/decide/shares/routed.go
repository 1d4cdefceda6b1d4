package shares

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/base/lists"
	"saru/internal/base/printable"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
	"saru/partition"
)

func isInRoutedNetwork(c spec.Cluster, a netip.Addr) bool {
	return c.IsModeRouted() && slices.ContainsFunc(c.Source.VirtualAddrs, func(v spec.VirtualAddr) bool { return c.RoutedPrefix(v).Contains(a) })
}

// buildRoutedShare puts all addresses into one share, since none belongs to an interface.
func (b *builder) buildRoutedShare() error {
	if servers := spec.ServersBehindNAT(b.Services...); len(servers) > 0 {
		return config.Invalidf("%v is behind NAT, which does not work in mode routed; reach the real servers by tunnel, or use another mode", servers[0])
	}
	s := &spec.Share{Device: "this director"}
	var onLAN []netip.Addr
	for _, v := range b.Source.VirtualAddrs {
		if v.IsLinkLocalUnicast() {
			b.Taskf(v.At, "%v is not taken: no router forwards to a link-local address; if hosts use it, point them at another one", v.Addr)
			continue
		}
		if _, found := b.FindLAN(v.Addr); found {
			onLAN = append(onLAN, v.Addr)
		}
		s.Addrs = append(s.Addrs, v)
	}
	if len(s.Addrs) == 0 && len(b.VirtualAddrs) > 0 {
		return config.Invalidf("no router forwards to a link-local address; name another one with --address")
	}
	if len(s.Addrs) == 0 {
		return config.Invalidf("%s has no virtual IP that can be routed; name one with --address", b.ConvertFrom)
	}
	if len(onLAN) > 0 {
		b.Remarkf(spec.InSaruFile, "%v is in a network of this director, whose hosts ask for it by ARP and use no route; unless a cloud routes it, take an address outside, or another mode", onLAN[0])
	}
	b.Shares = []*spec.Share{s}
	for _, g := range b.Source.Groups {
		b.attachGroup(g)
		s.NoFailback = s.NoFailback || g.NoFailback && b.ElectsOwner()
	}
	remarkOnFloatingAddress(b.Cluster, s)
	remarkOnRoutedServices(b.Cluster)
	return nil
}

// remarkOnFloatingAddress says what is left to do for the program that moves an address.
func remarkOnFloatingAddress(c spec.Cluster, s *spec.Share) {
	i := slices.IndexFunc(s.Scripts, func(r spec.RoleScript) bool { return r.Keyword == "notify_master" })
	switch {
	case !c.ElectsOwner() && len(s.Scripts) > 0:
		c.Remarkf(s.Scripts[0].At, "if a script moves a floating address, add --prefer with the directors; the scripts are then taken")
	case !c.ElectsOwner():
	case i >= 0:
		c.Remarkf(s.Scripts[i].At, `the elected director runs it again each minute, in case another's call came later; if that does harm, set share.notify.repeat = "0s"`)
	default:
		c.Taskf(spec.InSaruFile, "set notify.master to the program that moves the floating address; see guide-clouds.md")
	}
}

// remarkOnRoutedServices names what must change in converted services.
func remarkOnRoutedServices(c spec.Cluster) {
	if c.IsTargetLocal() {
		return
	}
	addTasksForSplitClients(c, &settings.Share{Mode: settings.ModeRouted, VIPs: c.ListRoutedPrefixes(c.Shares[0])})
	if slices.ContainsFunc(c.Services, func(s health.Service) bool {
		return slices.ContainsFunc(s.Servers, func(r health.Server) bool { return r.Forward == health.DirectRouting })
	}) {
		c.Remarkf(spec.InCheckdFile, `direct routing needs every director on the real servers' LAN; otherwise set forward = "tun"`)
	}
}

// addTasksForSplitClients names the services of s that break if a client's connections reach several directors.
func addTasksForSplitClients(c spec.Cluster, s *settings.Share) {
	if c.IsTargetLocal() {
		return
	}
	s.HashedField = partition.SrcPort
	if c.IsModeSpread() && c.IsSticky {
		s.HashedField = partition.SrcAddr
	}
	for _, f := range services.CheckRoutedRules(s, services.FromConfigured(c.Services), services.SloppyMode{}) {
		if f.IsActive() {
			c.Taskf(spec.InCheckdFile, "%s: %s", f.Impact, f.Text())
		}
	}
}

// buildSpreadShares makes a share for each interface, with the next hops of its LAN.
func (b *builder) buildSpreadShares() error {
	if servers := spec.ServersBehindNAT(b.Services...); len(servers) > 0 && !b.IsTargetLocal() {
		return config.Invalidf("%v is behind NAT, which does not work in mode spread; reach the real servers by direct routing or a tunnel, or use another mode", servers[0])
	}
	if err := b.buildSharesByInterface(nil); err != nil {
		return err
	}
	for _, text := range b.NextHops {
		if err := b.addNextHop(text); err != nil {
			return err
		}
	}
	for _, s := range b.Shares {
		addTasksForSplitClients(b.Cluster, &settings.Share{Mode: settings.ModeSpread, VIPs: listPrefixes(s), NextHops: s.NextHops})
	}
	return nil
}

// addNextHop gives a value of --next_hops to its share. saru's loader refuses what else is wrong with it.
func (b *builder) addNextHop(text string) error {
	hop, err := netip.ParseAddr(text)
	if err != nil || hop.Zone() != "" {
		return config.Invalidf("--next_hops %q: name free addresses of the LAN, as in 10.9.0.201,10.9.0.202", text)
	}
	isAtHop := func(s health.Server) bool { return s.Addr.Addr() == hop }
	if slices.ContainsFunc(b.Services, func(s health.Service) bool { return slices.ContainsFunc(s.Servers, isAtHop) }) {
		return config.Invalidf("--next_hops %v: is a real server, whose packets the directors would take; use a free address of the LAN", hop)
	}
	s := b.Shares[0]
	if len(b.Shares) > 1 {
		lan, _ := b.FindLAN(hop)
		i := slices.IndexFunc(b.Shares, func(s *spec.Share) bool { return s.Device == lan.Device })
		if i < 0 {
			return config.Invalidf("--next_hops %v: is on no LAN with a virtual IP; use a free address of such a LAN", hop)
		}
		s = b.Shares[i]
	}
	s.NextHops = lists.AppendUnique(s.NextHops, spec.HostPrefix(hop))
	return nil
}

func listPrefixes(s *spec.Share) (all []netip.Prefix) {
	for _, v := range s.DistinctAddrs() {
		all = append(all, spec.HostPrefix(v.Addr))
	}
	return all
}

// RemarkOnThroughput says how all directors come to carry clients.
func RemarkOnThroughput(c spec.Cluster) {
	switch {
	case len(c.Directors) == 1:
	case c.IsModeSpread():
		if c.IsTargetLocal() {
			c.Remarkf(spec.InSaruFile, "in mode spread the connections to a server on a director end whenever its address moves, also at a drain or a return; mode forward keeps them")
		}
		for _, s := range c.Shares {
			if text := cmp.Or(adviseNextHops(s, len(c.Directors), netip.Addr.Is4), adviseNextHops(s, len(c.Directors), netip.Addr.Is6)); text != "" {
				c.Remarkf(spec.InSaruFile, "%s", text)
			}
		}
	case c.Mode == settings.ModeForward.String() && !c.IsTargetLocal() && len(spec.ServersBehindNAT(c.Services...)) == 0:
		c.Remarkf(spec.InSaruFile, "for more throughput, use --mode spread")
	}
}

// adviseNextHops returns "" unless the addresses of one family leave directors idle, or load them unevenly.
func adviseNextHops(s *spec.Share, directors int, isOfFamily func(netip.Addr) bool) string {
	selectAddrs := func(all []netip.Prefix) []string {
		return settings.VIPTexts(slices.DeleteFunc(slices.Clone(all), func(p netip.Prefix) bool { return !isOfFamily(p.Addr()) }))
	}
	vips, hops := selectAddrs(listPrefixes(s)), selectAddrs(s.NextHops)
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

// WarnOfRemovedNextHops adds a task if a router may still send clients to an address that the new files lack.
func WarnOfRemovedNextHops(c spec.Cluster) {
	_, present := c.Present.PeekShares()
	var removed []string
	for _, old := range present {
		for _, text := range old.NextHops {
			hop, err := netip.ParseAddr(text)
			hasHop := func(s *spec.Share) bool { return slices.Contains(s.NextHops, spec.HostPrefix(hop)) }
			if err == nil && !slices.ContainsFunc(c.Shares, hasHop) {
				removed = append(removed, text)
			}
		}
	}
	if len(removed) > 0 {
		c.Taskf(spec.InSaruFile, "the new file lacks the next hops %s, whose clients would get no answer; first take them out of the router's route, or add them with --next_hops",
			printable.JoinAbbreviated(removed))
	}
}
