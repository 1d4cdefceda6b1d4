package setup

import (
	"cmp"
	"path/filepath"
	"slices"

	"saru/health"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

func (p *clusterSpec) isSingle() bool { return p.Mode == settings.ModeSingle.String() }

// chooseMode chooses mode single if the old configuration needs one director at a time. If
// --mode names another mode, it says what is lost.
func (p *clusterSpec) chooseMode() {
	if p.findSingleOwnerNeeds(); p.isSingle() {
		return
	}
	if len(p.singleOwnerNeeds) > 0 && p.Mode == "" {
		first := p.singleOwnerNeeds[0]
		p.Mode = settings.ModeSingle.String()
		p.Remarkf(first.at, "the mode is single, one director at a time, because %s", first.reason)
		return
	}
	if len(p.groups) > 0 && p.Mode == "" {
		p.Remarkf(p.groups[0].at, "all directors now serve at once, so none is preferred; for one at a time, use --mode single")
	}
	for _, need := range p.singleOwnerNeeds {
		p.Remarkf(need.at, "in mode %s %s; to keep that as it was, use --mode single", p.Mode, need.loss)
	}
}

// chooseLANMode chooses the mode in which all directors serve, unless --mode or the old
// configuration has decided. Mode auto needs no more of the LAN than VRRP does, so a conversion
// gets it too. An empty Mode is flood.
func (p *clusterSpec) chooseLANMode(m *Machine, dir string) {
	if p.Mode != "" {
		return
	}
	if p.floodReason != "" {
		p.addRemarkf(saruFileName, "the mode is flood, %s; like the init of 0.2.0, this one adds no path check", p.floodReason)
		return
	}
	const needsFlooding = "the mode is flood, so the switch must flood frames to an unknown MAC to all directors"
	present, isPresent := "", false
	if !p.ignoresPresentMode {
		present, isPresent = readPresentMode(m, dir)
	}
	switch mode := cmp.Or(present, settings.ModeFlood.String()); {
	case isPresent && mode == settings.ModeFlood.String():
		// A director in another mode than the running ones would stay out.
		p.Mode = present
	case len(serversBehindNAT(p.services...)) > 0 || slices.ContainsFunc(p.shares, func(s *shareSpec) bool { return s.natInside != nil }):
		p.addRemarkf(saruFileName, "with NAT %s; if it does not, use --mode single", needsFlooding)
	case mode == settings.ModeForward.String() || mode == settings.ModeAuto.String():
		p.Mode = present
	default:
		if err := m.tryForwarding(); err != nil {
			p.addRemarkf(saruFileName, "%s; mode auto does not work on this kernel: %v", needsFlooding, err)
		} else {
			p.Mode = settings.ModeAuto.String()
		}
	}
	if isPresent && p.Mode != present {
		p.addRemarkf(saruFileName, "the present file has mode %s, and the new one has not; to keep it, add --mode %[1]s", present)
	}
}

// readPresentMode returns share.mode of the first share in the folder's saru.toml, and whether
// that file has a share.
func readPresentMode(m *Machine, dir string) (mode string, isPresent bool) {
	// Files.Write reports a file that cannot be read.
	text, _ := m.Files.ReadFile(filepath.Join(dir, saruFileName))
	return readMode(text)
}

// readMode is readPresentMode for the text of a file.
func readMode(text []byte) (mode string, hasShare bool) {
	type share struct{ Mode string }
	var one struct{ Share *share }
	var several struct{ Share []share }
	switch {
	case config.HasArray(text, "share") && config.Peek(text, &several) && len(several.Share) > 0:
		return several.Share[0].Mode, true
	case config.Peek(text, &one) && one.Share != nil:
		return one.Share.Mode, true
	}
	return "", false
}

func (p *clusterSpec) findSingleOwnerNeeds() {
	if len(p.groups) == 0 {
		return
	}
	hasServices := len(p.services) > 0 && p.Target != targetLocal
	// With --target ipvs another program fills IPVS, so there are real servers.
	if !hasServices && (p.Target == "" || p.Target == targetLocal) {
		p.needSingleOwner(p.groups[0].at, "there are no real servers, so the directors answer clients themselves",
			"the programs of all directors get clients at once, and no packets are routed through a virtual address")
	}
	gateway := cmp.Or(p.NATGateway, p.guessNATGateway(serversBehindNAT(p.services...)))
	for _, g := range p.groups {
		if p.spansInterfaces(g, gateway) {
			p.needSingleOwner(g.at, g.name+" moves as one over several interfaces", "the addresses of %s move apart, in one share for each interface", g.name)
		}
		if len(g.resources) > 0 {
			p.needSingleOwner(g.at, "the resources run on one director", "the resources run on one director, while all directors get clients")
		}
		for _, route := range slices.Concat(g.routes, g.rules) {
			p.needSingleOwner(route.at, "routes or rules move with the addresses", "virtual routes and rules are not taken")
		}
		for _, script := range g.scripts {
			if p.electsOwner() {
				break
			}
			p.needSingleOwner(script.at, script.keyword+" expects that only the MASTER serves",
				"%s is a comment in %s, because a BACKUP serves clients too", script.keyword, saruFileName)
		}
		if len(g.addrs) == 0 {
			p.needSingleOwner(g.at, g.name+" only elects a director", "%s, which has no address, follows the first share", g.name)
		}
	}
	if hasServices {
		p.findNeedsOfServices(gateway)
	}
}

// findNeedsOfServices finds what keeps the directors from serving the virtual services together.
func (p *clusterSpec) findNeedsOfServices(gateway string) {
	if gateway == "" && len(serversBehindNAT(p.services...)) > 0 {
		p.needSingleOwner(p.groups[0].at, "the replies of the servers behind NAT must return to one director, and no virtual address is clearly their gateway",
			"the servers behind NAT need a gateway that the directors share")
	}
	for _, service := range p.services {
		for _, server := range service.Servers {
			if a := server.Addr.Addr(); p.isOwnAddr(a) {
				p.needSingleOwner(p.groups[0].at, "this director is its own real server, "+a.String(), "the directors, which are real servers too, all get clients")
				if len(service.Servers) == 1 {
					p.addTaskf(p.groups[0].at, "all directors get this director, %v, as the only real server of %s; if each had itself, use --target local", a, service.ID.Label())
				}
			}
		}
	}
	// A service with a firewall mark can stand for any address.
	hasMarks := slices.ContainsFunc(p.services, func(s health.Service) bool { return s.ID.Mark != 0 })
	for _, g := range p.groups {
		for _, v := range g.addrs {
			if v.String() == gateway {
				continue
			}
			if !hasMarks && !p.hasService(v.Addr) {
				p.needSingleOwner(v.at, v.String()+" has no virtual service, so it is a gateway or leads to the director's own programs",
					"an address without a virtual service is no gateway, and may lead to any director")
			}
			if p.lacksRouteTo(v) {
				p.needSingleOwner(v.at, "only the owner of "+v.String()+" has a route to its network", "a virtual address brings no route")
			}
		}
	}
}

// noteStandbyAsRealServer adds a task if the owner would route clients directly to another
// director. A standby has no lease, and drops their packets.
func (p *clusterSpec) noteStandbyAsRealServer() {
	if !p.isSingle() || p.Target == targetLocal {
		return
	}
	for _, service := range p.services {
		servers := slices.Clone(service.Servers)
		if service.Fallback != nil {
			servers = append(servers, health.Server{Real: *service.Fallback})
		}
		for _, server := range servers {
			if a := server.Addr.Addr(); server.Forward == health.DirectRouting && p.isDirector(a) && !p.isOwnAddr(a) {
				p.addRemarkf(checkdFileName, taskPrefix+"%v is a director and a real server of %s, but in mode single a standby drops the clients that direct routing sends to it; "+
					"let each director answer its own clients with --mode flood --target local, or use other real servers", a, service.ID.Label())
				return
			}
		}
	}
}

// spansInterfaces reports whether a group has addresses on several interfaces. The real servers'
// gateway does not count, because [share.inside] moves it with its share in any mode.
func (p *clusterSpec) spansInterfaces(g *failoverGroup, gateway string) bool {
	var devices []string
	for _, v := range g.addrs {
		if device, err := p.findDevice(v, nil); err == nil && v.String() != gateway {
			devices = appendUnique(devices, device)
		}
	}
	return len(devices) > 1
}
