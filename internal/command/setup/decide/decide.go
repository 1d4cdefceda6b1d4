// Package decide makes a spec.Cluster of a request and its source. Function Cluster has the order of
// the decisions, and its packages have the rules:
//
//	servers   whether IPVS stays, and how the servers are checked
//	mode      whether one director serves or all, and how soon clients move
//	owner     which director is preferred, and what the trackers' weights become
//	shares    which addresses move together
//
// What must hold: a rule gets a copy of the cluster so far, and returns its decision, so only function
// Cluster sets a field. A rule may add remarks, and may complete the groups, shares or checks of which it
// speaks. Remarks on one place are printed in the order in which they were made.
package decide

import (
	"cmp"
	"context"
	"math"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"saru/internal/base/lists"
	"saru/internal/command/setup/decide/mode"
	"saru/internal/command/setup/decide/owner"
	"saru/internal/command/setup/decide/servers"
	"saru/internal/command/setup/decide/shares"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/script"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

// Cluster describes the cluster for a request and its source. dir has the director's present files.
func Cluster(ctx context.Context, m *machine.Machine, r request.Request, src *spec.Source, d *request.Dialog, dir string) (c spec.Cluster, err error) {
	c = spec.NewCluster(m, r, src, m.ReadPresentFiles(dir))
	shares.PlaceAddedAddrs(c)

	// Does IPVS stay, or do the directors' own servers answer?
	alerts := servers.ListAlerts(src.CheckdConfig)
	peers := resolvePeers(ctx, c, m)
	if servers.TakeOver(c, m, peers) {
		c.Services = nil
		c.Target = request.TargetLocal
	}
	if !c.IsTargetLocal() {
		script.Inspector{Source: src, Machine: m}.InspectServiceScripts()
	}
	servers.CompareWithPartners(c, alerts)

	// Does one director serve at a time, and what ranks the directors then?
	if c.Mode, err = mode.Choose(c, d); err != nil {
		return c, err
	}
	owner.ConvertWeights(c, m)
	owner.CompareVRRPPriorities(c)

	// Which addresses move together, and between which directors?
	if c.Shares, c.NATGateway, err = shares.Build(c, m, d); err != nil {
		return c, err
	}
	c.OwnAddrs = c.ListOwnAddrsBesideGateway()
	if c.Directors, c.Port, err = findDirectors(ctx, c, m); err != nil {
		return c, err
	}
	if err := requireAllPartners(c); err != nil {
		return c, request.Blame(err, request.AskPeers)
	}
	if c.PingNodes, err = m.ResolveHosts(ctx, src.PingHosts); err != nil {
		return c, config.Invalidf("ping node: %w", err)
	}

	// Where do the packets go on a director, and how are the servers checked?
	c.Target = servers.ChooseTarget(c)
	servers.NoteOwnAddrAsOnlyServer(c)
	mode.RemarkOnLosses(c)
	mode.NoteMasquerading(c)
	mode.NoteCallsFromVirtualAddrs(c)
	c.KeepsAddrsOffStandbys = mode.ChooseLocalOnOwner(c, m)
	servers.RemoveDirectorSpecificCheckSources(c)
	servers.AddPathCheck(c)
	servers.RemarkOnRulesOfCheckd(c)
	servers.NoteServersOffLAN(c)

	// Which director is preferred, and what does each run?
	owner.RemarkOnResources(c)
	remarkOnUnusedLinks(c)
	// The partners' shares must be merged by the same preferences as this director's, which the next step changes.
	shares.AddPartnersForms(c, m)
	if err := owner.ChoosePreferredDirectors(c); err != nil {
		return c, err
	}
	shares.HideOwnPorts(c)
	owner.NoteAssumptions(c)
	noteDirectorsOffLAN(c)

	// How are the clients divided, and how soon do they move?
	if c.Mode, err = mode.ChooseOnLAN(c, m); err != nil {
		return c, err
	}
	mode.NoteChangeOfMode(c, r.Mode)
	mode.WarnOfFlooding(c)
	shares.RemarkOnThroughput(c)
	shares.WarnOfRemovedNextHops(c)
	servers.NoteDirectorsAsRealServers(c)
	c.DividesByClientAddr = mode.ChooseDivisionByClientAddr(c)
	c.Lease = mode.ChooseLease(c)
	owner.AddPrimaryTracker(c)
	servers.RemarkOnUncheckedServers(c)
	return c, cmp.Or(checkFastPathFlag(c), shares.CheckFullNATFlag(c))
}

// checkFastPathFlag refuses a --fast_path that no share would get.
func checkFastPathFlag(c spec.Cluster) error {
	switch {
	case c.FastPath == "" || c.FastPath == settings.FastPathOff:
		return nil
	case c.FastPath != settings.FastPathTC && c.FastPath != settings.FastPathXDP:
		return config.Invalidf("--fast_path %q: no such value; use tc, xdp or off", c.FastPath)
	case !slices.ContainsFunc(c.Shares, c.SuitsFastPath):
		return config.Invalidf("--fast_path: it serves only real servers that IPVS reaches by direct routing or IPIP; leave the flag out")
	}
	return nil
}

// findDirectors resolves the peers, and adds this director unless it is among them.
func findDirectors(ctx context.Context, c spec.Cluster, m *machine.Machine) (directors []netip.Addr, port uint16, err error) {
	hosts, port, err := splitPeers(c.Peers)
	if err != nil {
		return nil, 0, request.Blame(err, request.AskPeers)
	}
	if directors, err = m.ResolveHosts(ctx, hosts); err != nil {
		return nil, 0, request.Blame(config.Invalidf("%w; name the directors' IPv4 addresses with --peers", err), request.AskPeers)
	}
	if i := slices.IndexFunc(directors, c.IsVirtualAddr); i >= 0 {
		return nil, 0, request.Blame(config.Invalidf("%v is named both as a virtual IP and as a director; give the clients an address that no machine has", directors[i]), request.AskAddress, request.AskPeers)
	}
	if !slices.ContainsFunc(directors, c.IsOwnAddr) {
		own, err := chooseOwnAddress(c, m, directors)
		if err != nil {
			return nil, 0, request.Blame(err, request.AskAddress, request.AskPeers)
		}
		directors = append(directors, own)
	}
	slices.SortFunc(directors, netip.Addr.Compare)
	return directors, port, nil
}

// resolvePeers returns the other directors in order, before the shares exist. findDirectors reports
// wrong peers.
func resolvePeers(ctx context.Context, c spec.Cluster, m *machine.Machine) []netip.Addr {
	if len(c.Services)+len(c.Source.Partners) == 0 {
		return nil
	}
	hosts, _, _ := splitPeers(c.Peers)
	others, _ := m.ResolveHosts(ctx, hosts)
	slices.SortFunc(others, netip.Addr.Compare)
	return slices.DeleteFunc(others, c.IsOwnAddr)
}

// chooseOwnAddress returns the address at which the peers reach this director. It prefers the
// peers' network to the clients'.
func chooseOwnAddress(c spec.Cluster, m *machine.Machine, peers []netip.Addr) (netip.Addr, error) {
	for _, peer := range peers {
		if a, found := c.FindLAN(peer); found {
			return a.Addr(), nil
		}
	}
	if c.IsModeRouted() {
		return findSourceTowardsPeers(c, m, peers)
	}
	// An interface with virtual addresses may have no address of its own.
	devices := []string{c.Shares[0].Device}
	for _, g := range c.Source.Groups {
		devices = append(devices, g.Device)
	}
	for _, device := range devices {
		for _, a := range c.OwnAddrs {
			if a.Device == device && a.Addr().Is4() {
				return a.Addr(), nil
			}
		}
	}
	return netip.Addr{}, config.Invalidf("this director has no IPv4 address of its own on %s; name all directors with --peers, this one too", c.Shares[0].Device)
}

// splitPeers returns the hosts of --peers, and their port or 0.
func splitPeers(peers []string) (hosts []string, common uint16, _ error) {
	for _, peer := range peers {
		host, text, err := net.SplitHostPort(peer)
		if err != nil {
			hosts = append(hosts, peer)
			continue
		}
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil || port == 0 || port == math.MaxUint16 {
			return nil, 0, config.Invalidf("--peers %q: use a port from 1 to 65534", peer)
		}
		if common != 0 && common != uint16(port) {
			return nil, 0, config.Invalidf("--peers names the ports %d and %d; use one port for all directors", common, port)
		}
		common = uint16(port)
		hosts = append(hosts, host)
	}
	return hosts, common, nil
}

// findSourceTowardsPeers returns the address from which this director reaches another.
func findSourceTowardsPeers(c spec.Cluster, m *machine.Machine, peers []netip.Addr) (netip.Addr, error) {
	err := config.Invalidf("this director has no route to the others; add one, or name all directors with --peers, this one too")
	for _, peer := range peers {
		switch a := m.FindSource(peer); {
		case c.IsVirtualAddr(a):
			err = config.Invalidf("this director reaches the others from %v, which is named as a virtual IP; give clients another one, or name all directors with --peers, this one too", a)
		case a.Is4():
			return a, nil
		}
	}
	return netip.Addr{}, err
}

// requireAllPartners refuses files that are not just those of the other directors.
func requireAllPartners(c spec.Cluster) error {
	others := c.ListOtherDirectors()
	if len(c.Source.Partners) == 0 || slices.EqualFunc(c.Source.Partners, others, func(p spec.Partner, a netip.Addr) bool { return p.Addr == a }) {
		return nil
	}
	return config.Invalidf("--from must name one file for each other director of --peers or unicast_peer; correct --peers, or use %s", cmp.Or(spec.SuggestFromFlags(others), "only this director's file"))
}

// noteDirectorsOffLAN adds a task if the old program's unicast may have crossed a router.
func noteDirectorsOffLAN(c spec.Cluster) {
	// A share without addresses needs no common LAN.
	if c.IsModeRouted() || len(c.Source.Groups) == 0 || len(c.Source.VirtualAddrs) == 0 {
		return
	}
	i := slices.IndexFunc(c.Directors, func(a netip.Addr) bool {
		_, isNear := c.FindLAN(a)
		return !isNear
	})
	if i < 0 {
		return
	}
	order := slices.Clone(c.Shares[0].Preferred)
	for _, a := range c.Directors {
		order = lists.AppendUnique(order, a.String())
	}
	c.Taskf(spec.InSaruFile, "the director %v is in no network of this one, but this mode needs a common LAN; if a router is between them, run init again with --routed --prefer %s --force",
		c.Directors[i], strings.Join(order, ","))
}

// remarkOnUnusedLinks names the interfaces over which only heartbeat talked. Often that is a
// direct cable, which kept the pair from splitting when a switch failed.
func remarkOnUnusedLinks(c spec.Cluster) {
	isUsed := map[string]bool{}
	for _, s := range c.Shares {
		isUsed[s.Device] = true
	}
	for _, a := range c.OwnAddrs {
		isUsed[a.Device] = isUsed[a.Device] || slices.Contains(c.Directors, a.Addr())
	}
	addRemark := c.Remarkf
	if c.Source.HasResourcesThatMustNotRunTwice() {
		addRemark = c.Taskf
	}
	for _, link := range c.Source.HeartbeatLinks {
		if !isUsed[link.Text] {
			addRemark(link.At, "the directors no longer talk over %s; if they should, name their addresses there with --peers", link.Text)
		}
	}
}
