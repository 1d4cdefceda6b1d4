package eventlog

import (
	"encoding/json"
	"net/http/httptest"
	"testing"
)

// The last 1,000 events are kept in their order, and are numbered from 1.
func TestLogKeepsTheLatestEvents(t *testing.T) {
	var r Log
	if some, _ := r.After(0, 10); len(some) != 0 {
		t.Errorf("%d events before the first", len(some))
	}
	for i := range Capacity + 234 {
		r.Note("test", "%d", i)
	}
	all, _ := r.After(0, Capacity)
	if len(all) != Capacity || all[0].Seq != 235 || all[0].Text != "234" || all[Capacity-1].Seq != Capacity+234 {
		t.Errorf("%d events from %+v to %+v", len(all), all[0], all[len(all)-1])
	}
	if some, _ := r.After(0, 3); len(some) != 3 || some[0].Seq != Capacity+232 {
		t.Errorf("the last 3: %+v", some)
	}
	if some, _ := r.After(Capacity+232, Capacity); len(some) != 2 || some[0].Seq != Capacity+233 {
		t.Errorf("those after a number: %+v", some)
	}
	if some, _ := r.After(1<<60, Capacity); len(some) != 0 {
		t.Errorf("those after the future: %+v", some)
	}
}

// Who follows gets what was and what comes, one JSON object a line.
func TestServeWritesEventsAfterANumberAsJSON(t *testing.T) {
	var r Log
	r.Note("test", "before")
	_, more := r.After(0, 1)
	want := Event{Kind: "moved", From: "d1", To: "d2", Why: "d1 drains", Buckets: "3", Count: 1, Epoch: "2.5", Text: "3 from d1 to d2: d1 drains"}
	r.Add(want)
	<-more
	w := httptest.NewRecorder()
	r.Serve(w, httptest.NewRequest("GET", "/events?after=1", nil))
	var got Event
	if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
		t.Fatalf("%v: %s", err, w.Body)
	}
	if want.Seq, want.Time = 2, got.Time; got != want || got.Time.IsZero() {
		t.Errorf("%+v", got)
	}
	w = httptest.NewRecorder()
	r.Serve(w, httptest.NewRequest("GET", "/events?after=x", nil))
	if w.Code != 400 {
		t.Errorf("a number that is none: %d", w.Code)
	}
}
