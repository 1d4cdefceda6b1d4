package eventlog

import (
	"encoding/json"
	"net/http/httptest"
	"reflect"
	"testing"
)

// The last 1,000 events are kept in their order, and are numbered from 1.
func TestLogKeepsTheLatestEvents(t *testing.T) {
	var r Log
	if some, _ := r.EventsAfter(0, 10); len(some) != 0 {
		t.Errorf("%d events before the first", len(some))
	}
	for i := range MaxEvents + 234 {
		r.Note("test", "%d", i)
	}
	all, _ := r.EventsAfter(0, MaxEvents)
	if len(all) != MaxEvents || all[0].Seq != 235 || all[0].Text != "234" || all[MaxEvents-1].Seq != MaxEvents+234 {
		t.Errorf("%d events from %+v to %+v", len(all), all[0], all[len(all)-1])
	}
	if some, _ := r.EventsAfter(0, 3); len(some) != 3 || some[0].Seq != MaxEvents+232 {
		t.Errorf("the last 3: %+v", some)
	}
	if some, _ := r.EventsAfter(MaxEvents+232, MaxEvents); len(some) != 2 || some[0].Seq != MaxEvents+233 {
		t.Errorf("those after a number: %+v", some)
	}
	if some, _ := r.EventsAfter(1<<60, MaxEvents); len(some) != 0 {
		t.Errorf("those after the future: %+v", some)
	}
}

// Who follows gets what was and what comes, one JSON object a line.
func TestServeWritesEventsAfterANumberAsJSON(t *testing.T) {
	var r Log
	r.Note("test", "before")
	_, more := r.EventsAfter(0, 1)
	want := Event{Kind: "moved", FromNode: "d1", ToNode: "d2", Reason: "d1 drains", Buckets: "3", BucketCount: 1, Epoch: "2.5", Text: "3 from d1 to d2: d1 drains"}
	r.Add(want)
	<-more
	w := httptest.NewRecorder()
	r.Serve(w, httptest.NewRequest("GET", "/events?after=1", nil))
	var got Event
	if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
		t.Fatalf("%v: %s", err, w.Body)
	}
	if want.Seq, want.Time = 2, got.Time; !reflect.DeepEqual(got, want) || got.Time.IsZero() {
		t.Errorf("%+v", got)
	}
	w = httptest.NewRecorder()
	r.Serve(w, httptest.NewRequest("GET", "/events?after=x", nil))
	if w.Code != 400 {
		t.Errorf("a number that is none: %d", w.Code)
	}
}
