package fitness

import (
	"net"
	"strings"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// keepBusy sends so many packets over the director's loopback that it takes only glances at handshakes.
func keepBusy(n *sarulab.Node) {
	c := n.ListenPacket(n.NS, "udp4", "127.0.0.1:0")
	n.Must(c.SetDeadline(time.Now().Add(5 * time.Minute)))
	n.GoUntilCleanup(func() { c.Close() }, func() {
		for range time.Tick(20 * time.Millisecond) {
			for range 200 {
				if _, err := c.WriteTo(nil, c.LocalAddr()); err != nil {
					return
				}
			}
		}
	})
}

func hasAnsweredClients(st *api.Status) bool { return st.HandshakeCountByOutcome["completed"] >= 30 }

const deleteRule = "nft delete table inet mistake"

// An unknownCause fails the remote client at d1, in a way that neither a probe nor any other check sees.
type unknownCause struct{ keys, client, vip, begin, end string }

func checkUnknownCause(t *testing.T, c unknownCause) {
	t.Parallel()
	l := sarulab.NewRemoteClientLAN(t, 2, c.keys)
	l.StartHealthy()
	l.KeepCalling(l.Host, c.client, c.vip, 80)
	checkUnansweredClientsAreReported(l.Lab, c.begin, c.end)
}

func checkUnansweredClientsAreReported(l *sarulab.Lab, begin, end string) {
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Await(hasAnsweredClients)
	l.Must(d1.Sh(begin))
	began := time.Now()
	d2.AwaitVerdict(verdict.Degraded, "handshakes d1")
	took := time.Since(began)
	l.Logf("d2 knows after %v", took)
	if took > 10*time.Second {
		l.Error("that is too late")
	}
	l.Must(d1.Sh(end))
	d2.AwaitVerdict(verdict.Healthy)
}

// The check of the default route finds nothing wrong with a route to a dead router.
const misleadDefaultRoute, restoreDefaultRoute = "ip route replace default via 10.9.0.77", "ip route replace default via 10.9.0.9"

func TestUnansweredClientsAreReportedWithoutKnownCause(t *testing.T) {
	checkUnknownCause(t, unknownCause{"mode = 'forward'", sarulab.RemoteClient4, sarulab.VIP4, misleadDefaultRoute, restoreDefaultRoute})
}

func TestUnansweredClientsOfLastDirectorAreAnOutage(t *testing.T) {
	t.Parallel()
	l := sarulab.NewRemoteClientLAN(t, 2, "mode = 'forward'")
	l.StartHealthy()
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.StopCleanly(d2)
	l.KeepCalling(l.Host, sarulab.RemoteClient4, sarulab.VIP4, 80)
	d1.Await(hasAnsweredClients)
	l.Must(d1.Sh(sarulab.AddRule("input", "tcp dport 80 drop")))
	d1.AwaitLevel(verdict.NotServed)
	l.Must(d1.Sh(deleteRule))
	d1.AwaitLevel(verdict.Degraded)
}

func TestUnansweredClientsAreReportedInAllModes(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const blackHole = " blackhole " + sarulab.RemoteClient6
	for name, c := range map[string]unknownCause{
		"owner":      {sarulab.OwnerKeys, sarulab.RemoteClient4, sarulab.VIP4, misleadDefaultRoute, restoreDefaultRoute},
		"black hole": {"mode = 'flood'", sarulab.RemoteClient6, sarulab.VIP6, "ip route add" + blackHole, "ip route del" + blackHole},
		"refusal":    {"mode = 'forward'", sarulab.RemoteClient4, sarulab.VIP4, sarulab.AddRule("input", "ip saddr "+sarulab.RemoteClient4+" reject with tcp reset"), deleteRule},
	} {
		t.Run(name, func(t *testing.T) { checkUnknownCause(t, c) })
	}
	t.Run("busy", func(t *testing.T) {
		t.Parallel()
		l := sarulab.NewRemoteClientLAN(t, 2, sarulab.OwnerKeys)
		l.StartHealthy()
		keepBusy(l.Nodes[0])
		l.KeepCalling(l.Host, sarulab.RemoteClient4, sarulab.VIP4, 80)
		l.CheckVerdictStays(10*time.Second, verdict.Healthy)
		checkUnansweredClientsAreReported(l.Lab, misleadDefaultRoute, restoreDefaultRoute)
	})
	t.Run("routed", func(t *testing.T) {
		l := newCalledRoutedNetwork(t, "probe_ports = [80]")
		checkUnansweredClientsAreReported(l.Lab, "ip rule add to 10.1.100.0/24 prohibit", "ip rule del to 10.1.100.0/24 prohibit")
	})
}

func newCalledRoutedNetwork(t *testing.T, keys string) *sarulab.RoutedNetwork {
	l := sarulab.NewRoutedNetwork(t, 2, keys)
	t.Cleanup(l.StartNameServers("tcp4", ":80").Close)
	l.StartReady()
	l.RouteTo(l.Nodes[0])
	l.KeepCalling(l.Client, "", sarulab.RoutedVIP, 80)
	return l
}

func TestAnsweredClientsOutrankBlockedProbes(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, c := range map[string]struct{ keys, action string }{
		"single": {sarulab.OwnerKeys, "reject with tcp reset"},
		"flood":  {"mode = 'flood'", "drop"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := sarulab.NewRemoteClientLAN(t, 2, c.keys)
			d1 := l.Nodes[0]
			l.StartHealthy()
			l.KeepCalling(l.Host, sarulab.RemoteClient4, sarulab.VIP4, 80)
			d1.Await(hasAnsweredClients, sarulab.AnswersClients)
			l.Must(d1.Sh(sarulab.AddRule("input", "tcp dport 80 ip saddr != "+sarulab.RemoteClient4+" "+c.action)))
			checkClientsStay(l.Lab, 10*time.Second)
			l.Nodes[1].AwaitVerdict(verdict.Degraded, "probes_blocked d1")

			l.Must(d1.Sh(sarulab.AddRule("input", "tcp dport 80 "+c.action)))
			l.AwaitBuckets("the probes count again when clients fail too", sarulab.ServedWithout(d1))
		})
	}
	t.Run("one port", func(t *testing.T) {
		t.Parallel()
		l := sarulab.NewClientLAN(t, 2, "mode = 'single'\nprefer = ['d1']\nprobe_ports = [80, 81]")
		t.Cleanup(l.StartNameServers("tcp", ":81").Close)
		l.StartHealthy()
		l.KeepCalling(l.Host, "", sarulab.VIP4, 81)
		l.Nodes[0].Await(hasAnsweredClients, sarulab.AnswersClients)
		l.Must(l.Nodes[0].Sh(sarulab.AddRule("input", "tcp dport 81 ip saddr != 10.9.0.9 drop")))
		checkClientsStay(l.Lab, 15*time.Second)
		l.Nodes[1].AwaitVerdict(verdict.Degraded, "services_unanswered d1")
	})
	t.Run("routed", func(t *testing.T) {
		l := newCalledRoutedNetwork(t, "probe_ports = [80]")
		l.Nodes[0].Await(hasAnsweredClients)
		l.Must(l.Nodes[0].Sh(sarulab.AddRule("input", "iif lo tcp dport 80 drop")))
		checkClientsStay(l.Lab, 8*time.Second)
		l.Nodes[1].AwaitVerdict(verdict.Degraded, "probes d1")
	})
}

// checkClientsStay fails the test if a director is degraded, or says "not served", within that time.
func checkClientsStay(l *sarulab.Lab, d time.Duration) {
	l.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		for _, n := range l.Nodes {
			st, err := n.Status()
			l.Must(err)
			if v := st.ClusterVerdict(); v.Level == verdict.NotServed || st.State != "ready" {
				l.Fatalf("%s is %s: %s", n.Name, st.State, v.Reason())
			}
		}
	}
}

func TestScansAndFloodsMoveNothing(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.NewRemoteClientLAN(t, 2, "mode = 'flood'")
	l.StartHealthy()
	l.KeepCalling(l.Host, "", sarulab.VIP4, 80)
	l.KeepCalling(l.Host, "", sarulab.VIP4, 22, 23, 80, 443)
	l.CheckVerdictStays(9*time.Second, verdict.Healthy)

	// A sender that gets no answers leaves its connections half-open.
	l.Script(l.Host, "%s", sarulab.AddRule("input", "ip daddr "+sarulab.RemoteClient4+" drop"))
	for range 20 {
		l.KeepCalling(l.Host, sarulab.RemoteClient4, sarulab.VIP4, 80)
	}
	checkClientsStay(l.Lab, 12*time.Second)
	l.Nodes[0].Await(func(st *api.Status) bool { return st.HandshakeCountByOutcome["unanswered"] > 100 })
}

func TestDirectorsWithoutBGPSessionsDoNotServe(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 2, "")
	router := l.Listen(l.SwitchNS, "tcp4", ":179")
	defer router.Close()
	connect := func(n *sarulab.Node) (session net.Conn) {
		l.Must(sarulab.InNamespace(n.NS, func() (err error) {
			session, err = net.Dial("tcp", strings.TrimSuffix(n.Addr, "2")+"1:179")
			return err
		}))
		t.Cleanup(func() { session.Close() })
		return session
	}
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.StartReady()
	session := connect(d1)
	d1.AwaitVerdict(verdict.Degraded, "bgp_session d2")
	d1.Await(sarulab.DirectorsServe(1, 2))
	session.Close()
	d2.AwaitVerdict(verdict.NotServed, "bgp_session d1,d2", "clients_unassigned ")
	for _, n := range l.Nodes {
		connect(n)
	}
	d2.AwaitVerdict(verdict.Healthy)
}
