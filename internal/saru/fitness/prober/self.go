package prober

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/internal/kernel/nl"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
	"saru/ipvs"
)

const (
	// selfProbeTimeout lets a round end within its second.
	selfProbeTimeout = 900 * time.Millisecond
	// selfProbeBurst is how many probes a round has after a failed one. A dead real server that
	// checkd has not removed yet then gets some of them, but hardly all.
	selfProbeBurst = 8
)

// A SelfProber sends probes from this director to its own virtual addresses, in mode routed. They
// pass IPVS and the tunnel to a real server, but not the director's input firewall. It is not safe
// for concurrent use.
type SelfProber struct {
	// Services returns the services in IPVS.
	Services func() ([]services.VirtualService, error)

	lister services.Lister
	rounds int
	// hasFailedByFamily is true for a proberules.SelfResult.Family whose last round has failed.
	hasFailedByFamily [2]bool
	// ownSourceByFamily, if valid, replaces the loopback address in probes of a local server.
	ownSourceByFamily [2]netip.Addr
}

// A SelfRound is the result of one round of probes.
type SelfRound struct {
	// Results has an entry for each address family in which there is something to probe.
	Results []proberules.SelfResult
	// Sources lists the addresses from which the probes have passed IPVS.
	Sources []netip.Addr
}

// Close releases the connection to IPVS.
func (p *SelfProber) Close() { p.lister.Close() }

// Probe runs one round, which takes less than a second. After an error nothing is known.
func (p *SelfProber) Probe(s *settings.Share) (round SelfRound, err error) {
	var all []ipvs.Service
	if s.UsesIPVS {
		found, err := p.Services()
		if err != nil {
			return round, err
		}
		for _, v := range found {
			all = append(all, v.Service)
		}
	}
	p.rounds++
	var requests []Request
	for family, is4 := range []bool{true, false} {
		targets, source := p.selectTargets(s, all, is4)
		if len(targets) == 0 {
			continue
		}
		if !s.UsesIPVS {
			source = cmp.Or(p.selectOwnSource(s, family, is4), source)
		}
		count := 1
		if p.hasFailedByFamily[family] {
			count = selfProbeBurst
		}
		for i := range count {
			from := netip.AddrPortFrom(source, uint16(firstSourcePort+rand.IntN(sourcePortCount)))
			requests = append(requests, Request{From: from, To: targets[(p.rounds+i)%len(targets)].addr, IsSYN: true, PassesIPVS: s.UsesIPVS})
		}
		round.Results = append(round.Results, proberules.SelfResult{
			Family: family, Target: targets[0].addr, IsPinned: !slices.ContainsFunc(targets, func(t probeTarget) bool { return !t.pinsProbesToOneServer }),
		})
		if s.UsesIPVS {
			round.Sources = append(round.Sources, source)
		}
	}
	replies, err := sendThroughOwnStack(requests, selfProbeTimeout)
	if err != nil {
		return SelfRound{}, err
	}
	p.hasFailedByFamily = [2]bool{}
	for i := range round.Results {
		r := &round.Results[i]
		for j, reply := range replies {
			// A real server's reset has come through the tunnel too, and checkd looks after that server.
			isAnswer := reply.IsSYNACK || s.UsesIPVS
			isOfFamily := requests[j].To.Addr().Is4() == r.Target.Addr().Is4()
			if reply.WasReceived && isAnswer && isOfFamily {
				r.IsAnswered = true
			}
		}
		p.hasFailedByFamily[r.Family] = !r.IsAnswered
	}
	return round, nil
}

// selectTargets returns the services of one family that must answer, and the address to probe them
// from. It returns none if this director has no address that a real server could answer.
func (p *SelfProber) selectTargets(s *settings.Share, all []ipvs.Service, is4 bool) (targets []probeTarget, source netip.Addr) {
	var server netip.Addr
	path := probePath{is4: is4, listRealServers: func(v ipvs.Service) ([]ipvs.Dest, error) {
		servers, err := p.lister.ListRealServers(v)
		if i := slices.IndexFunc(servers, func(d ipvs.Dest) bool { return d.Weight > 0 && d.Addr.Addr().Is4() == is4 }); i >= 0 && !server.IsValid() {
			server = servers[i].Addr.Addr()
		}
		return servers, err
	}}
	targets = slices.DeleteFunc(path.selectTargets(s.VIPs, all, s.NamedServices()), func(t probeTarget) bool {
		// The guard holds back the reset of a closed port. A service without servers has its own fault.
		lacksServers := s.UsesIPVS && t.serversID == 0
		return !t.expectsSYNACK || lacksServers
	})
	switch {
	case len(targets) == 0:
	case !s.UsesIPVS && is4:
		source = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	case !s.UsesIPVS:
		source = netip.IPv6Loopback()
	case server.IsValid():
		source = findSourceFor(server)
	}
	// Without a route to the server the probe fails, as it should.
	if bind := s.BindAddr.Addr(); !source.IsValid() && server.IsValid() && bind.Is4() == is4 {
		source = bind
	}
	if !source.IsValid() || source.IsLinkLocalUnicast() || s.IsVIP(source) {
		return nil, source
	}
	return targets, source
}

// selectOwnSource returns the source for probes of a local server, or the zero address for the
// loopback address. That one passes most firewalls, but cannot reach a container behind a published
// port. So each failed round changes between it and another address of this host.
func (p *SelfProber) selectOwnSource(s *settings.Share, family int, is4 bool) netip.Addr {
	source := &p.ownSourceByFamily[family]
	switch {
	case !p.hasFailedByFamily[family]:
	case source.IsValid():
		*source = netip.Addr{}
	default:
		*source = findHostAddr(s, is4)
	}
	return *source
}

// findHostAddr returns a routable address of this host that is not virtual, or the zero address.
func findHostAddr(s *settings.Share, is4 bool) netip.Addr {
	// After an error the probes keep the loopback address.
	addrs, _ := net.InterfaceAddrs()
	for _, addr := range addrs {
		prefix, _ := netip.ParsePrefix(addr.String())
		if a := prefix.Addr(); a.IsGlobalUnicast() && a.Is4() == is4 && !s.IsVIP(a) {
			return a
		}
	}
	return netip.Addr{}
}

// findSourceFor returns the address from which this host reaches another, or the zero address.
func findSourceFor(host netip.Addr) netip.Addr {
	c, err := nl.Dial()
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	source, _ := c.RouteSourceAddr(host)
	return source
}

// sendThroughOwnStack is like Send, but hands the probes to this host's IP layer, where IPVS takes
// them. It reads the replies before that layer does, so no sysctl has to allow their local source.
func sendThroughOwnStack(requests []Request, timeout time.Duration) (replies []Reply, err error) {
	b := probeBatch{requests: requests, replies: make([]Reply, len(requests)), sentSegments: make([]segment, len(requests)), stack: &ownStack{}}
	defer func() { err = errors.Join(err, b.close(), b.stack.close()) }()
	if err := b.open(""); err != nil {
		return nil, err
	}
	return b.run(timeout)
}
