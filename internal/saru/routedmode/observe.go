package routedmode

import (
	"net/netip"
	"slices"
	"sync"

	"saru/internal/kernel/nftable"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/host/tcpconns"
	"saru/internal/saru/settings"
)

// observeIPVS returns an observation for each address family, in which any service may answer.
func (t *selfTester) observeIPVS(s *settings.Share) (round []observation, _ error) {
	results, err := t.prober.Probe(s, t.isAccepted)
	var sources []netip.Addr
	for _, r := range results {
		is4 := r.Target.Addr().Is4()
		o := observation{name: "IPv6", target: r.Target, hasPassed: r.IsAnswered, isPinned: r.IsPinned}
		if is4 {
			o.name = "IPv4"
		}
		o.clients = t.Handshakes.Findings().SumUp(func(service netip.AddrPort) bool { return service.Addr().Is4() == is4 })
		round = append(round, o)
		sources = append(sources, r.Source)
	}
	if slices.ContainsFunc(sources, func(a netip.Addr) bool { return !slices.Contains(t.state.sources, a) }) {
		t.state.sources = sources
	}
	return round, err
}

// observeServers returns an observation for each named service.
func (t *selfTester) observeServers(s *settings.Share) (round []observation, _ error) {
	named := t.Settings.NamedServices()
	hasNATRules := sync.OnceValue(nftable.HasNATRules)
	var targets []netip.AddrPort
	for _, v := range named {
		found, err := tcpconns.FindListener(v, s.VIPs)
		o := observation{name: v.String(), isListening: found.Addr.IsValid(), isTracked: t.loadShareSettings().IsTracked(v)}
		// Under anycast another site has the service. probe_ports stays lenient, as in the releases.
		o.mayBeUnused = s.Route.LastResort || !v.Addr.IsValid()
		o.lacksListener = !o.isListening && err == nil
		o.mayBeTranslated = o.lacksListener && hasNATRules()
		switch {
		case v.IsUDP:
		case o.isListening:
			o.target = netip.AddrPortFrom(found.Addr, v.Port)
			targets = append(targets, o.target)
		default:
			o.target = listPossibleAddrs(v, s.VIPs)[0]
		}
		round = append(round, o)
	}
	accepted, err := prober.ProbeOwnServers(s, targets, false)
	if err != nil {
		return nil, err
	}
	if targets = listSecondTargets(named, round, accepted, s.VIPs); len(targets) > 0 {
		more, err := prober.ProbeOwnServers(s, targets, true)
		if err != nil {
			return nil, err
		}
		accepted = append(accepted, more...)
	}
	findings := t.Handshakes.Findings()
	for i, v := range named {
		o := &round[i]
		o.hasPassed = slices.ContainsFunc(accepted, v.Covers) || v.IsUDP && o.isListening
		o.clients = findings.SumUp(v.Covers)
		for service := range findings.FactsByService {
			if v.Covers(service) {
				t.isAccepted[service] = o.hasPassed
			}
		}
	}
	return round, nil
}

// listSecondTargets returns where a container may serve the TCP services that have not accepted a probe.
func listSecondTargets(named []settings.Service, round []observation, accepted []netip.AddrPort, vips []netip.Prefix) (targets []netip.AddrPort) {
	for i, v := range named {
		switch o := round[i]; {
		case v.IsUDP || slices.ContainsFunc(accepted, v.Covers):
		case o.isListening && !v.Addr.IsValid():
			// A socket without an address is found at the first one, while a firewall may admit only another.
			hosts := slices.DeleteFunc(slices.Clone(vips), func(p netip.Prefix) bool { return !p.IsSingleIP() || p.Addr() == o.target.Addr() })
			targets = append(append(targets, o.target), listPossibleAddrs(v, hosts)...)
		default:
			targets = append(targets, listPossibleAddrs(v, vips)...)
		}
	}
	return targets
}

func listPossibleAddrs(v settings.Service, vips []netip.Prefix) (all []netip.AddrPort) {
	if v.Addr.IsValid() {
		return []netip.AddrPort{v.AddrPort()}
	}
	for _, vip := range vips[:min(len(vips), proberules.MaxServices)] {
		all = append(all, netip.AddrPortFrom(vip.Addr(), v.Port))
	}
	return all
}
