package prober

import (
	"maps"
	"slices"
	"time"

	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/settings"
)

// assessAllDirectors returns the worst assessment of each director, and this director's own on each
// path without the router. Probes through the router only warn: they also depend on the router's ARP entry
// and, in mode forward, on the master.
func (m *Monitor) assessAllDirectors(reportSets map[string]reportSet) (assessments map[string]pathAssessment, own []proberules.Assessment) {
	names := slices.Sorted(maps.Keys(reportSets))
	reduced := map[string]bool{}
	failsDirectly := map[string]bool{}
	assessments = map[string]pathAssessment{}
	own = make([]proberules.Assessment, len(m.paths))
	for i, p := range m.paths {
		reports := map[string]proberules.Report{}
		for name, set := range reportSets {
			if r, ok := proberules.ParseReport(set.reportForPath(i), names); ok {
				reports[name] = r
				reduced[name] = r.HasReducedShare
			}
		}
		p.dropReportsOnOtherRouters(reports)
		m.directPathOf(i).softenForeignViews(reports)
		wasUsable := p.isUsable
		p.updateCluster(m.now(), m.bucketHistoryByDirector, reports)
		p.cluster.LosesOwnPackets = m.cfg.LosesOwnPackets()
		if !p.isUsable {
			continue
		}
		if !wasUsable {
			m.log.Info("the router passes probes on; also probing through it", "way", p)
		}
		if m.hasNoNamedPort(i) {
			continue
		}
		raw := proberules.Assess(m.ownName, reports)
		m.compareProbesWithClients(i, raw.View)
		outranked := m.dropOutrankedViews(i, reportSets)
		maps.DeleteFunc(p.failingSince, func(name string, _ time.Duration) bool { return !slices.Contains(names, name) })
		for _, name := range names {
			shown := pathAssessment{Assessment: excuseOverload(name, proberules.Assess(name, p.reportByDirector), reportSets), path: p}
			if a, is := outranked[name]; is {
				shown.Assessment = proberules.Assessment{View: proberules.ViewUnclear, Reporters: a.Reporters}
				shown.isBlocked = a.View > proberules.ViewUnclear
			}
			// A closed port that a firewall hides is unclear for good.
			isFailing := shown.View.IsFinal() || shown.View.IsFailing() && p.cluster.ExpectsSYNACK
			if _, isOutranked := outranked[name]; isFailing && !isOutranked && !p.isViaRouter {
				failsDirectly[name] = true
			}
			if p.isViaRouter && !p.hasFailedForLong(m.now(), name, shown.View, m.settings.Lease) {
				shown.Assessment = proberules.Assessment{View: min(shown.View, proberules.ViewDoubtful), Reporters: shown.Reporters}
			}
			worst := worseOf(assessments[name], shown)
			worst.hasReducedShare = reduced[name]
			assessments[name] = worst
		}
		if !p.isViaRouter {
			own[i] = excuseOverload(m.ownName, proberules.AssessByService(m.ownName, p.reportByDirector), reportSets)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failsDirectlyByDirector = failsDirectly
	return assessments, own
}

// failsDirectProbes reports whether the probes through a director fail, whoever is to blame.
func (m *Monitor) failsDirectProbes(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failsDirectlyByDirector[name]
}

// excuseOverload ends the blame of an overloaded director, unless the one that answers has no overload.
//
// BUG(overload): Only the first director that answers is asked, so a third one without overload is overlooked.
func excuseOverload(name string, a proberules.Assessment, reportSets map[string]reportSet) proberules.Assessment {
	if a.IsAtFault && reportSets[name].notes.isOverloaded && reportSets[a.WorkingPeer].notes.isOverloaded {
		a.IsAtFault = false
	}
	return a
}

// hasNoNamedPort reports whether the path with that index has only ports of share.probe_ports, which have
// been answered in the other address family alone.
func (m *Monitor) hasNoNamedPort(index int) bool {
	own := m.directPathOf(index)
	hasService := func(v settings.Service) bool { return v.Addr.IsValid() && v.Addr.Is4() == own.is4 }
	isPort := func(v settings.Service) bool { return !v.Addr.IsValid() }
	if slices.ContainsFunc(m.named, hasService) || !slices.ContainsFunc(m.named, isPort) {
		return false
	}
	return !own.wasEverAnswered() && slices.ContainsFunc(m.paths, (*probePath).wasEverAnswered)
}
