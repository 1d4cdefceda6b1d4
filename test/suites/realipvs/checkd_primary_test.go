package realipvs

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/verdict"
	"saru/test/lib/lab"
)

// The former primary still answers, as a busy or a demoted database does.
func TestConnectionsOfAPrimaryAreResetOnlyWhenItHasASuccessor(t *testing.T) {
	f := newCheckedCluster(t, "primary", 2)
	f.startServers()
	m := &matrix{ipvsCluster: f, closeHealthPort: map[string]func(){}}
	config := f.writeFile("checkd.toml", fmt.Sprintf(`
check.primary = { connect = {}, port = %d }
[[service]]
listen = ["10.9.0.100:80", "10.9.0.100:%d"]
servers = "10.9.0.21-22"
check = "primary"
primary = true`, healthPort, echoPort)+f.clusterSection())
	m.setHealthy("r1")
	for _, d := range f.lab.Directors {
		f.startChecker(d, "checkd", config)
		f.startDirector(d)
	}
	f.awaitAllBucketsServed()
	f.awaitHealth("one primary", time.Minute, verdict.Healthy)
	f.assertServedBy("r1")

	var pool []net.Conn
	for range 8 {
		pool = append(pool, f.openEcho())
	}
	assertPoolWorks := func(when string) {
		t.Helper()
		for _, c := range pool {
			if err := askForEcho(c); err != nil {
				t.Fatalf("%s: %v", when, err)
			}
		}
	}

	d1, d2 := f.lab.Directors[0], f.lab.Directors[1]
	f.assertPortIsAnsweredBy("20001", "r1")
	m.setHealthy()
	f.awaitHealth("the primary fails its check", time.Minute, verdict.NotServed)
	f.awaitCheckd(d2, hasServersUp(0))
	assertPoolWorks("while the check fails")
	if out, err := f.lab.Clients[0].Run(t.Context(), "curl", "-sm10", "--local-port", "20001", "10.9.0.100"); err == nil {
		t.Errorf("a new connection from a reused port is answered by %s", out)
	}
	f.runOn(d1.Node, f.checkd, "reload")
	f.runOn(d1.Node, f.checkd, "drain", "10.9.0.21")
	assertPoolWorks("after a reload and a drain")
	f.runOn(d1.Node, f.checkd, "undrain", "10.9.0.21")

	// A director that boots meanwhile must get the server too, or it could not take the connections over.
	f.awaitConnCount("the pool", len(pool), func(c lab.Conn) bool { return c.Virtual.Port() == echoPort && c.State == "ESTABLISHED" })
	f.powerCut(d2)
	f.must(d2.Boot())
	f.startChecker(d2, "checkd", config)
	f.startDirector(d2)
	delete(f.outOfService, d2.Name)
	f.awaitAllWeights(echoPort, "[0]")
	f.stopDaemon(d1, "checkd")
	f.startChecker(d1, "checkd", config)
	f.awaitCheckd(d1, hasServersUp(0))
	assertPoolWorks("after a reboot and a restart")
	m.setHealthy("r1")
	f.awaitHealth("the primary passes again", time.Minute, verdict.Healthy)
	f.awaitAllBucketsServed()
	assertPoolWorks("after the check's failure")

	m.setHealthy("r1", "r2")
	f.awaitHealth("two primaries", time.Minute, verdict.Degraded)
	t.Log(f.runSaru(f.lab.Directors[0], "status"))
	f.assertServedBy("r1")
	assertPoolWorks("beside a second primary")

	m.setHealthy()
	f.awaitHealth("no primary", time.Minute, verdict.NotServed)
	t.Log(f.runSaru(f.lab.Directors[0], "status"))
	m.setHealthy("r2")
	f.awaitHealth("a new primary", time.Minute, verdict.Healthy)
	f.assertServedBy("r2")
	for _, c := range pool {
		if err := askForEcho(c); !errors.Is(err, unix.ECONNRESET) {
			t.Errorf("a write to the former primary ends with %v, want a reset", err)
		}
	}
}
