package modes

import (
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// A staleRouter is a pair behind a router that ignores announcements, and keeps its entries for hours.
type staleRouter struct {
	*sarulab.ProbedCluster
	// target is the director whose MAC the router has.
	target, other *sarulab.Node
}

// startCalledPair starts a pair behind a router, whose client keeps calling.
func startCalledPair(t *testing.T, mode string, ipv6 bool) staleRouter {
	s := staleRouter{ProbedCluster: sarulab.NewProbedCluster(t, sarulab.ProbedOptions{ShareKeys: "mode = '" + mode + "'", Routed: true, IPv6: ipv6})}
	s.target, s.other = s.Nodes[0], s.Nodes[1]
	s.target.Start()
	s.AwaitAllClientsServed()
	s.other.Start()
	s.AwaitHealthEverywhere(verdict.Healthy, sarulab.DirectorsServe(2, 2))
	s.KeepCalling(s.Client, "", s.Addrs.VIP, 80)
	return s
}

func newStaleRouter(t *testing.T, mode string, ipv6 bool) staleRouter {
	s := startCalledPair(t, mode, ipv6)
	s.RunIn(s.NeighbourNS, "sysctl -qw net.ipv4.conf.eth0.drop_gratuitous_arp=1 net.ipv6.conf.eth0.drop_unsolicited_na=1 "+
		"net.ipv4.neigh.eth0.base_reachable_time_ms=14400000 net.ipv6.neigh.eth0.base_reachable_time_ms=14400000")
	s.askAgain()
	return s
}

// askAgain makes the router resolve the virtual IP anew.
func (s staleRouter) askAgain() { s.AwaitAllClientsServed() }

func (s staleRouter) routerMAC() string {
	return strings.Fields(s.RunIn(s.NeighbourNS, "ip -br link show eth0"))[2]
}

func (s staleRouter) checkServed(when string) {
	s.Helper()
	s.EventuallyWithin(2*time.Second, "clients are served "+when, s.FindUnservedClient)
}

// checkOutageIsNamed checks the verdict of the remaining director, before and after the router asks again.
func (s staleRouter) checkOutageIsNamed() {
	s.Helper()
	s.other.AwaitHealth(verdict.NotServed, sarulab.DirectorsServe(0, 2))
	s.other.AwaitExit("health", 2, s.routerMAC())
	s.askAgain()
	s.other.AwaitHealth(verdict.Degraded, sarulab.DirectorsServe(1, 2))
}

// checkConnectionIsCounted opens a connection to the target's port 7, and looks for it in the status.
func (s staleRouter) checkConnectionIsCounted() {
	s.Helper()
	var c net.Conn
	s.Must(sarulab.InNamespace(s.Client, func() (err error) {
		c, err = net.DialTimeout("tcp", net.JoinHostPort(s.Addrs.VIP, "7"), time.Second)
		return err
	}))
	defer c.Close()
	client := s.target.AwaitGossip()
	client.CountsConns = true
	s.EventuallyWithin(5*time.Second, "the connection is counted", func() string {
		st, err := client.Status(s.Context(), "")
		if err != nil || st.OpenConns == nil || *st.OpenConns == 0 {
			return fmt.Sprintf("no connection is counted (%v)", err)
		}
		return ""
	})
}

func forEachStaleRouter(t *testing.T, short string, test func(s staleRouter)) {
	for _, name := range []string{"forward", "spread", "forward-IPv6", "spread-IPv6"} {
		t.Run(name, func(t *testing.T) {
			if name != short {
				need.LongCase(t)
			}
			t.Parallel()
			mode, ipv6 := strings.CutSuffix(name, "-IPv6")
			test(newStaleRouter(t, mode, ipv6))
		})
	}
}

func TestDrainFailsWhileRouterStillSendsClients(t *testing.T) {
	forEachStaleRouter(t, "spread", func(s staleRouter) {
		server := s.Listen(s.target.NS, "tcp", ":7")
		defer server.Close()
		out, err := s.target.Saru("drain", "--wait", "0s")
		if err == nil || !strings.Contains(out, s.routerMAC()) {
			s.Fatalf("the drain does not name the router: %v, %s", err, out)
		}
		s.checkServed("through the drained director")
		s.other.AwaitExit("health", 1, s.routerMAC())
		if strings.Contains(s.ShareKeys, "spread") {
			s.checkConnectionIsCounted()
		}
		s.target.SetLink(false)
		s.checkOutageIsNamed()
	})
}

func TestStopServesOnAndFailsWhileRouterStillSendsClients(t *testing.T) {
	forEachStaleRouter(t, "forward", func(s staleRouter) {
		s.target.Signal(syscall.SIGTERM)
		time.Sleep(6 * time.Second)
		s.checkServed("during the stop")
		if code := s.target.Wait(); code != 1 || s.target.CountLogText(s.routerMAC()) == 0 {
			s.Errorf("the stop ends with status %d, or its log does not name the router", code)
		}
		s.CheckKernelIsClean(s.target)
		s.checkOutageIsNamed()
	})
}

// The former master forwards for as long as the router sends to it, whoever leads.
func TestDrainEndsWhenRouterAsksAgain(t *testing.T) {
	s := newStaleRouter(t, "forward", false)
	drained := make(chan error, 1)
	go func() { drained <- s.target.Command("drain", "--wait", "0s") }()
	s.target.AwaitLANFault(s.routerMAC())
	s.checkServed("under the next master")
	if len(drained) > 0 {
		t.Fatalf("the drain has ended early: %v", <-drained)
	}
	s.askAgain()
	s.Must(<-drained)
	s.target.AwaitLANFault()
	s.StopCleanly(s.target)
	s.checkServed("after the stop")
	s.other.AwaitHealth(verdict.Degraded, sarulab.DirectorsServe(1, 2))
}

func TestStopServesOnLongAfterDrainBegan(t *testing.T) {
	need.Long(t)
	t.Parallel()
	s := newStaleRouter(t, "forward", false)
	drained := make(chan error, 1)
	go func() { drained <- s.target.Command("drain", "--wait", "0s") }()
	s.target.AwaitLANFault(s.routerMAC())
	// The drain is then older than a stop's patience.
	time.Sleep(8 * time.Second)
	s.target.Signal(syscall.SIGTERM)
	time.Sleep(4 * time.Second)
	s.checkServed("during the stop")
	s.askAgain()
	if code := s.target.Wait(); code != 0 {
		t.Errorf("the stop ends with status %d", code)
	}
	<-drained
}

// plugStaleSender adds a host that keeps calling the target's MAC from the address source.
func (s staleRouter) plugStaleSender(source string) (unplug func()) {
	host := s.NewNS()
	s.Plug(host, "br0", "stale", "10.9.0.9")
	s.RunIn(host, "ip addr replace "+source+"/32 dev eth0")
	s.RunIn(host, "ip neigh add "+sarulab.VIP4+" dev eth0 lladdr "+s.target.MACOf("eth0"))
	s.KeepCalling(host, source, sarulab.VIP4, 80)
	return func() { s.RunIn(host, "ip link set eth0 down") }
}

func (s staleRouter) checkNoOutageIsReported(by *sarulab.Node) {
	s.Helper()
	by.AwaitHealth(verdict.Degraded, sarulab.DirectorsServe(1, 2))
	for end := time.Now().Add(6 * time.Second); time.Now().Before(end); time.Sleep(sarulab.Pace.PollInterval) {
		if st, err := by.Status(); err != nil || st.ClusterVerdict().Level == verdict.NotServed {
			s.Fatalf("although no client is cut off: %v, %+v", err, st.ClusterVerdict())
		}
	}
}

func TestSuccessfulStopLeavesNoAlarm(t *testing.T) {
	t.Parallel()
	s := startCalledPair(t, "forward", false)
	unplug := s.plugStaleSender("10.9.0.9")
	s.target.Signal(syscall.SIGTERM)
	s.other.AwaitStatusText("still sends packets")
	// The other director looks at the reports once a second.
	time.Sleep(time.Second)
	unplug()
	if code := s.target.Wait(); code != 0 {
		t.Fatalf("the stop ends with status %d", code)
	}
	s.checkNoOutageIsReported(s.other)
}

func TestSecondRouterCutsOffOnlySomeClients(t *testing.T) {
	need.Long(t)
	t.Parallel()
	s := startCalledPair(t, "forward", false)
	s.plugStaleSender("198.51.100.77")
	s.target.SetLink(false)
	s.other.AwaitExit("health", 2, "some clients of")
	s.other.AwaitHealth(verdict.NotServed, sarulab.DirectorsServe(1, 2))
}

func TestFailoverWorksOnceRouterAsksAgain(t *testing.T) {
	s := newStaleRouter(t, "forward", false)
	s.target.SetLink(false)
	s.checkOutageIsNamed()
}

// Neither probes, nor the frames that the master forwards, nor a stray packet may hold a drain or a stop.
func TestDrainAndStopAreQuickBehindRouterThatFollows(t *testing.T) {
	for _, mode := range []string{"forward", "spread"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			s := startCalledPair(t, mode, false)
			stray := s.NewNS()
			s.Plug(stray, "br0", "stray", "10.9.0.9")
			s.RunIn(stray, "ip neigh add "+sarulab.VIP4+" dev eth0 lladdr "+s.target.MACOf("eth0"))
			checkQuick := func(what string, do func()) {
				t.Helper()
				began := time.Now()
				late := time.AfterFunc(500*time.Millisecond, func() { _ = sarulab.DialFromWithin(stray, sarulab.VIP4, 100*time.Millisecond) })
				defer late.Stop()
				do()
				if took := time.Since(began); took > 6*time.Second {
					t.Errorf("the %s took %v", what, took)
				} else {
					t.Logf("the %s took %v", what, took)
				}
			}
			checkQuick("drain", func() { s.Must(s.target.Command("drain", "--wait", "0s")) })
			s.Must(s.target.Command("undrain"))
			s.AwaitHealthEverywhere(verdict.Healthy)
			checkQuick("stop", func() { s.StopCleanly(s.target) })
			s.target.Start()
			s.AwaitHealthEverywhere(verdict.Healthy, sarulab.DirectorsServe(2, 2))
			s.other.Kill()
			s.other.SetLink(false)
			s.checkNoOutageIsReported(s.target)
			checkQuick("last stop", func() { s.StopCleanly(s.target) })
		})
	}
}
