package membership

import "testing"

// Failures count as trouble, and planned changes do not.
func TestTrouble(t *testing.T) {
	for _, c := range []struct {
		e    Event
		want bool
	}{
		{Event{Kind: StateChanged, Is: "unreachable", Was: "ready"}, true},
		{Event{Kind: StateChanged, Is: "fenced", Was: "ready"}, true},
		{Event{Kind: StateChanged, Is: "degraded", Was: "ready"}, true},
		{Event{Kind: StateChanged, Is: "draining", Was: "ready"}, false},
		{Event{Kind: StateChanged, Is: "left", Was: "ready"}, false},
		{Event{Kind: StateChanged, Is: "ready", Was: "joining"}, false},
		{Event{Kind: Closed, Why: reasonLeaseLapsed}, true},
		{Event{Kind: Closed, Why: reasonNoAcks}, true},
		{Event{Kind: Closed, Why: reasonHandedOver}, false},
		{Event{Kind: Closed, Why: reasonLeaving}, false},
		{Event{Kind: Conflicted}, true},
		{Event{Kind: Opened}, false},
	} {
		if c.e.Trouble() != c.want {
			t.Errorf("%v: trouble %v, want %v", c.e, !c.want, c.want)
		}
	}
}
