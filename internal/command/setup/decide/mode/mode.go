// Package mode decides whether one director serves at a time or all do, and what follows for the
// clients: how they are divided, and how soon they move.
package mode

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"saru/health"
	"saru/internal/base/lists"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
	"saru/internal/saru/settings"
	"saru/membership"
)

// Choose returns the mode, or "" if all directors serve and ChooseOnLAN is to say how. Only IPVS
// with direct routing or tunnels does that unasked. A server on the directors may keep state that
// its twin lacks, NAT would need flooding, and an old pair may have relied on its one active host.
func Choose(c spec.Cluster, d *request.Dialog) (string, error) {
	single := settings.ModeSingle.String()
	if c.Mode != "" {
		return c.Mode, nil
	}
	present := findPresentMode(c)
	mayAskForAll := !c.IsConversion() && !usesNAT(c)
	switch {
	case present == single && c.IsSticky && mayAskForAll:
		return "", nil
	case present != "":
		if present != single && needsRequestForAll(c) {
			c.Remarkf(spec.InSaruFile, "the mode stays %s, as in the present file, so all directors serve; for one at a time, as a database needs, add --mode single", present)
		}
		return present, nil
	case !needsRequestForAll(c), c.IsSticky && mayAskForAll:
		return "", nil
	case mayAskForAll && d.HasAsked(request.AskServers):
		return askWhoServes(d)
	}
	return single, nil
}

// needsRequestForAll reports whether the default is mode single.
func needsRequestForAll(c spec.Cluster) bool {
	return c.IsConversion() || c.HasOnlyLocalServers() || hasLoopbackServer(c) || usesNAT(c)
}

// hasLoopbackServer reports whether IPVS leads each director's clients to a server on that director.
func hasLoopbackServer(c spec.Cluster) bool {
	return slices.ContainsFunc(c.Services, func(service health.Service) bool {
		return slices.ContainsFunc(service.Servers, func(s health.Server) bool { return s.Addr.Addr().IsLoopback() })
	})
}

func usesNAT(c spec.Cluster) bool {
	return !c.IsTargetLocal() && (c.HasGateway() || len(spec.ServersBehindNAT(c.Services...)) > 0)
}

// findPresentMode returns the mode of the present file if that describes the same kind of cluster, and
// otherwise "". A director in another mode than the running ones would stay out.
func findPresentMode(c spec.Cluster) string {
	shares := c.Present.PeekKindsOfShares()
	if len(shares) == 0 {
		return ""
	}
	mode, err := settings.ParseMode(shares[0].Mode)
	usedIPVS := slices.ContainsFunc(shares, func(s settings.ShareSection) bool { return s.TrafficTarget != request.TargetLocal })
	switch {
	case err != nil, mode.IsRouted():
		// The readers of the flags need to know of mode routed.
		return ""
	case usedIPVS == c.HasOnlyLocalServers():
		return ""
	case usesNAT(c) && (mode.ForwardsFrames() || mode.DealsAddresses()):
		return ""
	case c.IsConversion() && c.WantsNewFiles:
		// The present mode may stem from a trial, or from an earlier release's guess.
		return ""
	}
	return mode.String()
}

func askWhoServes(d *request.Dialog) (mode string, _ error) {
	single := settings.ModeSingle.String()
	switch answer := d.Ask(request.AskMode, `Who serves: a "single" director at a time, as with keepalived, or "all"`, single); strings.ToLower(answer) {
	case single, "":
		return single, nil
	case "all":
		return "", nil
	default:
		return "", request.Blame(config.Invalidf(`%q: answer "single" or "all"`, answer), request.AskMode)
	}
}

// ChooseOnLAN chooses the mode in which all directors serve, unless Choose has decided.
func ChooseOnLAN(c spec.Cluster, m *machine.Machine) (string, error) {
	if c.Mode != "" {
		return c.Mode, nil
	}
	// Another mode for this kernel alone would keep the director out of its cluster.
	if err := m.TryForwarding(); err != nil {
		return "", config.Invalidf("mode forward does not work on this kernel: %v; add --mode single on all directors", err)
	}
	return settings.ModeForward.String(), nil
}

// WarnOfFlooding names what mode flood gives away.
func WarnOfFlooding(c spec.Cluster) {
	if c.Mode == settings.ModeFlood.String() {
		c.Remarkf(spec.InSaruFile, "%s", settings.FloodingWarning)
	}
}

// NoteChangeOfMode names a present mode that no flag has replaced, and that the new file lacks.
func NoteChangeOfMode(c spec.Cluster, flag string) {
	if present, isPresent := c.Present.ReadMode(); isPresent && flag == "" && present != c.Mode {
		c.Remarkf(spec.InSaruFile, "the present file has mode %s, and the new one has %s; to keep it, add --mode %[1]s", present, c.Mode)
	}
}

// RemarkOnLosses names what a converted pair loses if all directors serve.
func RemarkOnLosses(c spec.Cluster) {
	if c.IsModeSingle() {
		return
	}
	addLoss := func(at checks.FileLine, format string, args ...any) {
		c.Remarkf(at, "in mode %s %s; to keep that as it was, use --mode single", c.Mode, fmt.Sprintf(format, args...))
	}
	if len(c.Source.Groups) > 0 {
		addLoss(c.Source.Groups[0].At, "a virtual IP leads to any director, so it is no gateway, and two databases on the directors would both take writes")
	}
	for _, g := range c.Source.ListGroupsOfAllDirectors() {
		if spansInterfaces(c, g) {
			addLoss(g.At, "the addresses of %s move apart, in one share for each interface", g.Name)
		}
		if len(g.Resources) > 0 {
			addLoss(g.At, "the resources run on one director, while all directors get clients")
		}
		for _, route := range slices.Concat(g.Routes, g.Rules) {
			addLoss(route.At, "virtual routes and rules are not taken")
		}
		if len(g.Addrs) == 0 {
			addLoss(g.At, "%s, which has no address, follows the first share", g.Name)
		}
		if c.ElectsOwner() {
			continue
		}
		for _, script := range g.Scripts {
			addLoss(script.At, "%s is a comment in %s, because a BACKUP serves clients too", script.Keyword, configdir.SaruFile)
		}
	}
}

// spansInterfaces reports whether a group has addresses on several interfaces. The real servers'
// gateway does not count, because [share.inside] moves it with its share in any mode.
func spansInterfaces(c spec.Cluster, g *spec.Group) bool {
	var devices []string
	for _, v := range g.Addrs {
		if device := c.FindDevice(v); device != "" && v.String() != c.NATGateway {
			devices = lists.AppendUnique(devices, device)
		}
	}
	return len(devices) > 1
}

// NoteMasquerading names the limit of NAT without a gateway. A real server then knows a connection by
// one director's address.
func NoteMasquerading(c spec.Cluster) {
	if c.NATGateway == request.None && usesNAT(c) && !c.HasFullNAT && !c.HasNoFilter() {
		c.Remarkf(spec.InSaruFile, "the servers behind NAT have no shared gateway; if the directors masquerade the clients, a failover ends all connections unless you use --full_nat")
	}
}

// ChooseDivisionByClientAddr reports whether each client address stays on one director. A server on the
// directors gets that unasked, because its rate limits, TLS sessions and FTP transfers need it.
func ChooseDivisionByClientAddr(c spec.Cluster) bool {
	const adviceForRouters = `the routers divide the clients; to keep each on one director, let them hash only addresses, and set share.sense = "src-addr"`
	hasLocalServers := c.IsTargetLocal() || slices.ContainsFunc(c.Shares, func(s *spec.Share) bool { return s.LacksServices })
	switch {
	case c.IsSticky && c.IsModeSingle():
		c.Remarkf(spec.InSaruFile, "--sticky changes nothing in mode single, where one director has all clients anyway; --mode chooses another")
	case c.IsSticky && c.IsModeRouted():
		c.Taskf(spec.InSaruFile, "--sticky changes nothing in mode routed, where %s", adviceForRouters)
	case c.IsSticky && c.IsModeSpread() && len(c.NextHops) == 0:
		c.Remarkf(spec.InSaruFile, "--sticky changes nothing without --next_hops, since one director has all clients of a virtual IP")
	case c.IsSticky:
		return true
	case !hasLocalServers, c.ElectsOwner(), c.IsNotSticky:
	case c.IsModeRouted():
		c.Remarkf(spec.InSaruFile, "--sticky is for a LAN; here %s", adviceForRouters)
	case c.IsModeSpread() && len(c.NextHops) > 0:
		c.Remarkf(spec.InSaruFile, "the router divides the clients; to keep each on one director, let it hash only addresses, and add --sticky")
	case c.IsModeSpread():
	case findPresentMode(c) == c.Mode:
		// A director that divides otherwise than the running ones would stay out.
		return slices.ContainsFunc(c.Present.PeekKindsOfShares(), func(s settings.ShareSection) bool { return s.HashedField == "src-addr" })
	default:
		return true
	}
	return false
}

// ChooseLocalOnOwner reports whether only the owner gets the addresses, so that the programs of a
// standby reach the owner's server. A director that has the address on lo reaches only its own
// server, even if that is down.
func ChooseLocalOnOwner(c spec.Cluster, m *machine.Machine) bool {
	if !c.IsTargetLocal() || c.IsLocalOnOwner() || c.IsModeRouted() {
		return false
	}
	hasAddrsOnStandbys := func(s settings.ShareSection) bool {
		return s.ChooseMode() == c.Mode && s.LocalOn != settings.LocalOnOwner
	}
	const limit = "a director's calls of a virtual IP reach only its own server, even if that is down; "
	switch {
	case !c.IsModeSingle():
		c.Remarkf(spec.InSaruFile, limit+"if they must fail over, as a kubelet's, use --mode single")
	case slices.ContainsFunc(c.Present.PeekSections().Shares, hasAddrsOnStandbys):
		// A running standby's server may rely on the address.
		c.Remarkf(spec.InSaruFile, limit+`if they must fail over, set share.local = "owner"`)
	case !m.CanFilterARP():
		c.Remarkf(spec.InSaruFile, limit+`share.local = "owner" would need a kernel with CONFIG_NF_TABLES_ARP`)
	default:
		return true
	}
	return false
}

// NoteCallsFromVirtualAddrs names a limit of the modes in which all directors serve. An answer is
// divided like a client's packet, so it need not reach the director that has called.
func NoteCallsFromVirtualAddrs(c spec.Cluster) {
	if !c.IsTargetLocal() || c.ElectsOwner() {
		return
	}
	remedy := "use --mode single; a gateway for other hosts needs that mode too"
	if c.IsModeRouted() {
		remedy = "let it use the director's own address"
	}
	c.Remarkf(spec.InSaruFile, "outgoing connections from a virtual IP can fail, because their answers may reach another director; if a program binds them to it, as a mail server may, %s", remedy)
}

// ChooseLease keeps the old program's tolerance where one director is elected or the servers are local, and
// otherwise names the difference. All shares have one lease, so the longest tolerance counts. 0 is the default.
// A stall that moved nothing before, as at a snapshot, must not promote the standby's database now.
func ChooseLease(c spec.Cluster) time.Duration {
	if len(c.Source.SilenceTolerances) == 0 {
		return chooseLeaseOfNewCluster(c)
	}
	byDuration := func(a, b spec.SilenceTolerance) int { return cmp.Compare(a.Duration, b.Duration) }
	longest := slices.MaxFunc(c.Source.SilenceTolerances, byDuration)
	defaultLease := time.Duration(settings.DefaultFile().Timing.Lease)
	if longest.Duration <= defaultLease {
		return 0
	}
	if !c.ElectsOwner() && !doesLeaseGuardLocalServers(c) {
		c.Remarkf(longest.At, "%s waited %v for a silent director, and saru waits only for timing.lease; raise that if the machines stall", longest.Source, longest.Duration)
		return 0
	}
	lease := min(longest.Duration, membership.MaxLease)
	if lease < longest.Duration {
		c.Remarkf(longest.At, "%s waited %v for a silent owner, but timing.lease is %v, its upper limit, so a longer stall now moves the share; for a quicker failover and start, lower it",
			longest.Source, longest.Duration, lease)
	} else {
		c.Detailf(longest.At, "timing.lease is %v, as long as %s waited for a silent owner; for a quicker failover and start, lower it or remove it, which gives %v",
			lease, longest.Source, defaultLease)
	}
	if shortest := slices.MinFunc(c.Source.SilenceTolerances, byDuration); shortest.Duration < lease {
		c.Remarkf(shortest.At, "%s failed over after %v, and now does after %v, because all shares have one timing.lease", shortest.Source, shortest.Duration, lease)
	}
	return lease
}

// tolerantLease outlasts a pause of 3 s, as at a snapshot or a live migration, even one that begins just
// before a heartbeat is due.
const tolerantLease = 3400 * time.Millisecond

// doesLeaseGuardLocalServers reports whether the end of a lease can end the connections to a server on a
// director. In mode routed without an election, the routers decide.
func doesLeaseGuardLocalServers(c spec.Cluster) bool {
	return c.IsTargetLocal() && (!c.IsModeRouted() || c.ElectsOwner())
}

// chooseLeaseOfNewCluster gives a director with its own server time to wake. In the active modes its
// connections outlast a single stall anyway, but not a lasting lack of CPU.
func chooseLeaseOfNewCluster(c spec.Cluster) time.Duration {
	if !doesLeaseGuardLocalServers(c) {
		return 0
	}
	c.Remarkf(spec.InSaruFile, "timing.lease is %v, because a failover ends that director's connections, and a short stall should not; for a quicker failover, lower it", tolerantLease)
	return tolerantLease
}
