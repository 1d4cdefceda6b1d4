package realipvs

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/checkd/api"
	"saru/test/lib/lab"
	"saru/test/lib/need"
	"saru/test/lib/released"
)

// The checkds of a release are upgraded one after another. Orders and verdicts pass
// between the versions, each alert goes out once, and each version's command line works with the
// other's daemon.
func TestCheckdVersionsCooperateDuringRollingUpgrade(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.Long(t)
	f := newCheckedCluster(t, "checkd-upgrade", 3)
	f.startServers()
	alerts := f.writeFile("alerts", "")
	alert := f.writeFile("alert", "#!/bin/sh\necho \"$MON_ALERTTYPE\" >>"+alerts+"\n")
	f.must(os.Chmod(alert, 0o700))
	alerted := func(want string) {
		t.Helper()
		f.eventually("the alerts "+want, func() error {
			text, err := os.ReadFile(alerts)
			if got := strings.Join(strings.Fields(string(text)), " "); got != want {
				return fmt.Errorf("got %q, %v", got, err)
			}
			return nil
		})
	}
	oneGroup := func() {
		t.Helper()
		for _, d := range f.lab.Directors {
			f.eventually(d.Name+" has no problem", func() error {
				var st api.Status
				if err := f.cluster.Of(d).Ask(t.Context(), "checkd", "/status?brief=1", &st); err != nil || st.Problems == nil {
					return err
				}
				return fmt.Errorf("%q", st.Problems)
			})
		}
		t.Log("the directors are one group")
	}
	config := f.writeFile("checkd.toml", fmt.Sprintf(`
check.web = { http = { expect = "^r" }, port = 80, timeout = "2s", fall = 2, interface = %q }
[[alert]]
run = %q
on = ["down", "up"]
[[service]]
listen = "10.9.0.100:%d"
scheduler = "rr"
check = "web"
servers = "10.9.0.21-23"`, lab.Interface, alert, echoPort)+f.clusterSection())
	old, current := released.Binaries(t, released.Newest).Checkd, f.checkd
	f.checkd = old
	for _, d := range f.lab.Directors {
		f.startChecker(d, "checkd", config)
	}
	d1, d2, d3 := f.lab.Directors[0], f.lab.Directors[1], f.lab.Directors[2]
	f.awaitCheckd(d1, hasServersUp(3))
	f.awaitAllWeights(echoPort, "[1 1 1]")
	f.runOn(d1.Node, current, "drain", "10.9.0.21")
	f.awaitAllWeights(echoPort, "[0 1 1]")

	f.checkd = current
	f.stopDaemon(d1, "checkd")
	f.startChecker(d1, "checkd", config)
	f.awaitCheckd(d1, hasServersUp(2))
	f.awaitAllWeights(echoPort, "[0 1 1]")
	oneGroup()
	if out, err := d1.Run(t.Context(), current, "drain", "10.9.0.21", "--wait", "1m"); err != nil || strings.Contains(out, "its checkd is version") {
		t.Errorf("drain --wait beside the released directors: %s, %v", out, err)
	}
	f.runOn(d1.Node, old, "enable", "10.9.0.21")
	f.awaitAllWeights(echoPort, "[1 1 1]")
	f.signalNginx("r2", unix.SIGSTOP)
	f.awaitAllWeights(echoPort, "[1 0 1]")
	alerted("failure")

	f.stopDaemon(d2, "checkd")
	f.startChecker(d2, "checkd", config)
	f.awaitCheckd(d2, hasServersDown(1))
	oneGroup()
	f.runOn(d3.Node, old, "drain", "10.9.0.23")
	f.signalNginx("r2", unix.SIGCONT)
	f.awaitAllWeights(echoPort, "[1 1 0]")
	alerted("failure up")

	f.stopDaemon(d3, "checkd")
	f.startChecker(d3, "checkd", config)
	f.awaitCheckd(d3, hasServersUp(2))
	f.awaitAllWeights(echoPort, "[1 1 0]")
	oneGroup()
	f.runOn(d1.Node, current, "drain", "10.9.0.23", "--wait", "1m")

	// d3 alone loses a server.
	f.runOn(d1.Node, current, "enable", "10.9.0.23")
	f.runOn(d3.Node, "ip", "neigh", "replace", "10.9.0.21", "lladdr", "02:00:00:00:00:01", "dev", lab.Interface, "nud", "permanent")
	f.awaitCheckd(d3, showsText("1 check fails on this director and passes on others"))
	f.awaitWeightsOn(d1, echoPort, "[1 1 1]")
	f.awaitWeightsOn(d3, echoPort, "[0 1 1]")
	// The last director would repeat an alert after 20 s.
	time.Sleep(21 * time.Second)
	alerted("failure up")
	t.Log(f.runOn(d3.Node, old, "status"), f.runOn(d3.Node, old, "explain", "10.9.0.23"))
}
