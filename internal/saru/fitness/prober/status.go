package prober

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/fitness/proberules"
	"saru/partition"
)

// A pathAssessment is the assessment of one director on one path.
type pathAssessment struct {
	proberules.Assessment
	path *probePath
	// hasReducedShare means that the director has given its share away because of a fault.
	hasReducedShare bool
	// isBlocked means that the probes would show an outage, but the director's clients are answered.
	isBlocked bool
}

// worseOf returns the assessment that matters more to the operator.
func worseOf(a, b pathAssessment) pathAssessment {
	switch {
	case a.path == nil:
		return b
	case a.IsAtFault:
		return a
	case b.IsAtFault:
		return b
	case a.View >= b.View:
		return a
	}
	return b
}

// nextStatus returns the status that follows s after an assessment.
func nextStatus(s api.ProbeStatus, a pathAssessment, now time.Time) api.ProbeStatus {
	// A director without buckets cannot be probed, and its trial may still fail. Mode single has no
	// trial: the director gets all clients back at once, and the old result would count against them.
	awaitsTrial := a.hasReducedShare && !a.path.cluster.HasSingleOwner
	isNoLongerBlamed := s.IsAtFault && !a.IsAtFault
	if isNoLongerBlamed && awaitsTrial && !a.isBlocked {
		// A closed port that a firewall hides is always unclear, so that shows no failure.
		mayBeHiddenPort := a.View == proberules.ViewUnclear && !a.path.cluster.ExpectsSYNACK
		s.IsUnconfirmed = !a.View.IsFailing() || mayBeHiddenPort
		s.IsAnsweredAgain = a.View == proberules.ViewServing
		return s
	}
	next := api.ProbeStatus{Result: a.View.String(), ResultChangedAt: s.ResultChangedAt, ProbingDirectors: append([]string{}, a.Reporters...), IsAtFault: a.IsAtFault, FailureCount: s.FailureCount}
	next.IsPortClosed = a.path.probesClosedPort()
	switch {
	case a.isBlocked && a.path.cluster.ExpectsSYNACK:
		next.Result = api.ProbeResultBlocked
	case a.path.cluster.ExpectsSYNACK:
		// A real service was probed, so the result stands. Only results from a closed port are
		// reworded below.
	case a.View == proberules.ViewServing:
		next.Result = api.ProbeResultReached
	case a.View == proberules.ViewSilent && !a.IsAtFault:
		// All directors may have a firewall that lets only clients in.
		next.Result = proberules.ViewUnclear.String()
	}
	if a.View.IsFailing() {
		next.FailingRoute = a.path.describe()
	}
	if next.Result != s.Result {
		next.ResultChangedAt = now
	}
	if next.IsAtFault && !s.IsAtFault {
		next.FailureCount++
	}
	return next
}

// Status returns the probe result for each director, and the number of probes by outcome. It
// may be called on a nil Monitor.
func (m *Monitor) Status() (found map[string]api.ProbeStatus, probes map[string]uint64) {
	if m == nil {
		return nil, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.statusByDirector), maps.Clone(m.outcomeCounts)
}

// updateStatuses updates the status of each director, and logs changes. It reports whether any
// probes fail.
func (m *Monitor) updateStatuses(assessments map[string]pathAssessment, reportSets map[string]reportSet) (failing bool) {
	// This director's own report is older than the assessments.
	areOwnClientsIdle := m.hasIdleClients()
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.statusByDirector, func(name string, _ api.ProbeStatus) bool { return m.bucketHistoryByDirector[name] == nil })
	maps.DeleteFunc(m.failureLoggedByDirector, func(name string, _ bool) bool { return m.bucketHistoryByDirector[name] == nil })
	for name, assessment := range assessments {
		status := nextStatus(m.statusByDirector[name], assessment, time.Now().Round(0))
		if assessment.path.cluster.HasSingleOwner {
			m.markFailedOwner(name, &status, assessments)
		}
		if status.FailingRoute != "" {
			status.PossibleCauses = possibleFailureCauses(name, reportSets)
			failing = true
			status.LikelyCause, status.Remedy = findCauseBeforeServers(assessment.View, status.PossibleCauses)
		}
		if status.FailingRoute != "" && reportSets[name].notes.isOverloaded {
			status.LikelyCause, status.Remedy = causeOverload, remedyForOverload
		}
		status.HasIdleClients = reportSets[name].notes.hasIdleClients
		if name == m.ownName {
			status.HasIdleClients = areOwnClientsIdle
		}
		m.statusByDirector[name] = status
		failsLikeAll := status.IsUnanswered() && assessment.AllDirectorsFail
		failsClients := status.IsAtFault || failsLikeAll
		servesClients := assessment.View == proberules.ViewServing || assessment.isBlocked
		switch {
		case failsClients && !m.failureLoggedByDirector[name]:
			m.failureLoggedByDirector[name] = true
			m.log.Warn("clients get nothing through a director", "director", name, "connections", status.Result, "from", status.ProbingDirectors, "way", status.FailingRoute, "answered_through", cmp.Or(assessment.WorkingPeer, "-"))
			m.cfg.Events.Add(eventlog.Event{Kind: eventlog.KindClientService, Node: name, Reason: status.Result, Text: "clients get nothing through " + name + ": " + status.FailureText()})
		case servesClients && !status.IsAtFault && m.failureLoggedByDirector[name]:
			delete(m.failureLoggedByDirector, name)
			m.log.Info("connections are accepted through a director again", "director", name)
			m.cfg.Events.Add(eventlog.Event{Kind: eventlog.KindClientService, Node: name, Text: fmt.Sprintf("connections are accepted through %s again", name)})
		}
	}
	return failing
}

// markFailedOwner sets HasFailedAsOwner in a director's next status, and counts each such failure. Assess
// seldom finds an owner at fault: its results are forgotten before the next owner is answered.
func (m *Monitor) markFailedOwner(name string, next *api.ProbeStatus, assessments map[string]pathAssessment) {
	previous := m.statusByDirector[name]
	history := m.bucketHistoryByDirector[name]
	wasOwnerLately := history != nil && slices.ContainsFunc(history.openPerSecond, func(s partition.Set) bool { return !s.Empty() })
	isAnyAnswered := slices.ContainsFunc(slices.Collect(maps.Values(assessments)), func(a pathAssessment) bool { return a.View == proberules.ViewServing })
	wasFailureItsOwn := previous.HasFailedAsOwner || wasOwnerLately && isAnyAnswered
	next.HasFailedAsOwner = assessments[name].hasReducedShare && wasFailureItsOwn
	next.FailureCount = previous.FailureCount
	if next.HasFailedAsOwner && !previous.HasFailedAsOwner {
		next.FailureCount++
	}
}
