package prober

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/fitness/proberules"
)

// A clientEvidence is what this director's clients say against the probes of one path.
type clientEvidence struct {
	// areServed means that clients outrank the probes, and doFail that they confirm a failure of a named service.
	areServed, doFail bool
	check             handshake.ProbeCheck
	// blockedServices has the services at which probes fail, and which answer clients here.
	blockedServices proberules.ServiceSet
	checkByService  map[netip.AddrPort]handshake.ProbeCheck
	// mayBeIdle means that probes get no reply from a server on this director, and no client is active.
	mayBeIdle bool
	// hasConns is the result of hasOpenConns at connsListedAt.
	hasConns      bool
	connsListedAt time.Time
}

// compareProbesWithClients updates the clientEvidence of the path with that index. own is what the
// others' probes say of this director.
func (m *Monitor) compareProbesWithClients(index int, own proberules.View) {
	now := time.Now()
	findings := m.cfg.Handshakes.Findings()
	p, direct := m.paths[index], m.directPathOf(index)
	clients := findings.SumUp(direct.standsFor)
	e := &p.clients
	if own != proberules.ViewUnknown {
		e.check.NoteProbes(now, own != proberules.ViewServing)
	}
	e.areServed = m.mayProbesFail(own) && e.check.IsOutrankedBy(clients, now)
	// Without a sampler the probes are the only clients that are known.
	e.doFail = clients.DoClientsFail || findings.IsBlind && direct.cluster.ExpectsSYNACK
	lacksReplies := own > proberules.ViewServing && own != proberules.ViewRefusing
	testsOwnServer := direct.cluster.ExpectsSYNACK && p.directorsAreServers()
	e.mayBeIdle = lacksReplies && testsOwnServer && !e.areServed
	// A closed port may be silent for good, which harms nobody.
	isAccused := own.IsFailing() && direct.cluster.ExpectsSYNACK && !e.areServed
	if own == proberules.ViewDoubtful || isAccused {
		m.cfg.Handshakes.WatchClosely()
	}
	p.compareServicesWithClients(now, findings)
}

// mayProbesFail reports whether the probes through this director may be failing. It does not wait for
// a final view, so that the others learn of the clients before they raise an alarm.
func (m *Monitor) mayProbesFail(own proberules.View) bool {
	switch own {
	case proberules.ViewServing:
		return false
	case proberules.ViewUnknown:
		return m.IsProbing()
	}
	return true
}

// compareServicesWithClients finds out what the clients say about the single services at which probes fail.
func (p *probePath) compareServicesWithClients(now time.Time, findings *handshake.Findings) {
	e := &p.clients
	services, reported, _ := p.scheduler.ServiceResults()
	checks := map[netip.AddrPort]handshake.ProbeCheck{}
	e.blockedServices = 0
	for i, s := range services {
		check := e.checkByService[s.Addr]
		if reported.Answered.Has(i) || reported.Failing.Has(i) {
			check.NoteProbes(now, reported.Failing.Has(i))
		}
		checks[s.Addr] = check
		if reported.Failing.Has(i) && check.IsOutrankedBy(findings.FactsByService[s.Addr], now) {
			e.blockedServices |= 1 << i
		}
	}
	e.checkByService = checks
}

// noteAcceptedProbes tells the sampler at which services the probes through this director are accepted.
func (m *Monitor) noteAcceptedProbes() {
	var accepted []netip.AddrPort
	for _, p := range m.listDirectPaths() {
		view := proberules.Assess(m.ownName, p.reportByDirector).View
		services, reported, _ := p.scheduler.ServiceResults()
		for i, s := range services {
			if view != proberules.ViewUnknown && !view.IsFailing() && reported.Answered.Has(i) {
				accepted = append(accepted, s.Addr)
			}
		}
	}
	m.cfg.Handshakes.NoteAcceptedProbes(accepted)
}

// standsFor reports whether the path's probes are meant to show that a service works. Those to a
// closed port stand for all services.
func (p *probePath) standsFor(service netip.AddrPort) bool {
	return slices.ContainsFunc(p.targets, func(t probeTarget) bool {
		if t.expectsSYNACK {
			return t.addr == service
		}
		return service.Addr().Is4() == p.is4
	})
}

// dropOutrankedViews takes the failed probes through directors whose clients are answered out of the
// reports of the path with that index. It returns what those probes would have meant.
func (m *Monitor) dropOutrankedViews(index int, reportSets map[string]reportSet) map[string]proberules.Assessment {
	p := m.paths[index]
	outranked := map[string]proberules.Assessment{}
	for name, set := range reportSets {
		areAnswered := set.notes.areClientsServedByPath[index]
		if name == m.ownName {
			areAnswered = p.clients.areServed
		}
		if !areAnswered {
			continue
		}
		if a := proberules.Assess(name, p.reportByDirector); a.View.IsFailing() {
			outranked[name] = a
		}
	}
	if len(outranked) == 0 {
		return nil
	}
	// The scheduler keeps the reports as they came.
	p.reportByDirector = maps.Clone(p.reportByDirector)
	for by, r := range p.reportByDirector {
		r.ViewByDirector = maps.Clone(r.ViewByDirector)
		for name := range outranked {
			delete(r.ViewByDirector, name)
		}
		p.reportByDirector[by] = r
	}
	return outranked
}

// findBlockedServices returns the blockedServices of all directors that probe the list with that id.
func (p *probePath) findBlockedServices(listID uint16) (all proberules.ServiceSet) {
	for _, r := range p.reportByDirector {
		if r.Services.ListID == listID {
			all |= r.BlockedServices
		}
	}
	return all
}
