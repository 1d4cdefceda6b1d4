package setup

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

func (cs *clusterSpec) isSingle() bool { return cs.Mode == settings.ModeSingle.String() }

// chooseMode chooses mode single if the old configuration needs one director at a time. If
// --mode names another mode, it says what is lost.
func (cs *clusterSpec) chooseMode() {
	cs.findSingleOwnerNeeds()
	if cs.isSingle() {
		return
	}
	if len(cs.singleOwnerNeeds) > 0 && cs.Mode == "" {
		first := cs.singleOwnerNeeds[0]
		cs.Mode = settings.ModeSingle.String()
		addRemark := cs.Detailf
		if cs.hadAllDirectorsServing || len(cs.groups) == 0 {
			// The standbys' servers had clients before, or the source shows no standby.
			addRemark = cs.Remarkf
		}
		addRemark(first.at, "the mode is single, one director at a time, because %s", first.reason)
		return
	}
	if len(cs.groups) > 0 && cs.Mode == "" {
		cs.Remarkf(cs.groups[0].at, "all directors now serve at once, so none is preferred; for one at a time, as a database on the directors needs, use --mode single")
	}
	for _, need := range cs.singleOwnerNeeds {
		cs.Remarkf(need.at, "in mode %s %s; to keep that as it was, use --mode single", cs.Mode, need.loss)
	}
}

// proposeModeSingle asks an operator who has answered that there are no real servers. A line of
// flags is never asked, and neither is a director whose file has another mode. --sticky is an answer.
func (cs *clusterSpec) proposeModeSingle(m *Machine, d *Dialog, dir string) error {
	single := settings.ModeSingle.String()
	if cs.Mode != "" || cs.IsSticky || cs.Target != targetLocal || !d.hasAsked(askServers) {
		return nil
	}
	if present, isPresent := readPresentMode(m, dir); isPresent && present != single {
		return nil
	}
	switch answer := d.ask(askMode, `Who serves: a "single" director at a time, as with keepalived, or "all"`, single); strings.ToLower(answer) {
	case single:
		cs.Mode = single
	case "all", "":
	default:
		return blame(config.Invalidf(`%q: answer "single" or "all"`, answer), askMode)
	}
	return nil
}

// noteCallsFromVirtualAddrs names a limit of the modes in which all directors serve. An answer is
// divided like a client's packet, so it need not reach the director that has called.
func (cs *clusterSpec) noteCallsFromVirtualAddrs() {
	if cs.Target != targetLocal || cs.electsOwner() {
		return
	}
	remedy := "use --mode single; a gateway for other hosts needs that mode too"
	if cs.isRouted() {
		remedy = "let it use the director's own address"
	}
	cs.addRemarkf(saruFileName, "outgoing connections from a virtual IP can fail, because their answers may reach another director; if a program binds them to it, as a mail server may, %s", remedy)
}

// chooseLANMode chooses the mode in which all directors serve, unless --mode or the old
// configuration has decided. Mode auto needs no more of the LAN than VRRP does, so a conversion
// gets it too. An empty Mode is flood.
func (cs *clusterSpec) chooseLANMode(m *Machine, dir string) {
	if cs.Mode != "" {
		return
	}
	if cs.floodReason != "" {
		cs.addRemarkf(saruFileName, "the mode is flood, %s; like the init of 0.2.0, this one adds no path check", cs.floodReason)
		return
	}
	const needsFlooding = "the mode is flood, so the switch must flood frames to an unknown MAC to all directors"
	present, isPresent := "", false
	if !cs.ignoresPresentMode {
		present, isPresent = readPresentMode(m, dir)
	}
	switch mode := cmp.Or(present, settings.ModeFlood.String()); {
	case isPresent && mode == settings.ModeFlood.String():
		// A director in another mode than the running ones would stay out.
		cs.Mode = present
	case len(serversBehindNAT(cs.services...)) > 0 || slices.ContainsFunc(cs.shares, func(s *shareSpec) bool { return s.natInside != nil }):
		cs.addRemarkf(saruFileName, "with NAT %s; if it does not, use --mode single", needsFlooding)
	case mode == settings.ModeForward.String() || mode == settings.ModeAuto.String():
		cs.Mode = present
	default:
		if err := m.tryForwarding(); err != nil {
			cs.addRemarkf(saruFileName, "%s; mode auto does not work on this kernel: %v", needsFlooding, err)
		} else {
			cs.Mode = settings.ModeAuto.String()
		}
	}
	if isPresent && cs.Mode != present {
		cs.addRemarkf(saruFileName, "the present file has mode %s, and the new one has not; to keep it, add --mode %[1]s", present)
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

func (cs *clusterSpec) findSingleOwnerNeeds() {
	if len(cs.groups) == 0 {
		return
	}
	hasServices := len(cs.services) > 0 && cs.Target != targetLocal
	// With --target ipvs another program fills IPVS, so there are real servers.
	if !hasServices && !cs.hadAllDirectorsServing && !cs.hadOneActiveServer && (cs.Target == "" || cs.Target == targetLocal) {
		cs.needSingleOwner(cs.groups[0].at, "there are no real servers, so the directors answer clients themselves",
			lossOfOneActiveServer+", and no packets are routed through a virtual IP")
	}
	gateway := cs.NATGateway
	// A guess must not choose the mode. Only the line of the released guides for heartbeat relies on one.
	if gateway == "" && (!cs.hasVRRP() || cs.Mode != "") {
		gateway = cs.guessNATGateway(serversBehindNAT(cs.services...))
	}
	for _, g := range cs.listGroupsOfAllDirectors() {
		if cs.spansInterfaces(g, gateway) {
			cs.needSingleOwner(g.at, g.name+" moves as one over several interfaces", "the addresses of %s move apart, in one share for each interface", g.name)
		}
		if len(g.resources) > 0 {
			cs.needSingleOwner(g.at, "the resources run on one director", "the resources run on one director, while all directors get clients")
		}
		for _, route := range slices.Concat(g.routes, g.rules) {
			cs.needSingleOwner(route.at, "routes or rules move with the addresses", "virtual routes and rules are not taken")
		}
		for _, script := range g.scripts {
			if cs.electsOwner() {
				break
			}
			cs.needSingleOwner(script.at, script.keyword+" expects that only the MASTER serves",
				"%s is a comment in %s, because a BACKUP serves clients too", script.keyword, saruFileName)
		}
		if len(g.addrs) == 0 {
			cs.needSingleOwner(g.at, g.name+" only elects a director", "%s, which has no address, follows the first share", g.name)
		}
	}
	if hasServices {
		cs.findNeedsOfServices(gateway)
	}
}

// findNeedsOfServices finds what keeps the directors from serving the virtual services together.
func (cs *clusterSpec) findNeedsOfServices(gateway string) {
	if gateway == "" && len(serversBehindNAT(cs.services...)) > 0 {
		cs.needSingleOwner(cs.groups[0].at, "the replies of the servers behind NAT must return to one director, and --gateway does not name their gateway",
			"the servers behind NAT need a gateway that the directors share")
	}
	for _, service := range cs.services {
		for _, server := range service.Servers {
			if a := server.Addr.Addr(); cs.isOwnAddr(a) {
				cs.needOneActiveServer(cs.groups[0].at, "this director is its own real server, "+a.String())
			}
		}
	}
	cs.findNeedsOfAddrs(gateway)
}

// findNeedsOfAddrs finds the virtual addresses that do more than lead to a virtual service.
func (cs *clusterSpec) findNeedsOfAddrs(gateway string) {
	// A service with a firewall mark can stand for any address.
	hasMarks := slices.ContainsFunc(cs.services, func(s health.Service) bool { return s.ID.Mark != 0 })
	for _, g := range cs.groups {
		for _, v := range g.addrs {
			if v.String() == gateway {
				continue
			}
			if !hasMarks && !cs.hasService(v.Addr) {
				cs.needSingleOwner(v.at, v.String()+" has no virtual service, so it is a gateway or leads to the director's own programs",
					"an address without a virtual service is no gateway, and may lead to any director, so two databases there would both take writes")
			}
			if cs.lacksRouteTo(v) {
				cs.needSingleOwner(v.at, "only the owner of "+v.String()+" has a route to its network", "a virtual IP brings no route")
			}
		}
	}
}

// spansInterfaces reports whether a group has addresses on several interfaces. The real servers'
// gateway does not count, because [share.inside] moves it with its share in any mode.
func (cs *clusterSpec) spansInterfaces(g *failoverGroup, gateway string) bool {
	var devices []string
	for _, v := range g.addrs {
		if device, err := cs.findDevice(v, nil); err == nil && v.String() != gateway {
			devices = appendUnique(devices, device)
		}
	}
	return len(devices) > 1
}
