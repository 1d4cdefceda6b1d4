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
		{Event{Kind: Closed, Why: whyLapsed}, true},
		{Event{Kind: Closed, Why: whyUnheard}, true},
		{Event{Kind: Closed, Why: whyTaken}, false},
		{Event{Kind: Closed, Why: whyLeaving}, false},
		{Event{Kind: Conflicted}, true},
		{Event{Kind: Opened}, false},
	} {
		if c.e.Trouble() != c.want {
			t.Errorf("%v: trouble %v, want %v", c.e, !c.want, c.want)
		}
	}
}
