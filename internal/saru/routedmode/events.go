package routedmode

import (
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/routedmode/advertise"
)

// newRouteEvent returns the event for a change of a director's state. isPastStart means that a
// return to the state ready is a recovery.
func newRouteEvent(director string, was, is advertise.State, reason string, isPastStart bool) eventlog.Event {
	e := eventlog.Event{
		Kind: eventlog.KindRoute, Node: director, OldValue: string(was), NewValue: string(is), Reason: reason,
		Text: director + " is " + string(is) + api.ReasonSuffix(reason), IsTrouble: is == advertise.Degraded || was == advertise.Ready && is != advertise.Drained,
	}
	if is == advertise.Ready && (isPastStart || was == advertise.Degraded) {
		e.Effect = eventlog.EffectRecovery
	}
	return e
}

// announceStateChange logs a change of the state, and tells the other directors.
func (m *Mode) announceStateChange(old, next *routeState, isPastStart bool) {
	e := newRouteEvent(m.Settings.Start.NodeName, old.State, next.State, next.Reason, isPastStart)
	e.Text += "; " + describeRoute(next)
	m.Reports.RequestRenewal()
	m.Events.Add(e)
	if e.IsTrouble {
		m.Log.Warn(e.Text, "kind", e.Kind)
	} else {
		m.Log.Info(e.Text, "kind", e.Kind)
	}
	if old.State == advertise.Ready && next.State != advertise.Drained {
		task.Wake(m.handOverRequests)
	}
}

func describeRoute(s *routeState) string {
	switch {
	case s.isPreferred(time.Now()):
		return "its route is preferred"
	case s.HasLastResort:
		return "its route is the last resort"
	}
	return "it has no route"
}

// A PeerRouteLog has the last state of each other director that is heard.
type PeerRouteLog map[string]peerRoute

type peerRoute struct {
	state    advertise.State
	wasReady bool
}

// Update adds an event for each director whose report has another state than before. So every
// director's log tells the whole cluster's story, as in the other modes.
func (l *PeerRouteLog) Update(events *eventlog.Log, others []api.MemberStatus) {
	next := PeerRouteLog{}
	for _, m := range others {
		if m.Route == nil {
			continue
		}
		old, isKnown := (*l)[m.Name]
		state := advertise.State(m.Route.State)
		next[m.Name] = (peerRoute{state, old.wasReady || state == advertise.Ready})
		if isKnown && state != old.state {
			events.Add(newRouteEvent(m.Name, old.state, state, m.StateReason, old.wasReady))
		}
	}
	*l = next
}
