package daemons

import (
	"net/http"
	"testing"
	"time"

	checkdapi "saru/internal/checkd/api"
	"saru/internal/daemon/control"
)

func TestMissingCheckdDegradesButRestartDoesNot(t *testing.T) {
	d := newDirector(t)
	d.pass(time.Minute, syncedAlone, nil)
	d.assertFaults("checkd never ran")
	oneDown := &checkdapi.Summary{DownServers: checkdapi.Sample{Count: 1, Names: []string{"10.9.0.21"}}}
	d.pass(time.Second, syncedAlone, oneDown)
	for _, s := range []*checkdapi.Summary{nil, {IsStarting: true}, oneDown} {
		d.pass(2*time.Second, syncedAlone, s)
		if d.assertFaults("checkd restarts", "real server 10.9.0.21 is down"); d.isDegraded() {
			t.Error("a restart degrades the director")
		}
	}
	d.pass(4*time.Second, syncedAlone, nil)
	if d.assertFaults("checkd is gone", "checkd does not answer"); !d.isDegraded() || d.checkd.ConfigDigest() != "" {
		t.Errorf("degraded %v, digest %q", d.isDegraded(), d.checkd.ConfigDigest())
	}
	d.pass(12*time.Second, syncedAlone, healthyCheckd)
	if d.assertFaults("checkd is back"); d.isDegraded() || d.checkd.ConfigDigest() != "abc" {
		t.Errorf("degraded %v, digest %q", d.isDegraded(), d.checkd.ConfigDigest())
	}
}

func TestSeenDaemonIsMissedAfterRestartUntilReload(t *testing.T) {
	d := newDirector(t)
	d.pass(time.Second, syncedAlone, healthyCheckd)
	d.checkd.Reload(false)
	d.restartSaru()
	d.pass(6*time.Second, nil, nil)
	d.assertFaults("saru has restarted", "on purpose, reload saru", "on purpose, reload saru")
	d.checkd.Reload(false)
	d.syncd.Reload(false)
	d.pass(time.Second, nil, nil)
	d.assertFaults("after the reload")
	d.restartSaru()
	d.pass(time.Minute, nil, nil)
	d.assertFaults("after another restart")
}

func TestConfiguredDaemonIsMissedAlthoughItNeverRan(t *testing.T) {
	d := newDirector(t)
	d.config.IsConfigured = true
	d.restartSaru()
	d.pass(4*time.Second, syncedAlone, nil)
	d.assertFaults("the daemons start")
	d.checkd.Reload(true)
	d.pass(2*time.Second, syncedAlone, nil)
	d.assertFaults("checkd has not started", "take it out of control.expect")
	d.checkd.Reload(false)
	d.pass(time.Second, syncedAlone, nil)
	d.assertFaults("the key is changed")
}

func TestPauseOfSaruIsNotMistakenForMissingCheckd(t *testing.T) {
	d := newDirector(t)
	d.pass(time.Second, syncedAlone, healthyCheckd)
	d.checkd.handlePoll(t.Context(), d.now, d.now.Add(time.Minute), nil)
	d.assertFaults("one poll took a minute")
}

func TestStaleTableKeepsShareWhileConnectionsAreNotMirrored(t *testing.T) {
	d := newDirector(t)
	d.pass(time.Second, syncedAlone, healthyCheckd)
	d.pass(time.Minute, nil, nil)
	if d.assertFaults("both are gone", "checkd does not answer", "syncd does not answer"); d.isDegraded() {
		t.Error("the share moves without syncd")
	}
	d.pass(time.Second, syncedAlone, nil)
	if d.pass(time.Minute, nil, nil); !d.isDegraded() {
		t.Error("the share has not left while syncd ran, or has come back")
	}
}

func TestCheckdSummaryBecomesFaults(t *testing.T) {
	one, nine := checkdapi.Sample{Count: 1, Names: []string{"a"}}, checkdapi.Sample{Count: 9, Names: []string{"a", "b", "c"}}
	for _, c := range []struct {
		summary  checkdapi.Summary
		want     string
		degrades bool
	}{
		{checkdapi.Summary{DownServers: nine}, "real servers a, b and 7 more are down", false},
		{checkdapi.Summary{DrainedServers: one}, "real server a is drained", false},
		{checkdapi.Summary{MisconfiguredServers: one, PathCheckCause: "lacks it"}, "a fails the path check: lacks it; 'checkd explain a'", false},
		{checkdapi.Summary{SchedulerProblem: "2 get no clients"}, "2 get no clients", false},
		{checkdapi.Summary{SysctlProblem: "cannot set the sysctls"}, "checkd cannot set the sysctls", false},
		{checkdapi.Summary{FailedServices: one}, "clients of a get no answer", false},
		{checkdapi.Summary{FallbackServices: one}, "get the fallback server", false},
		{checkdapi.Summary{PrimaryProblems: []checkdapi.PrimaryProblem{{Service: "a", Message: "none", FailsClients: true}}}, "clients of a reach no primary", false},
		{checkdapi.Summary{PrimaryProblems: []checkdapi.PrimaryProblem{{Service: "a", Message: "two", Remedy: "stop one"}}}, "two; stop one", false},
		{checkdapi.Summary{ReloadError: "line 3"}, "refused a reload: line 3", false},
		{checkdapi.Summary{SilentPeers: one}, "does not hear the checkd at a", false},
		{checkdapi.Summary{HasPeerWithOtherConfig: true}, "differs between directors", false},
		{checkdapi.Summary{MissedServers: one}, "a answers only other directors", false},
		{checkdapi.Summary{KernelError: "no memory"}, "cannot update IPVS: no memory", true},
		{checkdapi.Summary{IsStarting: true}, "has not finished its start", true},
		{checkdapi.Summary{ReachesNoServer: true, MissedServers: nine}, "reaches no real server", true},
		{checkdapi.Summary{IsCutOff: true}, "not every other checkd", true},
	} {
		d := newDirector(t)
		d.pass(12*time.Second, syncedAlone, &c.summary)
		if d.assertFaults(c.want, c.want); d.isDegraded() != c.degrades {
			t.Errorf("%s: degraded %v", c.want, d.isDegraded())
		}
		d.pass(time.Second, syncedAlone, healthyCheckd)
		d.assertFaults("after " + c.want)
	}
}

func TestCheckdWithoutSummaryIsAskedForItsCluster(t *testing.T) {
	d, routes := newDirector(t), http.NewServeMux()
	routes.HandleFunc("GET /cluster", func(w http.ResponseWriter, _ *http.Request) {
		control.WriteJSON(w, map[string]any{"config": "abc", "blind": "no route", "missing": []string{"10.9.0.3:7945"}})
	})
	server, err := control.Listen("checkd", d.config.Socket, routes)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- server.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	<-server.Ready()
	var s *checkdapi.Summary
	// A poll has a short timeout, which a loaded machine may miss.
	for i := 0; s == nil && i < 20; i++ {
		s, err = d.checkd.fetchSummary(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	d.pass(6*time.Second, syncedAlone, s)
	d.assertFaults("version 0.2.0", "no route", "the checkd at 10.9.0.3")
	if _, _, isKnown := d.checkd.ServicesWithoutServers(); isKnown || d.checkd.ConfigDigest() != "abc" {
		t.Errorf("services known %v, digest %q", isKnown, d.checkd.ConfigDigest())
	}
}
