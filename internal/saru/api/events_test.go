package api

import (
	"net"
	"net/http"
	"testing"

	"saru/internal/control"
	"saru/internal/eventlog"
)

func TestFeedContinuesAfterFailedShare(t *testing.T) {
	st := Status{Node: "d1"}
	for id := 1; id <= 3; id++ {
		st.Shares = append(st.Shares, ShareSummary{Share: ShareStatus{ID: id}})
	}
	var log eventlog.Log
	log.Note(eventlog.Start, "started")
	ln, err := net.Listen("unix", t.TempDir()+"/sock")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go http.Serve(ln, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.FormValue("share") {
		case "":
			control.WriteJSON(w, st)
		case "2":
			http.Error(w, "no answer", http.StatusServiceUnavailable)
		default:
			log.Serve(w, r)
		}
	}))
	feed := Feed{Client: Client{control.NewClient(ln.Addr().String())}}
	if events, missing, err := feed.Next(t.Context()); err != nil || len(missing) != 1 || len(events) != 2 || events[1].Share != 3 {
		t.Errorf("events %v, missing %v, %v", events, missing, err)
	}
}
