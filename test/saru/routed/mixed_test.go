package main

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	checkdapi "saru/internal/checkd/api"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/need"
	"saru/test/released"
	"saru/test/testnet"
)

const routedShareKeys = "addresses = [\"192.0.2.10\"]\nmode = \"routed\"\ntarget = \"local\"\nroute.hold = \"4s\"\nroute.linger = \"1s\""

const singleShareKeys = "mode = \"single\"\ninterface = \"eth0\"\ntarget = \"local\"\naddresses = [\"192.0.2.10\"]"

func TestRoutedAndLANSharesRunInOneProcess(t *testing.T) {
	l := newRoutedLab(t, 1, "[[share]]\nid = 2\nmode = \"single\"\ninterface = \"eth0\"\ntarget = \"local\"\naddresses = [\"10.1.1.100\"]\n")
	l.editConfig("[share]\n", "[[share]]\n")
	d1 := l.nodes[0]
	d1.acceptConnections()
	l.routeTo(d1)
	d1.start()
	d1.await(isHealthy)
	d1.awaitRoutes(routedVIP, routedVIP)
	for _, command := range []string{"weight 5", "freeze", "unfreeze", "drain", "undrain", "status", "status --verbose"} {
		// The last director of a LAN has nobody to drain to.
		if out, err := d1.saru(strings.Fields(command)...); err != nil && command != "drain" {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
	}
	d1.await(isHealthy)
	l.must(l.connectTo(routedVIP))
	l.must(l.connectTo("10.1.1.100"))
	d1.signal(syscall.SIGTERM)
	d1.wait()
	d1.checkRoutedKernelIsClean()
}

func TestCrashedDirectorChangesToAndFromModeRouted(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	d1 := l.nodes[0]
	d1.acceptConnections()
	l.routeTo(d1)
	l.startReady()
	for _, change := range [][2]string{{routedShareKeys, singleShareKeys}, {singleShareKeys, routedShareKeys}} {
		d1.kill()
		l.editConfig(change[0], change[1])
		d1.start()
		d1.await(isHealthy)
		l.must(l.connectTo(routedVIP))
		if change[1] == singleShareKeys {
			d1.awaitRoutes("gone", "gone")
		}
	}
	d1.awaitRoutes(routedVIP, routedVIP)
	if left := l.run(d1.ns, "nft list tables") + d1.addressesOn("lo"); strings.Contains(left, routedVIP) || strings.Contains(left, "table") {
		t.Errorf("mode single has left traces:\n%s", left)
	}
}

func TestSilentPingNodeOnlyWarnsInModeRouted(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	l.editConfig("[timing]", "ping = [\"10.1.100.2\"]\n[timing]")
	d1 := l.nodes[0]
	l.startReady()
	l.script(l.client, "sysctl -qw net.ipv4.icmp_echo_ignore_all=1")
	d1.await(hasProblem("ping", "d1"))
	d1.awaitRoutes(routedVIP, routedVIP)
	l.script(l.client, "sysctl -qw net.ipv4.icmp_echo_ignore_all=0")
	d1.await(isHealthy)
}

func TestNotifyFollowsRouteWithoutElection(t *testing.T) {
	need.Long(t)
	l := newRoutedLab(t, 1, "")
	d1, file := l.nodes[0], l.dir+"/calls"
	l.must(os.WriteFile(l.dir+"/record", fmt.Appendf(nil, "#!/bin/sh\necho $SARU_EVENT $SARU_STATE >>%s\n", file), 0o700))
	l.editConfig("[timing]", fmt.Sprintf("[notify]\nrun = %q\n[timing]", l.dir+"/record"))
	syncd := d1.startStubSyncd()
	l.startReady()
	syncd.hangs.Store(true)
	d1.awaitRoutes("", routedVIP)
	awaitCalls := func(want string) {
		testnet.Await(t, "the program gets "+want, func() bool { b, _ := os.ReadFile(file); return strings.Contains(string(b), want) })
	}
	awaitCalls("degraded degraded\n")
	syncd.hangs.Store(false)
	awaitCalls("recovered ready\n")
}

func TestRoutedDirectorWithBlindCheckdIsLastResort(t *testing.T) {
	l := newRoutedLab(t, 1, "")
	l.editConfig("/nonexistent", l.dir+"/checkd.sock")
	var isBlind atomic.Bool
	ln, err := net.Listen("unix", l.dir+"/checkd.sock")
	l.must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(checkdapi.Summary{ReachesNoServer: isBlind.Load()})
	})}
	l.goUntilCleanup(func() { server.Close() }, func() { server.Serve(ln) })
	d1 := l.nodes[0]
	l.startReady()
	isBlind.Store(true)
	d1.awaitRouteState("degraded", "it reaches no real server")
	d1.awaitRoutes("", routedVIP)
	d1.await(hasLevel(verdict.NotServed))
	isBlind.Store(false)
	d1.awaitRoutes(routedVIP, routedVIP)
}

func TestRoutedDirectorRunsBesideReleasedOne(t *testing.T) {
	need.Long(t)
	t.Parallel()
	// Version 0.1.0 has no mode single.
	released.Since(released.V020).ForEach(t, func(t *testing.T, r released.Release) {
		old, l := released.Binaries(t, r).Saru, newRoutedLab(t, 2, "")
		d1, d2 := l.nodes[0], l.nodes[1]
		d2.editOwnConfig(routedShareKeys, singleShareKeys)
		d2.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old)
		d2.awaitRouted("serves", func(st *api.Status) bool { return st.Share.OpenBuckets > 0 })
		d1.start()
		d1.awaitRoutes(routedVIP, routedVIP)
		d1.await(hasProblem("director_not_ready", "d2"), hasMember(1, "d2", func(m api.MemberStatus) bool { return m.State == "foreign" }))
		d2.awaitRouted("still serves", func(st *api.Status) bool { return st.Share.OpenBuckets > 0 && len(st.Members) == 2 })
	})
}

// A routed director of each version knows of the other's route, and can drain it.
func TestRoutedClusterHasDirectorsOfTwoVersions(t *testing.T) {
	need.Long(t)
	released.Since(released.V030).ForEach(t, func(t *testing.T, r released.Release) {
		l := newRoutedLab(t, 2, "")
		d1, d2 := l.nodes[0], l.nodes[1]
		d1.start()
		d2.startRelease(r)
		for from, to := range map[*node]*node{d1: d2, d2: d1} {
			from.await(isHealthy, directorsServe(2, 2))
			from.awaitGossip(to.name)
			l.must(from.command("drain", to.name))
			to.awaitRoutes("", routedVIP)
			from.await(directorsServe(1, 2))
			l.must(from.command("undrain", to.name))
			to.awaitRoutes(routedVIP, routedVIP)
		}
	})
}
