package main

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/need"
	"saru/test/released"
)

// The buckets go from d1 to d2 and d3, and back, while nginx has busy and idle connections on each.
func TestProxysConnectionsSurvivePlannedMoves(t *testing.T) {
	need.Packages(t, "nginx-light")
	for _, c := range []struct {
		mode, backend string
		isLong        bool
	}{
		{"flood", "bpf", false},
		{"forward", "nftables", false},
		{"flood", "nftables", true},
		{"flood", "xdp", true},
		{"flood", "nfqueue", true},
		{"forward", "bpf", true},
		{"auto", "auto", true},
	} {
		t.Run(c.mode+" "+c.backend, func(t *testing.T) {
			if c.isLong {
				need.LongCase(t)
			}
			keys := fmt.Sprintf("backend = '%s'", c.backend)
			switch c.backend {
			case "xdp":
				keys = "backend = 'bpf'\nxdp = true"
				fallthrough
			case "bpf":
				need.BPF(t)
			case "nfqueue":
				need.NFQueue(t)
			}
			t.Parallel()
			l := newKeepLab(t, 3, c.mode, keys)
			d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
			d1.startNginx()
			d2.startNginx()
			d3.startNginx()
			d1.start()
			l.awaitBuckets("d1 serves", l.sharedBy(1))
			l.hold(d1)
			l.talk()

			d2.start()
			l.awaitBuckets("d2 has joined", l.sharedBy(2))
			l.hold(d1, d2)
			d3.start()
			l.awaitBuckets("d3 has joined", l.sharedBy(3))
			l.hold(d1, d2, d3)
			l.talk()

			// The master of mode forward now hands each packet on to two directors.
			l.must(d2.command("drain", "--wait", "0s"))
			l.hold(d1, d3)
			l.must(d1.command("drain", "--wait", "0s"))
			l.hold(d3)
			l.talk()
			time.Sleep(pastLingering)
			l.checkHeld("/")

			// A new address makes the directors edit their rules.
			l.editConfig(`"`+vip4+`"`, `"`+vip4+`", "10.9.0.101"`)
			for _, n := range l.nodes {
				l.must(n.command("reload"))
			}
			for _, n := range l.nodes {
				n.awaitShare("has the new address", func(s *api.ShareStatus) bool { return len(s.VIPs) == 3 })
			}
			l.checkHeld("/")

			l.must(d1.command("undrain"))
			l.must(d2.command("undrain"))
			l.must(d1.command("weight", "300"))
			l.awaitBuckets("d1 has the most", func(open map[string]int) bool { return l.sharedBy(3)(open) && open["d1"] > 150 })
			time.Sleep(pastLingering)
			l.checkHeld("/")
			for _, n := range l.nodes {
				if out, _ := n.saru("events", "--json"); strings.Contains(out, `"`+eventlog.KindKernelState+`"`) {
					t.Errorf("%s has taken its own rules for damaged:\n%s", n.name, out)
				}
			}
		})
	}
}

func TestDrainWaitsForKeptConnectionsAndCountsThem(t *testing.T) {
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "")
	l.serveOnAllInGo()
	d1, d2 := l.startAndHold()
	d2.awaitGossip("d1")
	d1.awaitGossip("d2")
	// Without a drain a limit applies only if the key is set, even to its default.
	const key = "\nkeep_connections = '15m'"
	d1.editOwnConfig("[timing]", "[timing]"+key)
	l.must(d1.command("reload"))
	d1.awaitShare("has a limit", func(s *api.ShareStatus) bool { return s.KeptLeftMS > 0 })
	d1.editOwnConfig(key, "")
	l.must(d1.command("reload"))
	d1.awaitShare("has no limit", func(s *api.ShareStatus) bool { return s.KeptConns > 0 && s.KeptLeftMS == 0 })

	type result struct {
		out string
		err error
	}
	drained := make(chan result, 1)
	go func() {
		out, err := d2.saru("drain", "d1")
		drained <- result{out, err}
	}()
	d1.awaitShare("keeps all its connections", func(s *api.ShareStatus) bool { return s.OpenBuckets == 0 && s.KeptConns == len(l.held) })
	time.Sleep(pastLingering)
	l.checkHeld("/")
	for _, c := range l.held[1:] {
		c.Close()
	}
	d1.awaitShare("keeps one connection", func(s *api.ShareStatus) bool { return s.KeptBuckets == 1 && s.KeptConns == 1 && s.KeptLeftMS > 0 })
	if len(drained) > 0 {
		t.Fatalf("the drain has not waited: %v", <-drained)
	}
	l.must(l.held[0].check("/"))
	l.held[0].Close()
	if r := <-drained; r.err != nil || !strings.Contains(r.out, "60 connections are left") {
		t.Errorf("saru drain: %v\n%s", r.err, r.out)
	}
	for _, n := range l.nodes {
		n.eventually(n.name+" resets unknown connections again", func() string {
			if st, err := n.status(); err != nil || st.Share.KeptBuckets+st.Filter.BucketsSuppressingResets > 0 {
				return fmt.Sprintf("%+v, %v", st.Filter, err)
			}
			return ""
		})
	}
}

// checkHeldAreReset checks that no held connection is answered, and that none hangs.
func (l *keepLab) checkHeldAreReset() {
	l.Helper()
	for _, c := range l.held {
		if err := c.check("/"); !errors.Is(err, syscall.ECONNRESET) {
			l.Fatalf("got %v, want a reset", err)
		}
	}
}

// However the keeping ends, the clients learn that their connections are gone.
func TestConnectionsThatAreNoLongerKeptAreReset(t *testing.T) {
	for name, end := range map[string]func(*keepLab, *node){
		"death": func(_ *keepLab, n *node) { n.kill() },
		// The lab waits as long as systemd's TimeoutStopSec.
		"stop": func(l *keepLab, n *node) { l.stopCleanly(n) },
		"time": func(l *keepLab, n *node) {
			n.editOwnConfig("[timing]", "[timing]\nkeep_connections = '5s'")
			l.must(n.command("reload"))
			l.drain(n)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newKeepLab(t, 2, "flood", "")
			l.serveOnAllInGo()
			d1, d2 := l.startAndHold()
			end(l, d1)
			d2.awaitShare("has all buckets", func(s *api.ShareStatus) bool { return s.OpenBuckets == s.TotalBuckets })
			l.checkHeldAreReset()
		})
	}
}

// A director that cannot answer its clients must not keep them from their reset.
func TestConnectionsOfDirectorThatCannotAnswerAreReset(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "probe_ports = [8080]")
	l.serveOnAllInGo()
	l.client = l.newNS()
	l.linkNamespaces(l.host, l.client, "10.77.0", "2001:db8:77:")
	for _, n := range l.nodes {
		l.must(n.sh(addDefaultRoute4 + "; " + addDefaultRoute6))
	}
	d1, d2 := l.startAndHold()
	d1.awaitVerdict(verdict.Healthy)
	l.must(d1.sh("ip route del default; ip -6 route del default"))
	d2.awaitShare("has all buckets", func(s *api.ShareStatus) bool { return s.OpenBuckets == s.TotalBuckets })
	// A trial would give d1 a few buckets again, in which nobody resets a connection.
	l.must(d2.command("freeze"))
	time.Sleep(pastLingering)
	l.checkHeldAreReset()
}

// A proxy that stops gently refuses new connections, and finishes the others. So does a stateful firewall.
func TestConnectionsAreKeptWhileNewOnesAreRefused(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, rule := range map[string]string{
		"proxy":    "tcp flags == syn reject with tcp reset",
		"firewall": "ct state != established drop",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newKeepLab(t, 2, "flood", "probe_ports = [8080]")
			l.serveOnAllInGo()
			// Connections are tracked only once a rule asks for their state.
			l.must(l.nodes[0].sh(addRule("input", "ct state established accept")))
			d1, d2 := l.startAndHold()
			d1.awaitVerdict(verdict.Healthy)
			// ACK probes, which find a director silent, begin only some time after a move.
			time.Sleep(probeVerdictTime)
			l.must(d1.sh("nft 'add table inet f; add chain inet f i { type filter hook input priority 0; }; add rule inet f i tcp dport 8080 " + rule + "'"))
			d2.awaitShare("has all buckets", func(s *api.ShareStatus) bool { return s.OpenBuckets == s.TotalBuckets })
			time.Sleep(pastLingering)
			l.checkHeld("/")
		})
	}
}

func TestUndrainEndsTheWaitForKeptConnections(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "")
	l.serveOnAllInGo()
	d1, _ := l.startAndHold()
	drained := make(chan error, 1)
	go func() { drained <- d1.command("drain") }()
	d1.awaitShare("has no buckets", func(s *api.ShareStatus) bool { return s.OpenBuckets == 0 })
	time.Sleep(pastLingering)
	l.must(d1.command("undrain"))
	if err := <-drained; err == nil {
		t.Error("the cancelled drain has succeeded")
	}
	l.checkHeld("/")
}

// The servers run in containers with a published port, so the directors have no sockets for the
// connections, and only route the containers' resets.
func TestContainersConnectionsSurvivePlannedMoves(t *testing.T) {
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "")
	for _, n := range l.nodes {
		l.serveInContainer(n)
	}
	d1, d2 := l.startAndHold()
	l.hold(d1, d2)
	l.talk()
	time.Sleep(pastLingering)
	l.checkHeld("/")
}

// The first large answer after the move meets a narrow link, so its sender needs the router's
// ICMP error.
func TestKeptConnectionsLearnTheirPathMTU(t *testing.T) {
	for _, c := range [][2]string{{"flood", "bpf"}, {"forward", "nftables"}} {
		t.Run(c[0]+" "+c[1], func(t *testing.T) {
			need.BPF(t)
			t.Parallel()
			l := newKeepLab(t, 2, c[0], fmt.Sprintf("backend = '%s'", c[1]))
			l.serveOnAllInGo()
			l.client = l.newNS()
			l.linkNamespaces(l.host, l.client, "10.77.0", "2001:db8:77:")
			l.run(l.host, "ip link set down0 mtu 1280")
			for _, n := range l.nodes {
				l.must(n.sh("ip route add default via 10.9.0.9; ip route add default via 2001:db8:9::9"))
			}
			// In mode forward d1 is the master, and must hand the errors on to d2.
			d1, d2 := l.startAndHold()
			l.held = nil
			l.must(d1.command("drain", "--wait", "0s"))
			l.hold(d2)
			l.must(d1.command("undrain"))
			l.awaitBuckets("both serve", l.isEvenlyShared)
			l.must(d2.command("drain", "--wait", "0s"))
			l.checkHeld("/large")
		})
	}
}

// Every bucket of d2 has a connection of d1, so d2 resets no probe that is a bare ACK.
func TestProbesFindSilentDirectorWhileConnectionsAreKept(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newKeepLab(t, 2, "flood", "buckets = 4")
	l.serveOnAllInGo()
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	d1.awaitShare("serves", func(s *api.ShareStatus) bool { return s.OpenBuckets == 4 })
	l.hold(d1)
	d2.start()
	d1.awaitShare("keeps the buckets of d2", func(s *api.ShareStatus) bool { return s.KeptBuckets == 2 })
	time.Sleep(2 * pastLingering)
	d1.awaitExit("health", 0, "")
	l.must(d2.sh("nft 'add table inet f; add chain inet f i { type filter hook input priority 0; }; add rule inet f i tcp dport { 9, 8080 } drop'"))
	d1.awaitShare("has all buckets again", func(s *api.ShareStatus) bool { return s.OpenBuckets == 4 })
	l.checkHeld("/")
}

// A release before 0.4.0 hands no packets on to a director that keeps connections. So none are kept
// beside it: they would hang, and the drain would wait for them.
func TestNoConnectionsAreKeptBesideEarlierRelease(t *testing.T) {
	released.UpTo(released.V030).ForEach(t, func(t *testing.T, r released.Release) {
		if r.Before(released.V030) {
			need.LongCase(t)
		}
		t.Parallel()
		l := newKeepLab(t, 2, "forward", "")
		l.serveOnAllInGo()
		old, d2 := l.nodes[0], l.nodes[1]
		old.startRelease(r)
		l.awaitBuckets("the release serves", l.sharedBy(1))
		d2.start()
		l.awaitBuckets("both serve", l.isEvenlyShared)
		d2.awaitGossip("d1")
		// A release suppresses resets for a minute in buckets that return while they linger.
		l.awaitSettled()
		for _, c := range l.open(40) {
			if c.director == d2.name {
				l.held = append(l.held, c)
			}
		}
		l.must(d2.command("drain", "--wait", "30s"))
		if st, err := d2.status(); err != nil || st.Share.KeptBuckets > 0 {
			t.Errorf("d2 keeps %d buckets: %v", st.Share.KeptBuckets, err)
		}
		l.checkHeldAreReset()
	})
}

// From 0.4.0 on, each version hands packets on to the other, so an upgrade ends no connection.
func TestConnectionsAreKeptBesideRelease(t *testing.T) {
	released.Since(released.V040).ForEach(t, func(t *testing.T, r released.Release) {
		released.LongUnlessNewest(t, r)
		t.Parallel()
		l := newKeepLab(t, 2, "forward", "")
		l.serveOnAllInGo()
		old, d2 := l.nodes[0], l.nodes[1]
		old.startRelease(r)
		l.awaitBuckets("the release serves", l.sharedBy(1))
		d2.start()
		l.awaitBuckets("both serve", l.isEvenlyShared)
		d2.awaitGossip("d1")
		old.awaitGossip("d2")
		l.hold(old, d2)
		for _, n := range []*node{d2, old} {
			l.must(n.command("drain", "--wait", "0s"))
			time.Sleep(pastLingering)
			l.checkHeld("/")
			l.must(n.command("undrain"))
			l.awaitBuckets("both serve again", l.isEvenlyShared)
		}
	})
}
