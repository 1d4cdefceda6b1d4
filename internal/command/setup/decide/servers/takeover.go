package servers

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/health"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/script"
	"saru/internal/command/setup/spec"
	"saru/internal/saru/settings"
)

// TakeOver replaces IPVS where all real servers are directors. There are two cases.
//
// Each director may be its own only real server, as is common for databases. There IPVS balances
// nothing, and the virtual server exists for its check, whose failure stops keepalived. Or the owner
// may balance over all directors. saru drops such packets, but can divide the clients itself.
//
// In both, the source loses its virtual servers, and its groups get trackers and ports instead.
func TakeOver(c spec.Cluster, m *machine.Machine, peers []netip.Addr) (isTakenOver bool) {
	mayBeLocal := c.Target == "" || c.IsTargetLocal()
	if len(c.Source.Groups) == 0 || len(c.Services) == 0 || !mayBeLocal || len(c.Servers) > 0 {
		return false
	}
	at := c.Source.CheckdConfig.Services[0].Start
	const rest = "scripts and mail are not taken; to keep IPVS, use --target ipvs"
	switch {
	case !slices.ContainsFunc(c.Services, func(s health.Service) bool { return !isLocalService(c, s) }):
		c.Remarkf(at, "the only real server is this director itself, so each director now answers with its own, "+
			"and hands over while that fails; the virtual server's %s", rest)
	case !c.IsModeRouted() && balancesOverDirectors(c, peers):
		c.Remarkf(at, "the real servers are the directors, so a director that has clients now answers them itself, "+
			"and hands them over soon after its port closes; the virtual server's scheduler, weights, %s", rest)
		if c.Mode == "" {
			c.Remarkf(at, "the servers of all directors had clients, and in mode single only one has; to use all, add --mode forward")
		}
	default:
		return false
	}
	for _, service := range c.Services {
		takeOverLocalService(c, m, at, service)
	}
	c.Source.CheckdConfig.Services = nil
	return true
}

// takeOverLocalService replaces a service's checks. A lone server gets trackers, which allow it the
// same time for a restart. It is not named if only commands watch it, since saru waits only a few
// seconds for their next run. One of several is always named, since its clients can go elsewhere.
func takeOverLocalService(c spec.Cluster, m *machine.Machine, at checks.FileLine, service health.Service) {
	server := service.Servers[slices.IndexFunc(service.Servers, func(s health.Server) bool { return c.IsOwnAddr(s.Addr.Addr()) })]
	if server.Forward == health.NAT {
		c.Remarkf(at, "without NAT the server gets its clients at %v, so it must listen there or on all addresses", service.ID.Addr)
	}
	isBalanced := len(service.Servers) > 1
	isNamed := isBalanced || len(server.Probes) == 0
	in := script.Inspector{Source: c.Source, Machine: m}
	var trackers []spec.Tracker
	for _, p := range server.Probes {
		testsOnlyPort := p.Check.Kind == "connect" && p.Target.Port() == service.ID.Addr.Port()
		isNamed = isNamed || testsOnlyPort
		if isBalanced && testsOnlyPort {
			continue
		}
		asksForPrimary := checksForPrimary(in, p)
		switch tracker, ok := convertOwnCheck(c, m, at, p); {
		case ok:
			switch {
			case runsProgramsAtTakeover(c):
				// The check may pass only after a program has promoted the standby, which a closed director never runs.
				if asksForPrimary && !in.MayHaveModes(listCommandWords(p)) {
					c.Remarkf(at, "%s seems to pass only at the primary database, but a replica can still take over; "+
						"unless a script promotes it, add primary = true to the [[track]]", tracker.Name)
				}
			case asksForPrimary:
				tracker.AddKey("effect", settings.TrackClose)
				in.NoteCheckOfRole(at, tracker.Name, listCommandWords(p))
			case isBalanced && hasOnlyOneService(c):
				// The check may be all that kept clients from a replica, and closing stops no other service.
				tracker.AddKey("effect", settings.TrackClose)
			}
			trackers = append(trackers, tracker)
		case testsOnlyPort:
			c.Remarkf(at, "a probe without the check's retries watches %s, so a restart of the server may move the address", service.ID.Label())
		default:
			isNamed = true
			c.Taskf(at, "the check of %s tested more than that its port is open, and is not taken; write a [[track]] with a command that tests the same", service.ID.Label())
		}
	}
	for _, g := range c.Source.Groups {
		watchServer(c, g, service.ID.Addr, trackers, isNamed)
		for _, counterpart := range g.Counterparts {
			if counterpart != nil {
				watchServer(c, counterpart, service.ID.Addr, trackers, isNamed)
			}
		}
	}
}

// runsProgramsAtTakeover reports whether a director that becomes MASTER runs a script or starts resources.
func runsProgramsAtTakeover(c spec.Cluster) bool {
	isForMaster := func(s spec.RoleScript) bool { return s.Keyword == "notify" || s.Keyword == "notify_master" }
	return slices.ContainsFunc(c.Source.ListGroupsOfAllDirectors(), func(g *spec.Group) bool {
		return len(g.Resources) > 0 || slices.ContainsFunc(g.Scripts, isForMaster)
	})
}

// hasOnlyOneService reports whether there is one virtual service, and no virtual IP beside it.
func hasOnlyOneService(c spec.Cluster) bool {
	return len(c.Services) == 1 && len(c.VirtualAddrSet) == 1
}

// watchServer gives a group the trackers of a service and its name, if it has the address.
func watchServer(c spec.Cluster, g *spec.Group, service netip.AddrPort, trackers []spec.Tracker, isNamed bool) {
	i := slices.IndexFunc(g.Addrs, func(v spec.VirtualAddr) bool { return v.Addr == service.Addr() })
	if i < 0 {
		return
	}
	g.Trackers = append(g.Trackers, trackers...)
	if isNamed {
		withPort := g.Addrs[i]
		withPort.Port = service.Port()
		withPort.OtherProtocol = ""
		g.Addrs = append(g.Addrs, withPort)
		if slices.Contains(c.Source.Groups, g) {
			c.Source.VirtualAddrs = append(c.Source.VirtualAddrs, withPort)
		}
	}
}

// balancesOverDirectors reports whether each service routes its clients directly to all directors,
// and to no other server.
func balancesOverDirectors(c spec.Cluster, peers []netip.Addr) bool {
	for _, s := range c.Services {
		var remote []netip.Addr
		for _, server := range s.Servers {
			if server.Forward != health.DirectRouting || server.Weight == 0 {
				return false
			}
			if a := server.Addr.Addr(); !c.IsOwnAddr(a) {
				remote = append(remote, a)
			}
		}
		slices.SortFunc(remote, netip.Addr.Compare)
		if !canBeProbed(c, s) || len(s.Servers) != len(remote)+1 || !slices.Equal(remote, peers) {
			return false
		}
	}
	return true
}

// canBeProbed reports whether a test of one TCP port can stand for a service. A fallback gets
// clients while the director keeps the address.
func canBeProbed(c spec.Cluster, s health.Service) bool {
	return s.ID.Protocol == spec.ProtocolTCP && s.ID.Addr.Port() != 0 && c.IsVirtualAddr(s.ID.Addr.Addr()) && s.Fallback == nil
}

// isLocalService reports whether this director's own server would get all of a service's clients
// without IPVS too.
func isLocalService(c spec.Cluster, s health.Service) bool {
	if !canBeProbed(c, s) || len(s.Servers) != 1 {
		return false
	}
	server := s.Servers[0]
	switch {
	case !c.IsOwnAddr(server.Addr.Addr()):
		return false
	case server.Forward != health.NAT:
		return true
	}
	// NAT may be there to reach a server that listens on another address. A script for the
	// server's failure shows that the check is the purpose, and so does a partner that has only itself.
	return server.Addr.Port() == s.ID.Addr.Port() && (runsScriptAtServerFailure(c) || hasPartnerThatServesItself(c, s.ID))
}

func hasPartnerThatServesItself(c spec.Cluster, id health.ServiceID) bool {
	return slices.ContainsFunc(c.Source.Partners, func(p spec.Partner) bool {
		return slices.ContainsFunc(p.Config.Services, func(s health.Service) bool {
			return s.ID == id && len(s.Servers) == 1 && s.Servers[0].Addr.Addr() == p.Addr
		})
	})
}

func runsScriptAtServerFailure(c spec.Cluster) bool {
	return slices.ContainsFunc(c.Source.CheckdConfig.Services, func(s *checks.Service) bool {
		return slices.ContainsFunc(s.Alerts, func(a *checks.Alert) bool {
			return a.Command != "" && slices.Contains(a.Events, checks.EventServerDown)
		})
	})
}

// convertOwnCheck returns a tracker that makes a check of this director's server, with the check's
// timing, on whichever director it runs. It reports false if no tracker can.
func convertOwnCheck(c spec.Cluster, m *machine.Machine, at checks.FileLine, p *health.TargetCheck) (tracker spec.Tracker, ok bool) {
	tracker = spec.Tracker{Name: fmt.Sprint("port-", p.Target.Port()), WatchesServer: true}
	hosts, isOwn := nameOnAllDirectors(c, p.Target.Addr())
	switch protocol := p.Check.Protocol.(type) {
	case *health.Program:
		words, err := health.SplitCommand(protocol.Run)
		if err != nil || protocol.Load || protocol.Convention != health.Keepalived || strings.Contains(protocol.Run, p.Target.Addr().String()) {
			return tracker, false
		}
		in := script.Inspector{Source: c.Source, Machine: m}
		in.InspectCheckProgram(at, protocol)
		m.RemarkOnRefusal(c.Report, at, words, protocol.User)
		in.RemarkOnUseOfKeepalived(at, in.ReadScripts(at, words), "; to force a failover, exit with status 1")
		tracker.AddKey("command", script.FormatCommand(words))
		tracker.AddKey("user", protocol.User)
		tracker.NeedsDropIn = !in.CheckWorksInSandbox(words)
	case *health.HTTP:
		words := buildCurlCommand(m, p, protocol)
		if words == nil || !isOwn {
			return tracker, false
		}
		c.Remarkf(at, "curl now asks for the checked page on the loopback address, and takes any status below 400; all directors need curl")
		tracker.AddKey("command", script.FormatCommand(words))
	default:
		if p.Check.Kind != "connect" || !isOwn {
			return tracker, false
		}
		tracker.AddKey("connect", net.JoinHostPort(hosts, fmt.Sprint(p.Target.Port())))
	}
	addTime := func(key string, d time.Duration) { tracker.AddKey(key, max(d, settings.MinTrackTime).String()) }
	addTime("interval", p.Check.Interval)
	addTime("timeout", p.Check.Timeout)
	if p.Check.Fall > 1 {
		addTime("retry_interval", cmp.Or(p.Check.RetryInterval, p.Check.Interval))
		tracker.AddKey("fall", p.Check.Fall)
	}
	return tracker, true
}

// checksForPrimary reports whether a health check asks a database whether it is the primary.
func checksForPrimary(in script.Inspector, p *health.TargetCheck) bool {
	if h, isHTTP := p.Check.Protocol.(*health.HTTP); isHTTP {
		return script.PrimaryTestPattern.MatchString(fmt.Sprintf(":%d%s", p.Target.Port(), h.Path))
	}
	return in.AsksForPrimary(listCommandWords(p))
}

// listCommandWords returns nil unless a check runs a command that can be split.
func listCommandWords(p *health.TargetCheck) []string {
	program, isProgram := p.Check.Protocol.(*health.Program)
	if !isProgram {
		return nil
	}
	words, _ := health.SplitCommand(program.Run)
	return words
}

// nameOnAllDirectors returns what stands for an own address in a file that all directors share.
func nameOnAllDirectors(c spec.Cluster, a netip.Addr) (text string, ok bool) {
	if a.IsLoopback() {
		return a.String(), true
	}
	i := slices.IndexFunc(c.OwnAddrs, func(own machine.Addr) bool { return own.Addr() == a })
	if i < 0 || c.OwnAddrs[i].IsSingleIP() {
		return "", false
	}
	return c.OwnAddrs[i].Masked().String(), true
}

// buildCurlCommand returns nil unless curl is installed, and the check wants no more than success.
func buildCurlCommand(m *machine.Machine, p *health.TargetCheck, h *health.HTTP) []string {
	wantsMore := h.MD5+h.Expect+h.Reject != "" || !slices.Contains([]string{"", "200", "200-299"}, h.Status)
	isWholeURL := h.Path != "" && h.Path[0] != '/'
	if wantsMore || isWholeURL || !m.FindProgram("curl").IsExecutable {
		return nil
	}
	host := "127.0.0.1"
	if p.Target.Addr().Is6() {
		host = "[::1]"
	}
	words := []string{"curl", "--silent", "--fail", "--insecure", "--globoff", "--noproxy", "*", "--output", "/dev/null"}
	if h.Host != "" {
		words = append(words, "--header", "Host: "+h.Host)
	}
	return append(words, fmt.Sprintf("%s://%s:%d%s", p.Check.Kind, host, p.Target.Port(), h.Path))
}
