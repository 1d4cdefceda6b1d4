package main

import (
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/need"
)

// This file has events around a healthy pair, at which saru must do nothing.

const (
	singleOwnerKeys = "mode = 'single'\nprefer = ['d1']\n"
	namedPortKey    = "probe_ports = [7]\n"
	// echoPort is that of the directors' server.
	echoPort = 7
	// probeVerdictTime is longer than failed probes need to move a share.
	probeVerdictTime = 12 * time.Second
)

// A calmSite is a pair with an echo server. Its router, which passes probes on, also has the clients.
type calmSite struct {
	*badLinkSite
	// bucketsByDirector has the open buckets before the event.
	bucketsByDirector map[string]int
	brokenConns       atomic.Int64
}

// newCalmSite starts the pair. Its lease outlasts the stalls of a busy machine.
func newCalmSite(t *testing.T, keys string) *calmSite {
	need.Native(t)
	t.Parallel()
	s := &calmSite{badLinkSite: newBadLinkSite(t, "auto", "10.9.0.254"), bucketsByDirector: map[string]int{}}
	s.editConfig(`mode = "auto"`, keys)
	s.editConfig(pace.lease.String(), (3 * pace.lease).String())
	s.run(s.neighbour, "sysctl -qw net.ipv4.ip_forward=1")
	for _, n := range s.nodes {
		s.serveEchoes(n, echoPort)
		n.start()
		n.await(hasState("ready"))
	}
	s.nodes[1].awaitLogText("the router passes probes on")
	s.awaitSettled()
	for _, n := range s.nodes {
		n.awaitLevel(verdict.Healthy)
		st, err := n.status()
		s.must(err)
		s.bucketsByDirector[n.name] = st.Share.OpenBuckets
	}
	return s
}

func (s *calmSite) serveEchoes(n *node, port int) {
	var ln net.Listener
	s.must(inNamespace(n.ns, func() (err error) {
		ln, err = net.Listen("tcp4", fmt.Sprint(":", port))
		return err
	}))
	s.goUntilCleanup(func() { ln.Close() }, func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_, _ = io.Copy(c, c) // The client sees any error.
			}()
		}
	})
}

func (s *calmSite) connect() (c net.Conn) {
	s.must(inNamespace(s.neighbour, func() (err error) {
		c, err = net.DialTimeout("tcp", net.JoinHostPort(vip4, fmt.Sprint(echoPort)), pace.timeout)
		return err
	}))
	return c
}

// keepPool opens 20 connections, and uses each twice a second until the test ends.
func (s *calmSite) keepPool() {
	for range 20 {
		c := s.connect()
		s.goUntilCleanup(func() { c.Close() }, func() {
			defer s.brokenConns.Add(1)
			b := []byte{1}
			for range time.Tick(500 * time.Millisecond) {
				if _, err := c.Write(b); err != nil {
					return
				}
				if _, err := c.Read(b); err != nil {
					return
				}
			}
		})
	}
}

// watch checks for some time that no client moves or loses its connection, and that no verdict is
// worse than a level.
func (s *calmSite) watch(d time.Duration, worst verdict.Level, nodes ...*node) {
	s.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		for _, n := range nodes {
			st, err := n.status()
			s.must(err)
			v := st.ClusterVerdict()
			if want := s.bucketsByDirector[n.name]; st.Share.OpenBuckets != want || v.Level > worst {
				s.Fatalf("%s has %d of its %d buckets, and says %v: %s", n.name, st.Share.OpenBuckets, want, v.Level, v.Reason())
			}
		}
	}
	if n := s.brokenConns.Load(); n > 0 {
		s.Fatalf("%d connections have ended", n)
	}
}

func (s *calmSite) addRuleToAll(rule string) {
	for _, n := range s.nodes {
		s.must(n.sh(addRule("input", rule)))
	}
}

func TestRouterThatOnlyAnswersARPMovesNothing(t *testing.T) {
	s := newCalmSite(t, singleOwnerKeys+namedPortKey)
	s.keepPool()
	s.run(s.neighbour, "sysctl -qw net.ipv4.ip_forward=0")
	s.watch(probeVerdictTime, verdict.Degraded, s.nodes...)
	s.run(s.neighbour, "sysctl -qw net.ipv4.ip_forward=1")
	s.nodes[0].awaitLevel(verdict.Healthy)
}

func TestRouterThatDropsOnlyProbesIsNoOutageForIdleClient(t *testing.T) {
	need.Long(t)
	s := newCalmSite(t, singleOwnerKeys+namedPortKey)
	c := s.connect()
	defer c.Close()
	s.run(s.neighbour, "sysctl -qw net.ipv4.ip_forward=0")
	s.watch(probeVerdictTime, verdict.Degraded, s.nodes...)
}

func TestLongPauseOfLANClosesNoHolder(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]string{"single": singleOwnerKeys, "auto": "mode = 'auto'\n"} {
		t.Run(name, func(t *testing.T) {
			s := newCalmSite(t, keys+namedPortKey)
			s.keepPool()
			s.run(s.switchNS, "nft add table bridge pause ; add chain bridge pause frames { type filter hook forward priority 0 ; policy drop ; }")
			s.watch(5*time.Second, verdict.NotServed, s.nodes...)
			s.run(s.switchNS, "nft delete table bridge pause")
			s.watch(5*time.Second, verdict.NotServed, s.nodes...)
			s.nodes[0].awaitLevel(verdict.Healthy)
		})
	}
}

func TestAllowListMovesNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys            string
		hasPool, isLong bool
	}{
		"single":             {singleOwnerKeys + namedPortKey, true, false},
		"single, no port":    {singleOwnerKeys, true, true},
		"single, no clients": {singleOwnerKeys + namedPortKey, false, true},
		"auto":               {"mode = 'auto'\n" + namedPortKey, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			if c.isLong {
				need.LongCase(t)
			}
			s := newCalmSite(t, c.keys)
			worst := verdict.NotServed
			if c.hasPool {
				s.keepPool()
				worst = verdict.Degraded
			}
			s.addRuleToAll("ip daddr " + vip4 + " ip saddr != 10.9.0.254 drop")
			s.watch(probeVerdictTime, worst, s.nodes...)
		})
	}
}

func TestIdleClientBehindAllowListIsNoOutage(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, keys := range map[string]string{"single": singleOwnerKeys, "auto": "mode = 'auto'\n"} {
		t.Run(name, func(t *testing.T) {
			s := newCalmSite(t, keys+namedPortKey)
			c := s.connect()
			defer c.Close()
			s.addRuleToAll("ip daddr " + vip4 + " ip saddr != 10.9.0.254 drop")
			s.watch(probeVerdictTime, verdict.Degraded, s.nodes...)
			s.addRuleToAll("ip daddr " + vip4 + " drop")
			s.keepCalling(s.neighbour, "", vip4, echoPort)
			s.nodes[0].awaitLevel(verdict.NotServed)
		})
	}
}

func TestHostsThatAllowListKeepsOutMoveNothing(t *testing.T) {
	need.Long(t)
	s := newCalmSite(t, singleOwnerKeys+namedPortKey)
	s.keepPool()
	s.run(s.neighbour, "ip route add local 10.9.0.192/29 dev lo")
	for i := range 7 {
		s.keepCalling(s.neighbour, fmt.Sprint("10.9.0.", 193+i), vip4, echoPort)
	}
	s.nodes[0].await(hasAnsweredClients)
	s.addRuleToAll("ip daddr " + vip4 + " ip saddr != 10.9.0.196-10.9.0.254 drop")
	s.watch(probeVerdictTime, verdict.Degraded, s.nodes...)
}

// A stateful firewall with a mistake lets the pool go on, and admits no new connection.
func TestPoolDoesNotExcuseOwnerThatAcceptsNobody(t *testing.T) {
	s := newCalmSite(t, singleOwnerKeys+namedPortKey)
	s.keepPool()
	s.nodes[0].blockVIP("tcp flags syn")
	s.keepCalling(s.neighbour, "", vip4, echoPort)
	s.nodes[1].await(isServedBy("d2"))
}

func TestLimitThatOnlyProbesExceedIsNoOutage(t *testing.T) {
	s := newCalmSite(t, "mode = 'auto'\n"+namedPortKey)
	s.keepCalling(s.neighbour, "", vip4, echoPort)
	s.addRuleToAll("tcp dport 7 tcp flags syn ip saddr != 10.9.0.254 numgen inc mod 2 0 drop")
	s.watch(probeVerdictTime, verdict.Degraded, s.nodes...)
	s.nodes[0].awaitExit("health", 1, "are blocked, while clients are answered")
}

func TestFailuresAtUnnamedPortRaiseNoAlarm(t *testing.T) {
	need.Long(t)
	const adminPort = 8404
	s := newCalmSite(t, singleOwnerKeys+namedPortKey)
	s.serveEchoes(s.nodes[0], adminPort)
	s.keepCalling(s.neighbour, "", vip4, adminPort)
	s.nodes[0].await(hasAnsweredClients)
	s.addRuleToAll(fmt.Sprintf("tcp dport %d drop", adminPort))
	s.watch(probeVerdictTime, verdict.Healthy, s.nodes...)
}

// Both lose their own address of one family, as when DHCP fails, and the standby gets its own back first.
func TestEndOfSharedFaultMovesNoShare(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := &ownerLab{lab: newModeLab(t, 2, singleOwnerKeys).lab}
	l.editConfig(pace.lease.String(), (3 * pace.lease).String())
	l.startInOrder()
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.await(hasStandby("d2"))
	l.run(d2.ns, "ip address del 2001:db8:9::3/64 dev eth0")
	d1.await(func(st *api.Status) bool { return st.Members[1].State == "degraded" })
	l.run(d1.ns, "ip address del 2001:db8:9::2/64 dev eth0")
	d1.await(hasState("degraded"))
	l.checkShareStaysAt(d1, 2*time.Second)
	l.run(d2.ns, "ip address add 2001:db8:9::3/64 dev eth0 nodad")
	l.checkShareStaysAt(d1, 3*time.Second)
	l.run(d1.ns, "ip address add 2001:db8:9::2/64 dev eth0 nodad")
	l.checkShareStaysAt(d1, probeVerdictTime)
}
