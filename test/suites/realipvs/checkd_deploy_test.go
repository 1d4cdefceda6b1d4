package realipvs

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/verdict"
	"saru/test/lib/lab"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// A requestLog counts the answers to a steady stream of short requests, by server or by error.
type requestLog struct {
	mu            sync.Mutex
	countByAnswer map[string]int
}

// keepRequesting makes a request after each interval, until the test ends.
func (f *ipvsCluster) keepRequesting(interval time.Duration) *requestLog {
	l := &requestLog{countByAnswer: map[string]int{}}
	request := func() (string, error) {
		c, err := net.DialTimeout("tcp4", netip.AddrPortFrom(f.lab.Topology.VIP, 80).String(), silenceLimit)
		if err != nil {
			return "", err
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(silenceLimit))
		fmt.Fprint(c, "GET /\r\n")
		name, err := io.ReadAll(c)
		return string(name), err
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Hour)
	testnet.GoUntilCleanup(f.t, cancel, func() {
		_ = f.lab.Clients[0].Do(func() error {
			for ; ctx.Err() == nil; time.Sleep(interval) {
				answer, err := request()
				if err != nil {
					answer = err.Error()
				}
				l.mu.Lock()
				l.countByAnswer[answer]++
				l.mu.Unlock()
			}
			return nil
		})
	})
	return l
}

// take returns the counts since the last call, and their sum.
func (l *requestLog) take() (countByAnswer map[string]int, total int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	countByAnswer, l.countByAnswer = l.countByAnswer, map[string]int{}
	for _, count := range countByAnswer {
		total += count
	}
	return countByAnswer, total
}

func TestRollingDeployAndBlueGreenSwitchFailNoRequest(t *testing.T) {
	need.Long(t)
	f := newIPVSCluster(t, lab.Topology{Name: "deploy", Directors: 2, RealServers: 6, Clients: 1}, clusterOptions{
		manualStart: true, modules: []string{"ip_vs_wrr"},
	})
	f.startServers()
	writeConfig := func(servers string) string {
		return f.writeFile("checkd.toml", fmt.Sprintf("check.web = { http = {} }\n[[service]]\nlisten = '10.9.0.100:80'\nservers = %q\ncheck = 'web'\nslow_start = '10s'\n", servers)+f.clusterSection())
	}
	config := writeConfig("10.9.0.21-24")
	for _, d := range f.lab.Directors {
		f.startChecker(d, "checkd", config)
		f.startDirector(d)
	}
	f.awaitHealth("the start", waitTimeout, verdict.Healthy, allServe(2))
	checkd := func(args ...string) {
		f.runOn(f.lab.Directors[0].Node, append([]string{f.checkd, "--config", config}, args...)...)
	}
	requests := f.keepRequesting(50 * time.Millisecond)
	assertAnswersOnlyBy := func(when string, servers ...string) (countByServer map[string]int, total int) {
		t.Helper()
		countByServer, total = requests.take()
		t.Logf("%s: %v", when, countByServer)
		if total == 0 || slices.ContainsFunc(slices.Collect(maps.Keys(countByServer)), func(answer string) bool { return !slices.Contains(servers, answer) }) {
			t.Errorf("%s: want answers only by %v", when, servers)
		}
		return countByServer, total
	}
	blue := []string{"r1", "r2", "r3", "r4"}
	time.Sleep(15 * time.Second)

	for _, r := range f.lab.RealServers[:4] {
		checkd("drain", r.Addr.String(), "--wait", "2m")
		f.signalNginx(r.Name, unix.SIGKILL)
		// The new version needs a while, and the script does not wait for it.
		var starting sync.WaitGroup
		starting.Go(func() {
			time.Sleep(2 * time.Second)
			if _, err := r.Start(t.Context(), "nginx", []string{"/usr/sbin/nginx", "-c", filepath.Join(f.dir, "nginx-"+r.Name, "nginx.conf")}, lab.Options{}); err != nil {
				t.Error(err)
			}
		})
		checkd("undrain", r.Addr.String(), "--wait", "1m")
		starting.Wait()
		assertAnswersOnlyBy("the deploy of "+r.Name, blue...)
		time.Sleep(10 * time.Second)
		if counts, total := assertAnswersOnlyBy("the slow start of "+r.Name, blue...); counts[r.Name] == 0 || counts[r.Name] > total/4 {
			t.Errorf("%s has got %d of %d connections", r.Name, counts[r.Name], total)
		}
	}

	// The first check of the new servers takes most of its timeout.
	for _, r := range f.lab.RealServers[4:] {
		f.must(r.Netem(0, 150*time.Millisecond))
	}
	writeConfig("10.9.0.25-26")
	checkd("reload")
	time.Sleep(5 * time.Second)
	assertAnswersOnlyBy("the switch", append(blue, "r5", "r6")...)
	time.Sleep(3 * time.Second)
	assertAnswersOnlyBy("after the switch", "r5", "r6")
}

func TestSlowStartSparesAReturningServerByDefault(t *testing.T) {
	f := newIPVSCluster(t, lab.Topology{Name: "slow", Directors: 1, RealServers: 2, Clients: 1}, clusterOptions{manualStart: true, modules: []string{"ip_vs_wrr"}})
	f.serveEcho(echoPort)
	d := f.lab.Directors[0]
	f.runOn(d.Node, "ip", "address", "add", f.lab.Topology.VIP.String(), "dev", lab.Interface)
	f.startChecker(d, "checkd", f.writeFile("checkd.toml", fmt.Sprintf(`
check.health = { connect = {}, port = %d, rise = 1 }
[[service]]
listen = "10.9.0.100:%d"
servers = ["10.9.0.21", "10.9.0.22 check=health"]
slow_start = "1h"`, healthPort, echoPort)))
	f.awaitAllWeights(echoPort, "[100 0]")
	for range 40 {
		f.openEcho()
	}
	(&matrix{ipvsCluster: f, closeHealthPort: map[string]func(){}}).setHealthy("r2")
	f.awaitAllWeights(echoPort, "[100 10]")
	for range 22 {
		f.openEcho().Close()
	}
	table, err := d.ConnTable()
	f.must(err)
	if got := len(slices.DeleteFunc(table, func(c lab.Conn) bool { return c.Dest.Addr() != f.lab.RealServers[1].Addr })); got > 3 {
		t.Errorf("with a tenth of the other server's weight, r2 has got %d of 22 connections", got)
	}
}

// Like a busy proxy, the client uses its port again while IPVS still has the port's entry.
func TestReusedPortDoesNotReachServerDuringItsDeploy(t *testing.T) {
	need.Variation(t)
	need.Long(t)
	f := newCheckedCluster(t, "reuse", 1)
	f.startServers()
	d := f.lab.Directors[0]
	f.runOn(d.Node, "ip", "address", "add", f.lab.Topology.VIP.String(), "dev", lab.Interface)
	config := f.writeFile("checkd.toml", "check.web = { http = {} }\n[[service]]\nlisten = '10.9.0.100:80'\nservers = '10.9.0.21-22'\ncheck = 'web'\n")
	f.startChecker(d, "checkd", config)
	order := func(command, server, weights string) {
		f.runOn(d.Node, f.checkd, "--config", config, command, server)
		f.awaitAllWeights(80, weights)
	}
	f.awaitAllWeights(80, "[1 1]")
	order("drain", "10.9.0.22", "[1 0]")
	f.assertPortIsAnsweredBy("20001", "r1")
	f.assertPortIsAnsweredBy("20002", "r1")
	order("undrain", "10.9.0.22", "[1 1]")

	order("drain", "10.9.0.21", "[0 1]")
	f.assertPortIsAnsweredBy("20001", "r2")
	// The new version has not started yet when the drain ends.
	f.signalNginx("r1", unix.SIGKILL)
	time.Sleep(10 * time.Second)
	f.runOn(d.Node, f.checkd, "--config", config, "undrain", "10.9.0.21")
	f.awaitCheckd(d, hasServersDown(1))
	f.assertPortIsAnsweredBy("20002", "r2")
}

func TestReusedPortDoesNotReachServerThatReloadHasRemoved(t *testing.T) {
	need.Variation(t)
	need.Long(t)
	f := newCheckedCluster(t, "removed", 1)
	f.startServers()
	d := f.lab.Directors[0]
	f.runOn(d.Node, "ip", "address", "add", f.lab.Topology.VIP.String(), "dev", lab.Interface)
	writeConfig := func(keys string) string {
		return f.writeFile("checkd.toml", "check.web = { http = {} }\n[[service]]\nlisten = '10.9.0.100:80'\ncheck = 'web'\n"+keys)
	}
	reload := func(keys, weights string) {
		f.runOn(d.Node, f.checkd, "--config", writeConfig(keys), "reload")
		f.awaitAllWeights(80, weights)
	}
	f.startChecker(d, "checkd", writeConfig("servers = '10.9.0.21'"))
	f.awaitAllWeights(80, "[1]")
	f.assertPortIsAnsweredBy("20001", "r1")
	f.assertPortIsAnsweredBy("20002", "r1")

	// An open connection keeps the removed server in the kernel.
	var open net.Conn
	f.must(f.lab.Clients[0].Do(func() (err error) {
		open, err = net.Dial("tcp4", "10.9.0.100:80")
		return err
	}))
	defer open.Close()
	reload("servers = ['10.9.0.22', '10.9.0.29']", "[0 1 0]")
	f.assertPortIsAnsweredBy("20001", "r2")
	f.awaitCheckd(d, hasServersDown(1))
	open.Close()
	f.awaitAllWeights(80, "[1 0]")
	f.assertPortIsAnsweredBy("20002", "r2")

	// A persistent client leaves a removed server too.
	f.runOn(d.Node, f.checkd, "--config", writeConfig("servers = '10.9.0.21'\npersistent = '1m'"), "reload")
	f.runOn(d.Node, "timeout", "60", "sh", "-c", "while ipvsadm -Ln | grep -q 10.9.0.22; do sleep 1; done")
	f.awaitAllWeights(80, "[1]")
	f.assertPortIsAnsweredBy("20002", "r1")
}

// assertPortIsAnsweredBy makes a request from a port of the client, and lets the server close first.
func (f *ipvsCluster) assertPortIsAnsweredBy(port, want string) {
	f.t.Helper()
	got, err := f.lab.Clients[0].Run(f.t.Context(), "curl", "-sSm10", "--http1.0", "--ignore-content-length", "--local-port", port, "10.9.0.100")
	if got != want {
		f.t.Errorf("port %s is answered by %q, want %s: %v", port, got, want, err)
	}
}

// The failed server still answers. No sysctl is set.
func TestEndConnectionsResetsClientsOfFailedServerAndOfFallback(t *testing.T) {
	need.Variation(t)
	need.Long(t)
	for _, method := range []string{"dr", "nat"} {
		t.Run(method, func(t *testing.T) {
			f := newCheckedCluster(t, "end", 1)
			f.startServers()
			d := f.lab.Directors[0]
			m := &matrix{ipvsCluster: f, closeHealthPort: map[string]func(){}}
			if method == "nat" {
				f.must(d.Sysctl("net.ipv4.ip_forward", "1"))
				for _, r := range f.lab.RealServers {
					f.runOn(r, "sh", "-ec", fmt.Sprintf("sysctl -w net.ipv4.conf.all.accept_redirects=0 net.ipv4.conf.eth0.accept_redirects=0; ip route add %v via %v", f.lab.Clients[0].Addr, d.Addr))
				}
			}
			f.runOn(d.Node, "ip", "address", "add", f.lab.Topology.VIP.String(), "dev", lab.Interface)
			m.setHealthy("r1")
			f.startChecker(d, "checkd", f.writeFile("checkd.toml", fmt.Sprintf(`
check.health = { connect = {}, port = %d }
[[service]]
listen = "10.9.0.100:%d"
servers = "10.9.0.21-22"
fallback = "10.9.0.23"
check = "health"
forward = %q
end_connections = true`, healthPort, echoPort, method)))
			connectWhen := func(weights string) net.Conn {
				f.awaitAllWeights(echoPort, weights)
				return f.openEcho()
			}
			assertEcho := func(c net.Conn, when string, want error) {
				t.Helper()
				if err := askForEcho(c); !errors.Is(err, want) {
					t.Errorf("%s: %v, want %v", when, err, want)
				}
			}
			f.awaitCheckd(d, hasServersUp(1), hasServersDown(1))
			first := connectWhen("[1]")
			m.setHealthy("r1", "r2")
			f.awaitAllWeights(echoPort, "[1 1]")
			f.runOn(d.Node, f.checkd, "--config", filepath.Join(f.dir, "checkd.toml"), "drain", "10.9.0.21")
			second := connectWhen("[0 1]")
			assertEcho(first, "at a drained server", nil)

			m.setHealthy("r2")
			f.awaitAllWeights(echoPort, "[1]")
			assertEcho(first, "at a failed server", unix.ECONNRESET)
			assertEcho(second, "at the other server", nil)

			m.setHealthy()
			f.awaitCheckd(d, hasServersUp(0))
			third := connectWhen("[1]")
			m.setHealthy("r2")
			f.awaitCheckd(d, hasServersUp(1))
			assertEcho(second, "at a server that has failed and returned", unix.ECONNRESET)
			assertEcho(third, "at the former fallback", unix.ECONNRESET)
		})
	}
}

// openEcho returns a connection to echoPort that has had an answer.
func (f *ipvsCluster) openEcho() (c net.Conn) {
	f.t.Helper()
	f.must(f.lab.Clients[0].Do(func() (err error) {
		c, err = net.Dial("tcp4", netip.AddrPortFrom(f.lab.Topology.VIP, echoPort).String())
		return err
	}))
	f.t.Cleanup(func() { c.Close() })
	f.must(askForEcho(c))
	return c
}

func askForEcho(c net.Conn) error {
	c.SetDeadline(time.Now().Add(time.Minute))
	_, writeErr := fmt.Fprintln(c, "write")
	_, readErr := bufio.NewReader(c).ReadString('\n')
	return cmp.Or(writeErr, readErr)
}
