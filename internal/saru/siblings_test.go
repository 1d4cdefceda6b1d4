package saru

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"saru/internal/eventlog"
	"saru/internal/saru/settings"
)

// 'saru events --all' asks each member for all shares of the asker. A witness has fewer.
func TestAbsentShareHasNoEvents(t *testing.T) {
	for _, others := range [][]*settings.Share{nil, {{ID: 2}}} {
		d := &daemon{settings: &settings.Share{ID: 1, Others: others}}
		d.events.Note(eventlog.Start, "started")
		for query, want := range map[string]bool{"": true, "?share=1": true, "?share=3": false} {
			w := httptest.NewRecorder()
			d.withOthers(http.HandlerFunc(d.events.Serve)).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/events"+query, nil))
			if w.Code != http.StatusOK || (w.Body.Len() > 0) != want {
				t.Errorf("%q with %d other shares: %d, %s", query, len(others), w.Code, w.Body)
			}
		}
	}
}
