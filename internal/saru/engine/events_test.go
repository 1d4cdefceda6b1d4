package engine

import (
	"strings"
	"testing"

	"saru/membership"
	"saru/partition"
)

func TestLogEventHasTheProtocolEventsFields(t *testing.T) {
	var moved partition.Set
	moved.Add(3)
	got := toLogEvent(&membership.Event{
		Kind: membership.Moved, From: "d1", To: "d2", Why: "d1 drains", Buckets: moved, Epoch: membership.Epoch{Term: 2, Counter: 5},
	}, "")
	if got.Kind != "moved" || got.From != "d1" || got.To != "d2" || got.Why != "d1 drains" ||
		got.Buckets != "3" || got.Count != 1 || got.Epoch != "2.5" || !strings.Contains(got.Text, "from d1 to d2: d1 drains") {
		t.Errorf("%+v", got)
	}
}
