package engine

import (
	"cmp"

	"saru/internal/eventlog"
	"saru/membership"
)

// selfDegradedReason is the protocol's reason for a node that declared itself degraded.
const selfDegradedReason = "degraded"

// toLogEvent converts an event of the protocol. degradedReason is why this node is degraded,
// which the protocol does not know.
func toLogEvent(e *membership.Event, degradedReason string) eventlog.Event {
	if e.Kind == membership.StateChanged && e.Why == selfDegradedReason {
		e.Why = cmp.Or(degradedReason, e.Why)
	}
	out := eventlog.Event{
		Kind: e.Kind.String(), Node: e.Node, From: e.From, To: e.To, Was: e.Was, Is: e.Is, Why: e.Why, Text: e.String(),
		Trouble: e.Trouble(),
	}
	if e.Epoch != (membership.Epoch{}) {
		out.Epoch = e.Epoch.String()
	}
	if !e.Buckets.Empty() {
		out.Buckets, out.Count = e.Buckets.String(), e.Buckets.Len()
	}
	return out
}
