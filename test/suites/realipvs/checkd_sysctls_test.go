package realipvs

import (
	"fmt"
	"net"
	"testing"
	"time"

	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/test/lib/lab"
)

// A server that is out still answers here, so that a client can name it. The test sets no sysctl.
func TestServerThatIsOutKeepsOpenConnectionsAndGetsNoNewOnes(t *testing.T) {
	f := newCheckedCluster(t, "out", 1)
	f.startServers()
	d := f.lab.Directors[0]
	f.runOn(d.Node, "ip", "address", "add", f.lab.Topology.VIP.String(), "dev", lab.Interface)
	m := &matrix{ipvsCluster: f, closeHealthPort: map[string]func(){}}
	writeConfig := func(keys string) string {
		return f.writeFile("checkd.toml", fmt.Sprintf(`
check.health = { connect = {}, port = %d, fall = 1, rise = 1 }
[[service]]
listen = ["10.9.0.100:80", "10.9.0.100:%d"]
servers = "10.9.0.21-22"
check = "health"
%s`, healthPort, echoPort, keys))
	}
	config := writeConfig("")
	setHealthy := func(weights string, servers ...string) {
		m.setHealthy(servers...)
		f.awaitAllWeights(echoPort, weights)
	}
	m.setHealthy("r1")
	f.startChecker(d, "checkd", config)
	f.awaitCheckd(d, hasServersUp(2), hasServersDown(2))

	// Like a busy proxy, the client uses its port again while IPVS still has the port's entry.
	f.assertPortIsAnsweredBy("20001", "r1")
	f.assertPortIsAnsweredBy("20002", "r1")
	setHealthy("[0 1]", "r2")
	f.assertPortIsAnsweredBy("20001", "r2")
	f.stopDaemon(d, "checkd")
	f.assertPortIsAnsweredBy("20002", "r2")

	// checkd also undoes what another program does to the sysctls.
	f.startChecker(d, "checkd", writeConfig("persistent = '10m'"))
	f.awaitCheckd(d, hasServersUp(2), hasServersDown(2))
	f.must(d.Sysctl("net.ipv4.vs.expire_quiescent_template", "0"))
	f.assertPortIsAnsweredBy("20003", "r2")
	open := f.openEcho()
	setHealthy("[1 1]", "r1", "r2")
	f.assertPortIsAnsweredBy("20004", "r2")
	f.runOn(d.Node, f.checkd, "drain", "10.9.0.22")
	f.awaitAllWeights(echoPort, "[1 0]")
	time.Sleep(2 * time.Second)
	f.assertPortIsAnsweredBy("20005", "r1")
	f.must(askForEcho(open))

	open = f.openEcho()
	f.runOn(d.Node, f.checkd, "undrain", "10.9.0.22")
	setHealthy("[0 1]", "r2")
	f.assertPortIsAnsweredBy("20005", "r2")
	f.must(askForEcho(open))
}

// With checkd's sysctls, the kernel drops the entries of each server that is deleted, if only for a moment.
func TestFlushAndReorderingOfServersEndNoConnection(t *testing.T) {
	options := clusterOptions{manualStart: true, modules: []string{"ip_vs_mh"}, resetDelay: settings.AdvisedTCPResetDelay}
	f := newIPVSCluster(t, lab.Topology{Name: "kept", Directors: 2, RealServers: 3, Clients: 1}, options)
	f.serveEcho(echoPort)
	writeConfig := func(servers string) string {
		service := fmt.Sprintf("[[service]]\nlisten = '10.9.0.100:%d'\nscheduler = 'mh'\nflags = 'mh-port'\nservers = %q\n", echoPort, servers)
		return f.writeFile("checkd.toml", service+f.clusterSection())
	}
	for _, d := range f.lab.Directors {
		f.startChecker(d, "checkd", writeConfig("10.9.0.22-23"))
		f.startDirector(d)
	}
	f.awaitAllBucketsServed()
	var pool []net.Conn
	for range 20 {
		pool = append(pool, f.openEcho())
	}
	assertPoolWorks := func(when string) {
		t.Helper()
		for _, c := range pool {
			if err := askForEcho(c); err != nil {
				t.Fatalf("%s: %v", when, err)
			}
		}
		f.awaitConnCount(when, len(pool), func(c lab.Conn) bool { return c.Virtual.Port() == echoPort && c.State == "ESTABLISHED" })
	}
	assertPoolWorks("at the start")
	time.Sleep(settings.TCPResetDelayAfterMove) // Until then new buckets get no resets anyway.

	d1 := f.lab.Directors[0]
	writeConfig("10.9.0.21-23")
	f.runOn(d1.Node, f.checkd, "reload")
	f.awaitAllWeights(echoPort, "[1 1 1]")
	assertPoolWorks("after a server was put first")

	f.runOn(d1.Node, "ipvsadm", "-C")
	assertPoolWorks("after a flush")
	f.awaitHealth("the flush", waitTimeout, verdict.Healthy)
}
