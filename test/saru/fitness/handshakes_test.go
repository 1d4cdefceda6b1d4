package main

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/need"
)

// keepCalling opens 20 connections a second until the test ends. It gives each up before a second SYN.
func (l *lab) keepCalling(ns netns.NsHandle, from, to string, ports ...int) {
	const interval = 50 * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	l.goUntilCleanup(cancel, func() {
		_ = inNamespace(ns, func() error {
			dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}, Timeout: interval}
			for i := 0; ctx.Err() == nil; i++ {
				next := time.Now().Add(interval)
				if c, err := dialer.Dial("tcp", net.JoinHostPort(to, fmt.Sprint(ports[i%len(ports)]))); err == nil {
					c.Close()
				}
				time.Sleep(time.Until(next))
			}
			return nil
		})
	})
}

// keepBusy sends so many packets over the director's loopback that it takes only glances at handshakes.
func (n *node) keepBusy() {
	var c net.PacketConn
	n.must(inNamespace(n.ns, func() (err error) {
		c, err = net.ListenPacket("udp4", "127.0.0.1:0")
		return err
	}))
	n.must(c.SetDeadline(time.Now().Add(5 * time.Minute)))
	n.goUntilCleanup(func() { c.Close() }, func() {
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

func addRule(hook, rule string) string {
	return fmt.Sprintf("nft 'table inet mistake { chain c { type filter hook %s priority -20; %s; }; }'", hook, rule)
}

const deleteRule = "nft delete table inet mistake"

// An unknownCause fails the remote client at d1, in a way that neither a probe nor any other check sees.
type unknownCause struct{ keys, client, vip, begin, end string }

func checkUnknownCause(t *testing.T, c unknownCause) {
	t.Parallel()
	l := newRemoteClientLab(t, 2, c.keys)
	l.startHealthy()
	l.keepCalling(l.host, c.client, c.vip, 80)
	l.checkUnansweredClientsAreReported(c.begin, c.end)
}

func (l *lab) checkUnansweredClientsAreReported(begin, end string) {
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.await(hasAnsweredClients)
	l.must(d1.sh(begin))
	began := time.Now()
	d2.awaitVerdict(verdict.Degraded, "handshakes d1")
	took := time.Since(began)
	l.Logf("d2 knows after %v", took)
	if took > 10*time.Second {
		l.Error("that is too late")
	}
	l.must(d1.sh(end))
	d2.awaitVerdict(verdict.Healthy)
}

// The check of the default route finds nothing wrong with a route to a dead router.
const misleadDefaultRoute, restoreDefaultRoute = "ip route replace default via 10.9.0.77", "ip route replace default via 10.9.0.9"

func TestUnansweredClientsAreReportedWithoutKnownCause(t *testing.T) {
	checkUnknownCause(t, unknownCause{"mode = 'auto'", remoteClient4, vip4, misleadDefaultRoute, restoreDefaultRoute})
}

func TestUnansweredClientsOfLastDirectorAreAnOutage(t *testing.T) {
	t.Parallel()
	l := newRemoteClientLab(t, 2, "mode = 'auto'")
	l.startHealthy()
	d1, d2 := l.nodes[0], l.nodes[1]
	l.stopCleanly(d2)
	l.keepCalling(l.host, remoteClient4, vip4, 80)
	d1.await(hasAnsweredClients)
	l.must(d1.sh(addRule("input", "tcp dport 80 drop")))
	d1.awaitLevel(verdict.NotServed)
	l.must(d1.sh(deleteRule))
	d1.awaitLevel(verdict.Degraded)
}

func TestUnansweredClientsAreReportedInAllModes(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const blackHole = " blackhole " + remoteClient6
	for name, c := range map[string]unknownCause{
		"owner":      {ownerKeys, remoteClient4, vip4, misleadDefaultRoute, restoreDefaultRoute},
		"black hole": {"mode = 'flood'", remoteClient6, vip6, "ip route add" + blackHole, "ip route del" + blackHole},
		"refusal":    {"mode = 'forward'", remoteClient4, vip4, addRule("input", "ip saddr "+remoteClient4+" reject with tcp reset"), deleteRule},
		"no probes":  {ownerKeys + "\nprobe = 'off'", remoteClient4, vip4, addRule("input", "tcp dport 80 tcp flags == syn numgen inc mod 10 0 drop"), deleteRule},
	} {
		t.Run(name, func(t *testing.T) { checkUnknownCause(t, c) })
	}
	t.Run("busy", func(t *testing.T) {
		t.Parallel()
		l := newRemoteClientLab(t, 2, ownerKeys)
		l.startHealthy()
		l.nodes[0].keepBusy()
		l.keepCalling(l.host, remoteClient4, vip4, 80)
		l.checkVerdictStays(10*time.Second, verdict.Healthy)
		l.checkUnansweredClientsAreReported(misleadDefaultRoute, restoreDefaultRoute)
	})
	t.Run("routed", func(t *testing.T) {
		l := newCalledRoutedLab(t, "")
		l.checkUnansweredClientsAreReported("ip rule add to 10.1.100.0/24 prohibit", "ip rule del to 10.1.100.0/24 prohibit")
	})
}

func newCalledRoutedLab(t *testing.T, keys string) *routedLab {
	l := newRoutedLab(t, 2, keys)
	t.Cleanup(l.startNameServers("tcp4", ":80").close)
	l.startReady()
	l.routeTo(l.nodes[0])
	l.keepCalling(l.client, "", routedVIP, 80)
	return l
}

func TestAnsweredClientsOutrankBlockedProbes(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, c := range map[string]struct{ keys, action string }{
		"single": {ownerKeys, "reject with tcp reset"},
		"flood":  {"mode = 'flood'", "drop"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newRemoteClientLab(t, 2, c.keys)
			d1 := l.nodes[0]
			l.startHealthy()
			l.keepCalling(l.host, remoteClient4, vip4, 80)
			d1.await(hasAnsweredClients, answersClients)
			l.must(d1.sh(addRule("input", "tcp dport 80 ip saddr != "+remoteClient4+" "+c.action)))
			l.checkClientsStay(10 * time.Second)
			l.nodes[1].awaitVerdict(verdict.Degraded, "probes_blocked d1")

			l.must(d1.sh(addRule("input", "tcp dport 80 "+c.action)))
			l.awaitBuckets("the probes count again when clients fail too", servedWithout(d1))
		})
	}
	t.Run("one port", func(t *testing.T) {
		t.Parallel()
		l := newModeLab(t, 2, "mode = 'single'\nprefer = ['d1']\nprobe_ports = [80, 81]")
		t.Cleanup(l.startNameServers("tcp", ":81").close)
		l.startHealthy()
		l.keepCalling(l.host, "", vip4, 81)
		l.nodes[0].await(hasAnsweredClients, answersClients)
		l.must(l.nodes[0].sh(addRule("input", "tcp dport 81 ip saddr != 10.9.0.9 drop")))
		l.checkClientsStay(15 * time.Second)
		l.nodes[1].awaitVerdict(verdict.Degraded, "services_unanswered d1,d2")
	})
	t.Run("routed", func(t *testing.T) {
		l := newCalledRoutedLab(t, "probe_ports = [80]")
		l.nodes[0].await(hasAnsweredClients)
		l.must(l.nodes[0].sh(addRule("input", "iif lo tcp dport 80 drop")))
		l.checkClientsStay(8 * time.Second)
		l.nodes[1].awaitVerdict(verdict.Degraded, "probes d1")
	})
}

// checkClientsStay fails the test if a director is degraded, or says "not served", within that time.
func (l *lab) checkClientsStay(d time.Duration) {
	l.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		for _, n := range l.nodes {
			st, err := n.status()
			l.must(err)
			if v := st.ClusterVerdict(); v.Level == verdict.NotServed || st.State != "ready" {
				l.Fatalf("%s is %s: %s", n.name, st.State, v.Reason())
			}
		}
	}
}

func TestScansAndFloodsMoveNothing(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newRemoteClientLab(t, 2, "mode = 'flood'")
	l.startHealthy()
	l.keepCalling(l.host, "", vip4, 80)
	l.keepCalling(l.host, "", vip4, 22, 23, 80, 443)
	l.checkVerdictStays(9*time.Second, verdict.Healthy)

	// A sender that gets no answers leaves its connections half-open.
	l.script(l.host, "%s", addRule("input", "ip daddr "+remoteClient4+" drop"))
	for range 20 {
		l.keepCalling(l.host, remoteClient4, vip4, 80)
	}
	l.checkClientsStay(12 * time.Second)
	l.nodes[0].await(func(st *api.Status) bool { return st.HandshakeCountByOutcome["unanswered"] > 100 })
}

func TestDirectorsWithoutBGPSessionsDoNotServe(t *testing.T) {
	l := newRoutedLab(t, 2, "")
	var router net.Listener
	l.must(inNamespace(l.switchNS, func() (err error) {
		router, err = net.Listen("tcp4", ":179")
		return err
	}))
	defer router.Close()
	connect := func(n *node) (session net.Conn) {
		l.must(inNamespace(n.ns, func() (err error) {
			session, err = net.Dial("tcp", strings.TrimSuffix(n.addr, "2")+"1:179")
			return err
		}))
		t.Cleanup(func() { session.Close() })
		return session
	}
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startReady()
	session := connect(d1)
	d1.awaitVerdict(verdict.Degraded, "bgp_session d2")
	d1.await(directorsServe(1, 2))
	session.Close()
	d2.awaitVerdict(verdict.NotServed, "bgp_session d1,d2", "clients_unassigned ")
	for _, n := range l.nodes {
		connect(n)
	}
	d2.awaitVerdict(verdict.Healthy)
}
