package main

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/daemon/control"
	"saru/internal/interdaemon/ownership"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
	"saru/test/need"
	"saru/test/testnet"
)

const allRoutedVIPsText = "192.0.2.10 198.51.100.0/24 2001:db8:100::/64 2001:db8::10"

// checkRoutedKernelIsClean checks that nothing of mode routed is left on n.
func (n *node) checkRoutedKernelIsClean() {
	n.Helper()
	n.awaitRoutes("gone", "gone")
	left := n.run(n.ns, "ip route show table all") + n.run(n.ns, "nft list tables")
	for _, trace := range []string{"192.0.2.", "198.51.100.", "2001:db8::10", "2001:db8:100:", "saru"} {
		if strings.Contains(left, trace) {
			n.Errorf("%s is left:\n%s", trace, left)
		}
	}
}

func TestRoutedDirectorsServeAllAddressesAcrossSubnets(t *testing.T) {
	need.Quick(t)
	l := newRoutedLab(t, 2, "")
	l.editConfig(`["192.0.2.10"]`, allRoutedVIPs)
	l.startReady()
	d1 := l.nodes[0]
	for _, n := range l.nodes {
		n.awaitRoutes(allRoutedVIPsText, allRoutedVIPsText)
	}
	d1.acceptConnections()
	l.routeTo(d1)
	for _, addr := range []string{routedVIP, "198.51.100.0", "198.51.100.77", "198.51.100.255", "2001:db8::10", "2001:db8:100::", "2001:db8:100::1:77"} {
		if err := l.connectTo(addr); err != nil {
			t.Error(err)
		}
	}
	if out := l.run(d1.ns, "ip -o addr show dev saru-fit"); strings.Contains(out, "forever preferred") || strings.Contains(out, "tentative") {
		t.Errorf("saru-fit has an address that is permanent or tentative:\n%s", out)
	}
	l.run(d1.ns, "nft list ruleset")
	st, err := d1.status()
	l.must(err)
	if len(st.HeartbeatPaths) != 1 {
		t.Errorf("heartbeats take %+v, want unicast alone", st.HeartbeatPaths)
	}
	if code, body := d1.getFromMetricsPort("/fit"); code != 200 || body != "share 1: ready\n" {
		t.Errorf("GET /fit: %d %q", code, body)
	}
	// The few packets above may or may not be in the report at this moment.
	for command, want := range map[string]string{
		"status":          `(?s)ROUTE +PACKETS/S\nd1 +10.1.1.2 +ready +preferred +\d+\nd2 .*\nroute +ready; preferred, with [34] s of its lifetime left`,
		"health --icinga": `^SARU OK - 2 of 2 directors serve(; no client's packets arrive)? \| directors=2;;;0;2\n$`,
		"explain tcp 10.1.100.2:4000 198.51.100.7:80": `the routers choose one of: d1.* d2\n`,
	} {
		if out, err := d1.saru(strings.Fields(command)...); err != nil || !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
	}
	for _, command := range []string{"move 1 d2", "weight 5", "freeze", "buckets"} {
		if out, err := d1.saru(strings.Fields(command)...); err == nil || strings.Count(out, "\n") != 1 || !strings.Contains(out, `in mode "routed"`) {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
	}
	_, metrics := d1.getFromMetricsPort("/metrics")
	for _, want := range []string{`saru_route_state{share="1",state="ready"} 1`, `saru_route_preferred{share="1"} 1`, "saru_directors_serving 2"} {
		if !strings.Contains(metrics, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}

	d1.signal(syscall.SIGTERM)
	if code := d1.wait(); code != 0 {
		t.Errorf("exit status %d", code)
	}
	d1.checkRoutedKernelIsClean()
	l.nodes[1].await(hasLevel(verdict.Degraded), directorsServe(1, 2))
}

func TestRoutedDrainReturnsAfterLastPacket(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]string{"last resort": "", "withdrawal": "route.last_resort = false"} {
		t.Run(name, func(t *testing.T) {
			l := newRoutedLab(t, 2, keys)
			d1, d2 := l.nodes[0], l.nodes[1]
			syncd, lastResort := d1.startStubSyncd(), routedVIP
			otherSyncd := d2.startStubSyncd()
			if keys != "" {
				lastResort = ""
			}
			l.startReady()
			l.routeTo(d1)
			stream := l.sendStream(1)

			drained := make(chan error, 1)
			go func() { drained <- d2.command("drain", "d1") }()
			d1.awaitRoutes("", lastResort)
			if code, body := d1.getFromMetricsPort("/fit"); code != 503 || body != "share 1: drained\n" {
				t.Errorf("GET /fit: %d %q", code, body)
			}
			// The router is slower than the linger.
			select {
			case err := <-drained:
				t.Fatalf("the drain returned while packets came: %v", err)
			case <-time.After(2 * time.Second):
			}
			followedAt := time.Now()
			l.routeTo(d2)
			l.must(<-drained)
			if waited := time.Since(followedAt); waited < 900*time.Millisecond {
				t.Errorf("the drain returned %v after the last packet", waited)
			}
			l.checkNothingWasLost(stream)
			syncd.mu.Lock()
			if len(syncd.barriers) < 2 || !syncd.barriers[0] || syncd.lastBarrierAt.Before(followedAt.Add(900*time.Millisecond)) {
				t.Errorf("syncd was not asked before the route changed and after the last packet: %v, last at %v", syncd.barriers, syncd.lastBarrierAt)
			}
			syncd.mu.Unlock()
			d2.await(hasLevel(verdict.Degraded), directorsServe(1, 2))
			d2.await(hasProblem(verdict.KindDirectorDrained, "d1"), directorsServe(1, 2))

			undrainedAt := time.Now()
			l.must(d1.command("undrain"))
			d1.awaitRoutes(routedVIP, lastResort)
			d2.await(isHealthy, directorsServe(2, 2))
			testnet.Await(t, "d2 hands over its connections, since flows return to d1", func() bool {
				otherSyncd.mu.Lock()
				defer otherSyncd.mu.Unlock()
				return otherSyncd.lastBarrierAt.After(undrainedAt)
			})
			want := regexp.MustCompile(`^(.* started\n)+.* d1 drained( at the request of d2)?\n.* d1 undrained\n$`)
			for _, n := range l.nodes {
				l.eventually("the events of "+n.name, func() string {
					if out, _ := n.saru("events"); !want.MatchString(out) {
						return out
					}
					return ""
				})
			}
		})
	}
}

func TestLastRoutedDirectorSaysThatPacketsStillCome(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	d1 := l.nodes[0]
	syncd := d1.startStubSyncd()
	l.startReady()
	l.routeTo(d1)
	stream := l.sendStream(1)
	if out, err := d1.saru("drain"); err == nil || !strings.Contains(out, "packets still come: no other director is ready") {
		t.Errorf("drain: %v: %s", err, out)
	}
	d1.awaitRoutes("", routedVIP)
	d1.await(hasLevel(verdict.Degraded), directorsServe(1, 1))
	d1.awaitRoutedProblem("it is drained, and still gets packets): make another director ready")
	l.checkNothingWasLost(stream)
	syncd.failsBarriers.Store(true)
	if out, err := d1.saru("drain"); err == nil || !strings.Contains(out, "the syncd of other has not confirmed") {
		t.Errorf("drain without a handover: %v: %s", err, out)
	}
}

func TestRoutedStopDrainsFirst(t *testing.T) {
	l := newRoutedLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startReady()
	l.routeTo(d1)
	stream := l.sendStream(1)
	d1.signal(syscall.SIGTERM)
	d1.awaitRoutes("", routedVIP)
	time.Sleep(3 * time.Second) // The router is slower than the linger.
	if last := d1.addressesOn("saru-last"); last != routedVIP {
		t.Errorf("saru-last has %q while packets come", last)
	}
	l.routeTo(d2)
	d1.wait()
	l.checkNothingWasLost(stream)
	d1.checkRoutedKernelIsClean()
}

// recordRemovals returns a function that lists the addresses which n has lost since the call.
func (n *node) recordRemovals() func() []string {
	updates, done := make(chan netlink.AddrUpdate, 4096), make(chan struct{})
	n.must(netlink.AddrSubscribeAt(n.ns, updates, done))
	n.Cleanup(func() { close(done) })
	return func() (removed []string) {
		for len(updates) > 0 {
			if u := <-updates; !u.NewAddr {
				removed = append(removed, u.LinkAddress.String())
			}
		}
		return removed
	}
}

func TestRoutedRestartChangesNoRoute(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"slow syncd", "no syncd", "keep"} {
		t.Run(name, func(t *testing.T) {
			l := newRoutedLab(t, 1, "")
			l.editConfig(`["192.0.2.10"]`, allRoutedVIPs)
			l.editConfig(`hold = "4s"`, `hold = "8s"`)
			d1, syncd := l.nodes[0], &stubSyncd{}
			if name == "slow syncd" {
				syncd = d1.startStubSyncd()
			}
			if name == "keep" {
				d1.startWith(nil, "sh", "-c", `exec "$@" --keep`, "sh")
			} else {
				d1.start()
			}
			d1.awaitRoutes(allRoutedVIPsText, allRoutedVIPsText)
			listRemovals := d1.recordRemovals()
			if name == "keep" {
				d1.signal(syscall.SIGTERM)
				d1.wait()
			} else {
				d1.kill()
			}
			// Without a syncd, a first start would wait for one for longer than the hold.
			l.editConfig(`delay = "0s"`, `delay = "30s"`)
			syncd.hangs.Store(true)
			d1.start()
			if name == "slow syncd" {
				d1.awaitRouteState("ready", "syncd does not answer")
				syncd.hangs.Store(false)
			}
			time.Sleep(10 * time.Second)
			if removed := listRemovals(); len(removed) > 0 {
				t.Errorf("the restart removed %v", removed)
			}
			d1.await(isHealthy, directorsServe(1, 1))
		})
	}
}

func TestPreferredRouteExpiresWithoutSaru(t *testing.T) {
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
		t.Run(signal.String(), func(t *testing.T) {
			l := newRoutedLab(t, 1, "")
			l.editConfig(`["192.0.2.10"]`, allRoutedVIPs)
			d1 := l.nodes[0]
			l.startReady()
			d1.acceptConnections()
			l.routeTo(d1)
			d1.signal(signal)
			d1.awaitRoutes("", allRoutedVIPsText)
			l.must(l.connectTo("198.51.100.255"))
			if signal == syscall.SIGSTOP {
				d1.signal(syscall.SIGCONT)
				d1.awaitRoutes(allRoutedVIPsText, allRoutedVIPsText)
			}
		})
	}
}

func TestPreferredRouteFollowsSyncd(t *testing.T) {
	need.Long(t)
	l := newRoutedLab(t, 1, "")
	d1 := l.nodes[0]
	syncd := d1.startStubSyncd()
	syncd.isUnsynced.Store(true)
	d1.start()
	d1.awaitRouteState("joining", "syncd is not synced yet")
	d1.awaitRoutes("", routedVIP)
	syncd.isUnsynced.Store(false)
	d1.awaitRoutes(routedVIP, routedVIP)
	syncd.hangs.Store(true)
	d1.awaitRouteState("ready", "syncd does not answer")
	d1.awaitRouteState("degraded", "syncd does not answer")
	d1.awaitRoutes("", routedVIP)
	syncd.hangs.Store(false)
	d1.awaitRouteState("degraded", "recovering")
	d1.awaitRoutes(routedVIP, routedVIP)
}

func TestRoutedStateIgnoresQuorum(t *testing.T) {
	l := newRoutedLab(t, 3, "")
	l.editConfig("[timing]", "quorum = \"majority\"\nvoters = [\"d1\", \"d2\", \"d3\"]\n[timing]")
	d1 := l.nodes[0]
	d1.start()
	d1.awaitRoutes(routedVIP, routedVIP)
	d1.await(hasLevel(verdict.Degraded), directorsServe(1, 3))
}

func TestRoutedKernelStateIsRepaired(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	l.editConfig(`["192.0.2.10"]`, allRoutedVIPs)
	d1 := l.nodes[0]
	// The new interfaces inherit this.
	d1.exec("sysctl", "-qw", "net.ipv6.conf.default.disable_ipv6=1")
	l.startReady()
	d1.acceptConnections()
	l.routeTo(d1)
	for _, damage := range []string{
		"ip link del saru-local", "ip link set saru-local up",
		"ip link del saru-fit", "ip link set saru-last down", "ip addr flush dev saru-last; ip addr add 203.0.113.1/24 dev saru-fit",
		"ip route flush table local proto 203; ip -6 route flush table local proto 203", "ip addr change 192.0.2.10/32 dev saru-fit valid_lft forever preferred_lft forever",
	} {
		l.must(d1.sh(damage))
		d1.awaitRoutes(allRoutedVIPsText, allRoutedVIPsText)
		testnet.Await(t, "the repair of "+damage, func() bool {
			if !strings.Contains(l.run(d1.ns, "ip -br link"), "saru-local") || l.run(d1.ns, "ip link show up dev saru-local") != "" {
				return false
			}
			return !strings.Contains(l.run(d1.ns, "ip addr show dev saru-fit"), "valid_lft forever") && strings.Contains(l.run(d1.ns, "ip route get 198.51.100.255"), "local") &&
				strings.Contains(l.run(d1.ns, "ip route get 2001:db8:100::7"), "local") && !strings.Contains(l.run(d1.ns, "ip -br link show saru-last"), "DOWN")
		})
	}
	if route := l.run(d1.ns, "ip -4 route show table local proto 203 "+routedVIP); route == "" {
		t.Error("the address of local servers has no route by lo")
	}
	l.must(l.connectTo("198.51.100.255"))
	if out, _ := d1.saru("events"); !strings.Contains(out, "interface saru-fit was gone") || !strings.Contains(out, "203.0.113.1/24 was added to saru-fit") {
		t.Errorf("the events do not name the repairs:\n%s", out)
	}
	l.must(d1.sh("nft flush ruleset"))
	l.sendStream(1)
	d1.awaitRouted("still counts packets", func(st *api.Status) bool { return st.Share.Route.PacketsPerSecond > 20 })
	d1.exec("ip", "addr", "add", routedVIP, "dev", "lo")
	d1.awaitRoutedProblem("192.0.2.10 is also on lo): run 'ip addr del 192.0.2.10/32 dev lo'")
}

func TestRoutedReloadChangesAddressesAndRoute(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	d1 := l.nodes[0]
	l.startReady()
	listRemovals := d1.recordRemovals()
	l.editConfig(`["192.0.2.10"]`, allRoutedVIPs)
	d1.signal(syscall.SIGHUP)
	d1.awaitRoutes(allRoutedVIPsText, allRoutedVIPsText)
	if removed := listRemovals(); len(removed) > 0 {
		t.Errorf("adding addresses removed %v", removed)
	}
	l.editConfig(allRoutedVIPs, `["2001:db8::10"]`)
	l.editConfig(`route.hold = "4s"`, "route.hold = \"60s\"\nroute.last_resort = false")
	d1.signal(syscall.SIGHUP)
	d1.awaitRoutes("2001:db8::10", "")
	d1.awaitRouted("has the new hold", func(st *api.Status) bool { return st.Share.Route.LifetimeLeftMS > 30_000 })
	if routes := l.run(d1.ns, "ip route show table all"); strings.Contains(routes, "198.51.100.") || strings.Contains(routes, routedVIP) {
		t.Errorf("removed addresses still have routes:\n%s", routes)
	}
	if out, _ := d1.saru("events"); strings.Contains(out, "restart saru") || strings.Contains(out, "another program") {
		t.Errorf("the reload was not simply applied:\n%s", out)
	}
}

func TestRoutedSharesHaveInterfacesInCommon(t *testing.T) {
	const second = "[[share]]\nid = 2\nmode = \"routed\"\ntarget = \"local\"\naddresses = [\"192.0.2.20\"]\nprobe_ports = [80]\n"
	l := newRoutedLab(t, 1, second)
	l.editConfig("[share]\n", "[[share]]\n")
	d1, both := l.nodes[0], "192.0.2.10 192.0.2.20"
	d1.start()
	d1.awaitRoutes(routedVIP, both)
	for path, want := range map[string]int{"/fit": 503, "/fit?share=1": 200, "/fit?share=2": 503, "/fit?share=3": 404} {
		if code, body := d1.getFromMetricsPort(path); code != want {
			t.Errorf("GET %s: %d %q, want %d", path, code, body, want)
		}
	}
	d1.acceptConnections()
	d1.awaitRoutes(both, both)
	l.must(d1.command("drain"))
	d1.awaitRoutes("", both)

	// A crash leaves everything, and the next run removes what it does not need.
	d1.kill()
	l.editConfig(second, "")
	d1.start()
	d1.awaitRoutes(routedVIP, routedVIP)
	if left := l.run(d1.ns, "ip route show table all") + l.run(d1.ns, "nft list tables"); strings.Contains(left, "192.0.2.20") || strings.Contains(left, "saru-2") {
		t.Errorf("share 2 has left traces:\n%s", left)
	}
	d1.kill()
	l.editConfig(routedShareKeys, "")
	d1.start()
	d1.awaitRouted("runs", func(*api.Status) bool { return true })
	d1.checkRoutedKernelIsClean()
}

func TestWaitingRoutedShareIsNotFit(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	d1 := l.nodes[0]
	d1.exec("ip", "addr", "del", d1.addr+"/24", "dev", "eth0")
	d1.start()
	d1.awaitRouted("waits", func(st *api.Status) bool { return st.State == api.StateWaiting })
	if code, body := d1.getFromMetricsPort("/fit"); code != 503 || body != "share 1: waiting\n" {
		t.Errorf("GET /fit: %d %q", code, body)
	}
	var report ownership.Report
	l.must(control.NewClient(l.dir+"/d1.sock").Get(t.Context(), "/ownership", &report))
	if len(report.RoutedShares) != 1 || report.RoutedShares[0].Addresses[0].Addr().String() != routedVIP {
		t.Errorf("syncd is told %+v", report)
	}
	d1.exec("ip", "addr", "add", d1.addr+"/24", "dev", "eth0")
	testnet.Await(t, "the director is fit", func() bool { code, _ := d1.getFromMetricsPort("/fit"); return code == 200 })
}

func TestTrackersCountInModeRouted(t *testing.T) {
	t.Parallel()
	for effect, lastResort := range map[string]string{"degrade": routedVIP, "close": ""} {
		t.Run(effect, func(t *testing.T) {
			l := newRoutedLab(t, 1, "")
			d1, file := l.nodes[0], l.dir+"/state"
			l.must(os.WriteFile(file, []byte("0\n"), 0o600))
			l.editConfig("[timing]", fmt.Sprintf("[[track]]\nname = \"app\"\nfile = %q\neffect = %q\n[timing]", file, effect))
			l.startReady()
			l.must(os.WriteFile(file, []byte("1\n"), 0o600))
			d1.awaitRouteState("degraded", "app")
			d1.awaitRoutes("", lastResort)
			l.must(os.WriteFile(file, []byte("0\n"), 0o600))
			d1.awaitRoutes(routedVIP, routedVIP)
		})
	}
}

// Under anycast the better director is at another site, and only the routers know it.
func TestLoneRoutedDirectorHeedsTrackerWithLongFall(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	d1, flag := l.nodes[0], l.dir+"/flag"
	l.editConfig("[timing]", fmt.Sprintf("[[track]]\nname = 'app'\ncommand = 'test ! -e %s'\ninterval = '1s'\nfall = 3\nrise = 2\n[timing]", flag))
	l.startReady()
	l.must(os.WriteFile(flag, nil, 0o600))
	d1.awaitRouteState("degraded", "app")
	d1.awaitRoutes("", routedVIP)
}

func TestRoutedDirectorProbesItsOwnServer(t *testing.T) {
	need.Long(t)
	l := newRoutedLab(t, 1, "probe_ports = [80]")
	l.editConfig(`["192.0.2.10"]`, allRoutedVIPs)
	d1 := l.nodes[0]
	d1.exec("sysctl", "-qw", "net.ipv4.conf.all.rp_filter=1")
	d1.start()
	d1.awaitRouteState("joining", "its own connections to 192.0.2.10:80 are not answered")
	server := d1.acceptConnections()
	d1.awaitRoutes(allRoutedVIPsText, allRoutedVIPsText)
	if out, _ := d1.saru("events", "--verbose"); strings.Contains(out, "recovering") {
		t.Errorf("a first start had to recover:\n%s", out)
	}
	server.Close()
	d1.awaitRouteState("degraded", "are not answered")
	d1.awaitRoutes("", allRoutedVIPsText)
	d1.acceptConnections()
	repairedAt := time.Now()
	d1.awaitRoutes(allRoutedVIPsText, allRoutedVIPsText)
	if waited := time.Since(repairedAt); waited < 10*time.Second {
		t.Errorf("ready again after %v", waited)
	}
	if st, err := d1.status(); err != nil || st.Share.Route.Packets != 0 || st.Share.Route.Probe != "answered" {
		t.Errorf("the route is %+v (%v); want answered probes, which are no clients' packets", st.Share.Route, err)
	}
}

func TestReadyDirectorWithoutPacketsIsNamed(t *testing.T) {
	need.Long(t)
	l := newRoutedLab(t, 2, "")
	d1 := l.nodes[0]
	l.startReady()
	l.routeTo(d1)
	l.sendStream(200)
	d1.await(hasProblem(fault.SourceRouters.String(), "d2"))
	l.routeTo(l.nodes[1])
	d1.await(isHealthy, directorsServe(2, 2))
}

func TestDirectorsThatDifferInModeAreNamed(t *testing.T) {
	l := newRoutedLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.editOwnConfig(`mode = "routed"`, "mode = \"single\"\ninterface = \"eth0\"")
	d2.editOwnConfig("route.hold = \"4s\"\nroute.linger = \"1s\"", "")
	l.startEach()
	d1.awaitRoutes(routedVIP, routedVIP)
	for _, n := range l.nodes {
		n.awaitRoutedProblem("share.mode differs: routed on d1; single on d2")
	}
}

func TestWitnessShowsRoutesOfDirectors(t *testing.T) {
	l := newRoutedLab(t, 3, "")
	l.editConfig("[timing]", "quorum = \"majority\"\nvoters = [\"d1\", \"d2\", \"d3\"]\n[timing]")
	d1, witness := l.nodes[0], l.nodes[2]
	witness.editOwnConfig("[timing]", "role = \"witness\"\n[timing]")
	witness.editOwnConfig(routedShareKeys, "")
	l.startEach()
	d1.await(isHealthy, directorsServe(2, 2))
	witness.await(isHealthy, directorsServe(2, 2))
	l.must(witness.command("drain", "d1"))
	witness.await(hasLevel(verdict.Degraded), directorsServe(1, 2))
	if out, _ := witness.saru("status"); !regexp.MustCompile(`d1 +10.1.1.2 +drained +last resort`).MatchString(out) {
		t.Errorf("the witness shows:\n%s", out)
	}
}

func TestFailedStartLeavesTheLastResortInPlace(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	d1 := l.nodes[0]
	l.startReady()
	d1.kill()
	var gossipPort net.Listener
	l.must(inNamespace(d1.ns, func() (err error) { gossipPort, err = net.Listen("tcp", d1.addr+":7946"); return err }))
	if d1.start(); d1.wait() == 0 {
		t.Fatal("saru has started although its port is taken")
	}
	d1.awaitRoutes("", routedVIP)

	l.must(gossipPort.Close())
	l.startReady()
	d1.signal(syscall.SIGTERM)
	d1.wait()
	d1.checkRoutedKernelIsClean()
}

func TestHeadlineSaysWhetherTheRoutersSendPackets(t *testing.T) {
	l := newRoutedLab(t, 2, "")
	l.startReady()
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.awaitStatusText("healthy: 2 of 2 directors serve; no client's packets arrive")
	l.routeTo(d1)
	l.sendStream(1)
	d2.awaitRouted("sees d1's packets", func(st *api.Status) bool { return !strings.Contains(st.ClusterVerdict().Headline(), "packets") })
}
