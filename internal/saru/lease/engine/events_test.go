package engine

import (
	"testing"

	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/older"
	"saru/membership"
)

// The logs of today's directors and of released ones must tell a change alike, or it makes two
// lines. The released sarus also still parse these sentences in today's logs.
func TestTypedFieldsOfEventsAgreeWithTheReleasedSentences(t *testing.T) {
	events := []membership.Event{
		{Kind: membership.Moved, From: "d1", To: "d2", Motive: membership.TakesPart, Why: "d2 takes part"},
		{Kind: membership.Moved, From: "d1", To: "d2", Motive: membership.Pinned, Why: "on request"},
		{Kind: membership.Moved, From: "d1", To: "d2", Motive: membership.Reweighted, Node: "d1", Weight: 5, Why: "the weight of d1 is 5, was 9"},
		{Kind: membership.StateChanged, Node: "d1", Motive: membership.Leaves, Why: "leaving"},
		{Kind: membership.StateChanged, Node: "d1", Motive: membership.Restarted, Why: "restarted"},
		{Kind: membership.StateChanged, Node: "d1", Motive: membership.ClosesBuckets, Detail: "on request", Why: "closing its buckets: on request"},
	}
	// The releases that log only sentences know no later cause, and refuse the key that leads to one.
	for c := membership.Unknown; c <= membership.WasSlow; c++ {
		events = append(events, membership.Event{Kind: membership.Moved, From: "d1", To: "d2", Motive: membership.LeftOut, Cause: c, Why: "d1 " + c.String()})
	}
	for _, e := range events {
		typed := toLogEvent(&e, "")
		parsed := eventlog.Event{Kind: typed.Kind, FromNode: typed.FromNode, ToNode: typed.ToNode, Reason: typed.Reason}
		older.CompleteEvent(&parsed, "d1")
		isUntyped := typed.Code == "" && typed.Detail == ""
		if isUntyped || typed.Detail != parsed.Detail || typed.Code != parsed.Code || typed.Subject != parsed.Subject || typed.Weight != parsed.Weight {
			t.Errorf("the event is %+v, and its sentence gives %+v", typed, parsed)
		}
	}
}
