package main

import (
	"context"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/saru/api"
	"saru/test/need"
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

// A real cluster is healthy at first. It is degraded when a director dies, which the log warns
// of, and not served when the last director is dead.
func TestHealthFollowsDirectorFailures(t *testing.T) {
	need.Quick(t)
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.start()
	var out string
	ends := func(status int, wantText string) {
		t.Helper()
		defer func() {
			if t.Failed() {
				t.Logf("the last answer: %s", out)
			}
		}()
		l.awaitBuckets(wantText, func(map[string]int) bool {
			var err error
			var exit *exec.ExitError
			out, err = d1.saru("health")
			got := 0
			if errors.As(err, &exit) {
				got = exit.ExitCode()
			}
			return got == status && strings.Contains(out, wantText)
		})
	}
	ends(0, "healthy: 2 of 2 directors serve")
	d2.signal(syscall.SIGKILL)
	d2.wait()
	ends(1, "redundancy is reduced (d2 is unreachable)")
	log, err := os.ReadFile(d1.conf + ".log")
	if err != nil || !strings.Contains(string(log), `level=WARN msg="d2 is unreachable`) {
		t.Errorf("no warning of a dead director: %v\n%s", err, log)
	}
	d1.signal(syscall.SIGKILL)
	d1.wait()
	ends(2, "not served: no answer")
}
