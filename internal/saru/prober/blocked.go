package prober

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/saru/handshake"
	"saru/internal/saru/probe"
)

// answeredClientsLetters has a letter for each path. It is among the causeLetters of a director whose
// clients are answered on that path, while the probes do not show that.
const answeredClientsLetters = "wxyz"

// A clientEvidence is what this director's clients say against the probes of one path.
type clientEvidence struct {
	check          handshake.ProbeCheck
	outranksProbes bool
	// blockedServices has the services that accept no probe through any director, and answer clients here.
	blockedServices probe.ServiceSet
	checkByService  map[netip.AddrPort]handshake.ProbeCheck
}

// compareProbesWithClients updates the clientEvidence of the path with that index. assessment is
// what the others' probes say of this director.
func (m *Monitor) compareProbesWithClients(index int, assessment probe.Assessment) {
	if m.cfg.Handshakes == nil {
		return
	}
	now := time.Now()
	own := assessment.View
	findings := m.cfg.Handshakes()
	p := m.paths[index]
	// The path without the router comes first. It has the targets even if only the others have a router.
	direct := p
	if p.isViaRouter {
		direct = m.paths[index-1]
	}
	answer := findings.FindLatestAnswer(direct.standsFor)
	answeredAt := answer.ToAnyClient
	// Clients on the LAN say nothing about the router, unless the probes fail without it too.
	if p.isViaRouter && !direct.clients.outranksProbes {
		answeredAt = answer.ToRemoteClient
	}
	e := &p.clients
	if own != probe.ViewUnknown {
		e.check.NoteProbes(now, own.IsFailing())
	}
	// The others learn of the clients before their view is final, so that they raise no alarm in between.
	mayFail := own > probe.ViewServing || own == probe.ViewUnknown && m.IsProbing()
	e.outranksProbes = mayFail && e.check.IsOutrankedBy(findings, now, answeredAt)
	// A firewall that is meant to keep strangers out has done so from the start, and on all directors.
	// A mistaken one may still admit some client, such as a monitor, and that is no excuse.
	shouldProbesWork := e.check.HaveWorked() || assessment.IsAtFault
	if e.outranksProbes && shouldProbesWork && findings.AreClientsTimingOut(direct.standsFor) {
		e.outranksProbes = false
	}
	// A closed port may be silent for good, which harms nobody.
	isAccused := own.IsFailing() && direct.cluster.ExpectsSYNACK && !e.outranksProbes
	if own == probe.ViewDoubtful || isAccused {
		m.cfg.WatchHandshakesClosely()
	}

	services, reported, _ := p.scheduler.ServiceResults()
	checks := map[netip.AddrPort]handshake.ProbeCheck{}
	e.blockedServices = 0
	for i, s := range services {
		if reported.Answered|reported.Failing == 0 || reported.Answered.Has(i) {
			continue
		}
		check := e.checkByService[s.Addr]
		check.NoteProbes(now, reported.Failing.Has(i))
		checks[s.Addr] = check
		if check.IsOutrankedBy(findings, now, findings.AnswerByService[s.Addr].ToAnyClient) {
			e.blockedServices |= 1 << i
		}
	}
	e.checkByService = checks
}

// standsFor reports whether the path's probes are meant to show that a service works. Those to a
// closed port stand for all services.
func (p *probePath) standsFor(service netip.AddrPort) bool {
	return slices.ContainsFunc(p.targets, func(t probeTarget) bool {
		return t.addr == service || !t.expectsSYNACK && t.addr.Addr() == service.Addr()
	})
}

// dropOutrankedViews takes the failed probes through directors whose clients are answered out of the
// reports of the path with that index. It returns what those probes would have meant.
func (m *Monitor) dropOutrankedViews(index int, reportSets map[string]reportSet) map[string]probe.Assessment {
	p := m.paths[index]
	outranked := map[string]probe.Assessment{}
	for name, set := range reportSets {
		areAnswered := strings.IndexByte(set.causeLetters, answeredClientsLetters[index]) >= 0
		if name == m.ownName {
			areAnswered = p.clients.outranksProbes
		}
		if !areAnswered {
			continue
		}
		if a := probe.Assess(name, p.reportByDirector); a.View.IsFailing() {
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
func (p *probePath) findBlockedServices(listID uint16) (all probe.ServiceSet) {
	for _, r := range p.reportByDirector {
		if r.Services.ListID == listID {
			all |= r.BlockedServices
		}
	}
	return all
}
