package main

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
)

// Monitoring relies on the exit status, and on exactly one line on standard output.
func TestHealthExitStatusMatchesLevel(t *testing.T) {
	st := api.Status{
		Cluster: "web", Node: "d1", Role: "director", State: "ready", Engine: api.EngineStatus{HasRealtimePriority: true}, Filter: api.FilterStatus{IsIntact: true},
		Share:   api.ShareStatus{VIPs: []string{"10.9.0.100"}, TotalBuckets: 256, OpenBuckets: 256, LeaseLeftMS: 200},
		Members: []api.MemberStatus{{Name: "d1", Role: "director", State: "ready", OpenBuckets: 256}},
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "saru.toml")
	if err := os.WriteFile(file, []byte("[control]\nsocket = \""+dir+"/sock\"\n[share\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	expect := func(status int, line string, args ...string) {
		t.Helper()
		var out strings.Builder
		c := rootCommand()
		c.SetOut(&out)
		c.SetArgs(append([]string{"health", "--config", file}, args...))
		if got := cli.Main(c); got != status || !strings.HasPrefix(out.String(), line) || strings.Count(out.String(), "\n") != 1 {
			t.Errorf("health %v: status %d, %q; want %d, %q", args, got, out.String(), status, line)
		}
	}
	expect(2, "not served: no answer: ")
	expect(2, "SARU CRITICAL - no answer: ", "--icinga")
	s, err := control.Listen("saru", dir+"/sock", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { control.WriteJSON(w, &st) }))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	expect(0, "healthy: 1 of 1 directors serve")
	expect(0, "SARU OK - 1 of 1 directors serve", "--icinga")
	st.PlannedMovesFrozen = true
	expect(1, "degraded: 1 of 1 directors serve; clients may stay on a director that fails them (planned moves are stopped)")
	expect(1, "SARU WARNING - 1 of 1 directors serve; clients may stay", "--icinga")
	st.Members[0].OpenBuckets = 0
	expect(2, "not served: clients get nothing")
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
