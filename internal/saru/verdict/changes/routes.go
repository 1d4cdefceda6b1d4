package changes

import (
	"slices"

	"saru/internal/daemon/eventlog"
	"saru/membership"
)

// protocolKinds lists the events of buckets, which move no client in mode routed.
var protocolKinds = []string{
	membership.Moved.String(), membership.Closed.String(), membership.Conflicted.String(), membership.Divided.String(),
}

// concernsRoutes reports whether an event of a routed share matters to its clients. Of the
// protocol's states only a director's arrival and departure do. Its route says the rest.
func (s Share) concernsRoutes(e *Event) bool {
	if e.Kind != membership.StateChanged.String() {
		return s.TotalBuckets > 0 || !slices.Contains(protocolKinds, e.Kind)
	}
	_, c, _, _ := classifyState(e)
	arrives := c == causeStarted || e.OldValue == "unreachable" || e.OldValue == "foreign"
	departs := c == causeStopped || c == causeUnreachable || e.NewValue == "foreign"
	return arrives || departs
}

// classifyRoute is classifyState for an event of eventlog.KindRoute.
func classifyRoute(e *Event) (subject string, c cause, detail string, ok bool) {
	detail = dropRemedy(e.Reason)
	switch was, is := e.OldValue, e.NewValue; {
	case is == "drained" && e.Reason != "":
		return e.Node, causeStopped, "", true
	case is == "drained":
		return e.Node, causeDrained, "", true
	case was == "drained":
		return e.Node, causeUndrained, "", true
	case is == "degraded", was == "ready" && is == "joining":
		return e.Node, causeDegraded, detail, true
	case is == "waiting" && e.IsTrouble:
		return e.Node, causeCannotServe, detail, true
	case is == "ready" && e.Effect == eventlog.EffectRecovery:
		return e.Node, causeRecovered, "", true
	}
	// The rest are steps of a start.
	return "", 0, "", false
}
