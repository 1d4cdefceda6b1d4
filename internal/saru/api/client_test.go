package api

import (
	"net"
	"net/http"
	"testing"

	"saru/internal/config"
	"saru/internal/daemon/control"
	"saru/internal/daemon/eventlog"
)

func TestResolveMemberByNameOrAddress(t *testing.T) {
	members := []MemberStatus{{Name: "d1"}, {Name: "d1.old"}, {Name: "d2.example", Addr: "10.9.0.3"}, {Name: "lb.a"}, {Name: "lb.b"}, {Name: "d3@10.9.0.4"}}
	for typed, want := range map[string]string{
		"d1": "d1", "d3": "d3@10.9.0.4", "D2.Example": "d2.example", "d2": "d2.example", "10.9.0.3": "d2.example",
		// An unset variable in a script must not drain this director.
		"lb": "", "d": "", "": "",
	} {
		if got, err := ResolveMember(members, typed); got != want || (config.ExitStatus(err) == 2) != (want == "") {
			t.Errorf("%q: %q, %v; want %q", typed, got, err, want)
		}
	}
}

func TestEventFeedContinuesWhenOneShareFails(t *testing.T) {
	st := Status{Node: "d1"}
	for id := 1; id <= 3; id++ {
		st.Shares = append(st.Shares, ShareSummary{Share: ShareStatus{ID: id}})
	}
	var log eventlog.Log
	log.Note(eventlog.KindStart, "started")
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
	feed := EventFeed{Client: Client{LocalDaemon: control.NewClient(ln.Addr().String())}}
	if events, missing, err := feed.Next(t.Context()); err != nil || len(missing) != 1 || len(events) != 2 || events[1].ShareID != 3 {
		t.Errorf("events %v, missing %v, %v", events, missing, err)
	}
}

// A daemon up to release 0.5.0 answers with its first share's table, whichever share is asked for.
func TestBucketsOfOlderDaemonAreNotTakenForAnotherShares(t *testing.T) {
	ln, err := net.Listen("unix", t.TempDir()+"/sock")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	mux := http.NewServeMux()
	mux.HandleFunc("/status", func(w http.ResponseWriter, _ *http.Request) {
		control.WriteJSON(w, Status{Shares: []ShareSummary{{Share: ShareStatus{ID: 1}}, {Share: ShareStatus{ID: 2}}}})
	})
	mux.HandleFunc("/buckets", func(w http.ResponseWriter, _ *http.Request) { control.WriteJSON(w, BucketTable{Node: "d1"}) })
	go http.Serve(ln, mux)
	table, err := Client{LocalDaemon: control.NewClient(ln.Addr().String())}.Buckets(t.Context())
	if err != nil || table.Node != "d1" || len(table.OtherShares) > 0 {
		t.Errorf("got %+v, %v; want one table", table, err)
	}
}
