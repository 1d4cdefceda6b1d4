package routed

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
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
	"saru/test/lib/testnet"
)

const routedShareKeys = "addresses = [\"192.0.2.10\"]\nmode = \"routed\"\ntarget = \"local\"\nroute.hold = \"4s\"\nroute.linger = \"1s\""

const singleShareKeys = "mode = \"single\"\ninterface = \"eth0\"\ntarget = \"local\"\naddresses = [\"192.0.2.10\"]"

func TestRoutedAndLANSharesRunInOneProcess(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 1, "[[share]]\nid = 2\nmode = \"single\"\ninterface = \"eth0\"\ntarget = \"local\"\naddresses = [\"10.1.1.100\"]\n")
	l.EditConfig("[share]\n", "[[share]]\n")
	d1 := l.Nodes[0]
	d1.AcceptConnections()
	l.RouteTo(d1)
	d1.Start()
	d1.Await(sarulab.IsHealthy)
	d1.AwaitRoutes(sarulab.RoutedVIP, sarulab.RoutedVIP)
	for _, command := range []string{"weight 5", "freeze", "unfreeze", "drain", "undrain", "status", "status --verbose"} {
		// The last director of a LAN has nobody to drain to.
		if out, err := d1.Saru(strings.Fields(command)...); err != nil && command != "drain" {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
	}
	d1.Await(sarulab.IsHealthy)
	l.Must(l.ConnectTo(sarulab.RoutedVIP))
	l.Must(l.ConnectTo("10.1.1.100"))
	d1.Signal(syscall.SIGTERM)
	d1.Wait()
	checkRoutedKernelIsClean(d1)
}

func TestCrashedDirectorChangesToAndFromModeRouted(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 1, "")
	d1 := l.Nodes[0]
	d1.AcceptConnections()
	l.RouteTo(d1)
	l.StartReady()
	for _, change := range [][2]string{{routedShareKeys, singleShareKeys}, {singleShareKeys, routedShareKeys}} {
		d1.Kill()
		l.EditConfig(change[0], change[1])
		d1.Start()
		d1.Await(sarulab.IsHealthy)
		l.Must(l.ConnectTo(sarulab.RoutedVIP))
		if change[1] == singleShareKeys {
			d1.AwaitRoutes("gone", "gone")
		}
	}
	d1.AwaitRoutes(sarulab.RoutedVIP, sarulab.RoutedVIP)
	if left := l.RunIn(d1.NS, "nft list tables") + d1.AddressesOn("lo"); strings.Contains(left, sarulab.RoutedVIP) || strings.Contains(left, "table") {
		t.Errorf("mode single has left traces:\n%s", left)
	}
}

func TestSilentPingNodeOnlyWarnsInModeRouted(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 1, "")
	l.EditConfig("[timing]", "ping = [\"10.1.100.2\"]\n[timing]")
	d1 := l.Nodes[0]
	l.StartReady()
	l.Script(l.Client, "sysctl -qw net.ipv4.icmp_echo_ignore_all=1")
	d1.Await(sarulab.HasProblem("ping", "d1"))
	d1.AwaitRoutes(sarulab.RoutedVIP, sarulab.RoutedVIP)
	l.Script(l.Client, "sysctl -qw net.ipv4.icmp_echo_ignore_all=0")
	d1.Await(sarulab.IsHealthy)
}

func TestNotifyFollowsRouteWithoutElection(t *testing.T) {
	need.Long(t)
	l := sarulab.NewRoutedNetwork(t, 1, "")
	d1, file := l.Nodes[0], l.Dir+"/calls"
	l.Must(os.WriteFile(l.Dir+"/record", fmt.Appendf(nil, "#!/bin/sh\necho $SARU_EVENT $SARU_STATE >>%s\n", file), 0o700))
	l.EditConfig("[timing]", fmt.Sprintf("[notify]\nrun = %q\n[timing]", l.Dir+"/record"))
	syncd := d1.StartStubSyncd()
	l.StartReady()
	syncd.Hangs.Store(true)
	d1.AwaitRoutes("", sarulab.RoutedVIP)
	awaitCalls := func(want string) {
		testnet.Await(t, "the program gets "+want, func() bool { b, _ := os.ReadFile(file); return strings.Contains(string(b), want) })
	}
	awaitCalls("degraded degraded\n")
	syncd.Hangs.Store(false)
	awaitCalls("recovered ready\n")
}

func TestRoutedDirectorWithBlindCheckdIsLastResort(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 1, "")
	l.EditConfig("/nonexistent", l.Dir+"/checkd.sock")
	var isBlind atomic.Bool
	ln, err := net.Listen("unix", l.Dir+"/checkd.sock")
	l.Must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(checkdapi.Summary{ReachesNoServer: isBlind.Load()})
	})}
	l.GoUntilCleanup(func() { server.Close() }, func() { server.Serve(ln) })
	d1 := l.Nodes[0]
	l.StartReady()
	isBlind.Store(true)
	d1.AwaitRouteState("degraded", "it reaches no real server")
	d1.AwaitRoutes("", sarulab.RoutedVIP)
	d1.Await(sarulab.HasLevel(verdict.NotServed))
	isBlind.Store(false)
	d1.AwaitRoutes(sarulab.RoutedVIP, sarulab.RoutedVIP)
}

func TestRoutedDirectorRunsBesideReleasedOne(t *testing.T) {
	need.Long(t)
	old, l := released.Binaries(t, released.Newest).Saru, sarulab.NewRoutedNetwork(t, 2, "")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d2.EditOwnConfig(routedShareKeys, singleShareKeys)
	d2.StartProgram(old)
	d2.AwaitStatus("serves", func(st *api.Status) bool { return st.Share.OpenBuckets > 0 })
	d1.Start()
	d1.AwaitRoutes(sarulab.RoutedVIP, sarulab.RoutedVIP)
	d1.Await(sarulab.HasProblem("director_not_ready", "d2"), sarulab.HasMember(1, "d2", func(m api.MemberStatus) bool { return m.State == "foreign" }))
	d2.AwaitStatus("still serves", func(st *api.Status) bool { return st.Share.OpenBuckets > 0 && len(st.Members) == 2 })
}

// A routed director of each version knows of the other's route, and can drain it.
func TestRoutedClusterHasDirectorsOfTwoVersions(t *testing.T) {
	need.Long(t)
	l := sarulab.NewRoutedNetwork(t, 2, "")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Start()
	d2.StartRelease(released.Newest)
	for from, to := range map[*sarulab.Node]*sarulab.Node{d1: d2, d2: d1} {
		from.Await(sarulab.IsHealthy, sarulab.DirectorsServe(2, 2))
		from.AwaitGossip(to.Name)
		l.Must(from.Command("drain", to.Name))
		to.AwaitRoutes("", sarulab.RoutedVIP)
		from.Await(sarulab.DirectorsServe(1, 2))
		l.Must(from.Command("undrain", to.Name))
		to.AwaitRoutes(sarulab.RoutedVIP, sarulab.RoutedVIP)
	}
}
