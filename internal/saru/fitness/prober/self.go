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

// A SelfProber sends probes from this director to its own services in IPVS, in mode routed. They
// pass the tunnel to a real server, but not the director's input firewall. It is not safe for
// concurrent use.
type SelfProber struct {
	// Services returns the services in IPVS.
	Services func() ([]services.VirtualService, error)

	lister services.Lister
	rounds int
	last   []SelfResult
}

// A SelfResult is one round of probes in one address family.
type SelfResult struct {
	Source netip.Addr
	// Target is the first of the services, and stands for all in messages.
	Target     netip.AddrPort
	IsAnswered bool
	// IsPinned is proberules.Service.PinsProbesToOneServer of all the services.
	IsPinned bool
}

// Close releases the connection to IPVS.
func (p *SelfProber) Close() { p.lister.Close() }

// Probe runs one round, which takes less than a second, and notes for each probed service whether it has
// accepted. Each family with something to probe has a result. After an error nothing is known.
func (p *SelfProber) Probe(s *settings.Share, isAccepted map[netip.AddrPort]bool) (results []SelfResult, _ error) {
	found, err := p.Services()
	if err != nil {
		return nil, err
	}
	var all []ipvs.Service
	for _, v := range found {
		all = append(all, v.Service)
	}
	p.rounds++
	var requests []Request
	for _, is4 := range []bool{true, false} {
		targets, source := p.selectTargets(s, all, is4)
		if len(targets) == 0 {
			continue
		}
		count := 1
		if slices.ContainsFunc(p.last, func(r SelfResult) bool { return r.Source == source && !r.IsAnswered }) {
			count = selfProbeBurst
		}
		for i := range count {
			requests = append(requests, newOwnRequest(s, source, targets[(p.rounds+i)%len(targets)].addr))
		}
		isSpread := slices.ContainsFunc(targets, func(t probeTarget) bool { return !t.pinsProbesToOneServer })
		results = append(results, SelfResult{Source: source, Target: targets[0].addr, IsPinned: !isSpread})
	}
	replies, err := sendThroughOwnStack(requests, selfProbeTimeout)
	if err != nil {
		return nil, err
	}
	for j, q := range requests {
		isAccepted[q.To] = replies[j].IsSYNACK
		// A real server's reset has come through the tunnel too, and checkd looks after that server.
		if replies[j].WasReceived {
			results[slices.IndexFunc(results, func(r SelfResult) bool { return r.Source == q.From.Addr() })].IsAnswered = true
		}
	}
	p.last = results
	return results, nil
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
	// The guard holds back the reset of a closed port. A service without servers has its own fault.
	targets = slices.DeleteFunc(path.selectTargets(s.VIPs, all, nil), func(t probeTarget) bool { return t.serversID == 0 })
	if len(targets) == 0 || !server.IsValid() {
		return nil, source
	}
	source = findSourceFor(server)
	// Without a route to the server the probe fails, as it should.
	if bind := s.BindAddr.Addr(); !source.IsValid() && bind.Is4() == is4 {
		source = bind
	}
	if !source.IsValid() || source.IsLinkLocalUnicast() || s.IsVIP(source) {
		return nil, source
	}
	return targets, source
}

// ProbeOwnServers returns those of the targets on this director that accept a SYN, within half a second.
// The loopback address passes most firewalls, but only fromHostAddr reaches a container behind a published port.
func ProbeOwnServers(s *settings.Share, targets []netip.AddrPort, fromHostAddr bool) (accepted []netip.AddrPort, _ error) {
	sourceByIs4 := map[bool]netip.Addr{true: netip.AddrFrom4([4]byte{127, 0, 0, 1}), false: netip.IPv6Loopback()}
	for is4, loopback := range sourceByIs4 {
		if fromHostAddr {
			sourceByIs4[is4] = cmp.Or(findHostAddr(s, is4), loopback)
		}
	}
	var requests []Request
	for _, to := range targets {
		requests = append(requests, newOwnRequest(s, sourceByIs4[to.Addr().Is4()], to))
	}
	replies, err := sendThroughOwnStack(requests, selfProbeTimeout/2)
	for i, reply := range replies {
		if reply.IsSYNACK {
			accepted = append(accepted, targets[i])
		}
	}
	return accepted, err
}

func newOwnRequest(s *settings.Share, source netip.Addr, to netip.AddrPort) Request {
	from := netip.AddrPortFrom(source, uint16(firstSourcePort+rand.IntN(sourcePortCount)))
	return Request{From: from, To: to, IsSYN: true, PassesIPVS: s.UsesIPVS}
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
