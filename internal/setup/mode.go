package setup

import (
	"slices"

	"saru/health"
	"saru/internal/saru/settings"
)

func (p *clusterSpec) isSingle() bool { return p.Mode == settings.ModeSingle.String() }

// chooseMode chooses mode single if the old configuration needs one director at a time. If
// --mode names another mode, it says what is lost.
func (p *clusterSpec) chooseMode() {
	if p.isSingle() {
		return
	}
	p.findSingleOwnerNeeds()
	if len(p.singleOwnerNeeds) > 0 && p.Mode == "" {
		first := p.singleOwnerNeeds[0]
		p.Mode = settings.ModeSingle.String()
		p.Remarkf(first.at, "the mode is single, one director at a time, because %s", first.reason)
		return
	}
	for _, need := range p.singleOwnerNeeds {
		p.Remarkf(need.at, "in mode %s %s; to keep that as it was, use --mode single", p.Mode, need.loss)
	}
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
	for _, g := range p.groups {
		if len(g.resources) > 0 {
			p.needSingleOwner(g.at, "the resources run on one director", "the resources run on one director, while all directors get clients")
		}
		for _, route := range slices.Concat(g.routes, g.rules) {
			p.needSingleOwner(route.at, "routes or rules move with the addresses", "virtual routes and rules are not taken")
		}
		for _, script := range g.scripts {
			p.needSingleOwner(script.at, script.keyword+" expects that only the MASTER serves",
				"%s is a comment in %s, because a BACKUP serves clients too", script.keyword, saruFileName)
		}
		if len(g.addrs) == 0 {
			p.needSingleOwner(g.at, g.name+" only elects a director", "%s, which has no address, follows the first share", g.name)
		}
	}
	if hasServices {
		p.findNeedsOfServices()
	}
}

// findNeedsOfServices finds what keeps the directors from serving the virtual services together.
func (p *clusterSpec) findNeedsOfServices() {
	gateway, behindNAT := p.NATGateway, serversBehindNAT(p.services...)
	if gateway == "" && len(behindNAT) > 0 {
		if gateway = p.guessNATGateway(behindNAT); gateway == "" {
			p.needSingleOwner(p.groups[0].at, "the replies of the servers behind NAT must return to one director, and no virtual address is clearly their gateway",
				"the servers behind NAT need a gateway that the directors share")
		}
	}
	// A service with a firewall mark can stand for any address.
	hasMarks := slices.ContainsFunc(p.services, func(s health.Service) bool { return s.ID.Mark != 0 })
	for _, g := range p.groups {
		var devices []string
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
			if device, err := p.findDevice(v, nil); err == nil {
				devices = appendUnique(devices, device)
			}
		}
		if len(devices) > 1 {
			p.needSingleOwner(g.at, g.name+" moves as one over several interfaces", "the addresses of %s move apart, in one share for each interface", g.name)
		}
	}
}
