package main

import (
	"net/http"
	"path/filepath"
	"testing"

	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
)

func TestForgetSucceedsBesideEarlierRelease(t *testing.T) {
	routes, socket := http.NewServeMux(), filepath.Join(t.TempDir(), "s")
	for _, route := range []string{"POST /forget", "POST /directors/d2/forget"} {
		routes.HandleFunc(route, func(w http.ResponseWriter, _ *http.Request) { control.WriteJSON(w, struct{}{}) })
	}
	server, err := control.Listen("saru", socket, routes)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- server.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	<-server.Ready()

	st := &api.Status{Members: []api.MemberStatus{{Name: "d1"}, {Name: "d2", State: "ready"}, {Name: "d3", State: "ready"}}}
	for _, isEarlier := range []bool{true, false} {
		st.Members[2].MakesNoReports = isEarlier
		err := forgetOnAllDirectors(t.Context(), api.Client{LocalDaemon: control.NewClient(socket)}, st, verdict.MissingNode{Name: "d4"})
		if (err == nil) != isEarlier {
			t.Errorf("d3 refuses the command, and runs an earlier release: %v; got %v", isEarlier, err)
		}
	}
}
