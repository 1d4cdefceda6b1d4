package prober

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	"saru/internal/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/probe"
)

// A pathAssessment is the assessment of one director on one path.
type pathAssessment struct {
	probe.Assessment
	path *probePath
	// shareReduced means that the director has given its share away because of a fault.
	shareReduced bool
}

// worseOf returns the assessment that matters more to the operator.
func worseOf(a, b pathAssessment) pathAssessment {
	if a.path != nil && (a.AtFault || !b.AtFault && a.View >= b.View) {
		return a
	}
	return b
}

// nextStatus returns the status that follows s after an assessment.
func nextStatus(s api.ClientsStatus, a pathAssessment, now time.Time) api.ClientsStatus {
	if s.Fails && !a.AtFault && a.shareReduced {
		// A director without buckets cannot be probed, and its trial may still fail.
		return s
	}
	next := api.ClientsStatus{View: a.View.String(), Since: s.Since, By: append([]string{}, a.Reporters...), Fails: a.AtFault, Faults: s.Faults}
	switch {
	case a.path.cluster.ExpectsAccept:
		// The view needs no correction, as it does for probes of a closed port.
	case a.View == probe.Serving:
		next.View = api.Reached
	case a.View == probe.Silent && !a.AtFault:
		// All directors may have a firewall that lets only clients in.
		next.View = probe.Unclear.String()
	}
	if a.View.Fails() {
		next.Way = a.path.describe()
	}
	if next.View != s.View {
		next.Since = now
	}
	if next.Fails && !s.Fails {
		next.Faults++
	}
	return next
}

// Status returns the result for each director, and the number of probes by outcome. It
// may be called on nil.
func (m *Monitor) Status() (found map[string]api.ClientsStatus, probes map[string]uint64) {
	if m == nil {
		return nil, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.statuses), maps.Clone(m.outcomeCounts)
}

// HasFailingDirector reports whether clients get nothing through some director.
func (m *Monitor) HasFailingDirector() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.statuses {
		if s.IsUnanswered() {
			return true
		}
	}
	return false
}

// updateStatuses updates the status of each director, and logs changes. It reports whether any
// probes fail.
func (m *Monitor) updateStatuses(assessments map[string]pathAssessment, reportSets map[string]reportSet) (failing bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.statuses, func(name string, _ api.ClientsStatus) bool { return m.histories[name] == nil })
	maps.DeleteFunc(m.loggedFailures, func(name string, _ bool) bool { return m.histories[name] == nil })
	for name, assessment := range assessments {
		status := nextStatus(m.statuses[name], assessment, time.Now().Round(0))
		if status.Way != "" {
			status.Causes, failing = causesOf(name, reportSets), true
		}
		m.statuses[name] = status
		switch {
		case (status.Fails || status.IsUnanswered() && assessment.AllFail) && !m.loggedFailures[name]:
			m.loggedFailures[name] = true
			m.log.Warn("clients get nothing through a director", "director", name, "connections", status.View, "from", status.By, "way", status.Way, "answered_through", cmp.Or(assessment.ComparedWith, "-"))
			m.cfg.Events.Add(eventlog.Event{Kind: eventlog.KindClientService, Node: name, Reason: status.View, Text: "clients get nothing through " + name + ": " + status.FailureText()})
		case assessment.View == probe.Serving && !status.Fails && m.loggedFailures[name]:
			delete(m.loggedFailures, name)
			m.log.Info("clients are answered through a director again", "director", name)
			m.cfg.Events.Add(eventlog.Event{Kind: eventlog.KindClientService, Node: name, Text: fmt.Sprintf("clients are answered through %s again", name)})
		}
	}
	return failing
}
