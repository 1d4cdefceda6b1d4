package datapath

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// The buckets go from d1 to d2 and d3, and back, while nginx has busy and idle connections on each.
func TestProxysConnectionsSurvivePlannedMoves(t *testing.T) {
	need.Packages(t, "nginx-light")
	for _, c := range []struct {
		mode, backend string
		isLong        bool
	}{
		{"forward", "bpf", false},
		{"forward", "nftables", false},
		{"flood", "nftables", true},
		{"flood", "xdp", true},
		{"flood", "nfqueue", true},
		{"flood", "bpf", true},
		{"forward", "auto", true},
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
			l := sarulab.NewKeptConnections(t, 3, c.mode, keys)
			d1, d2, d3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
			d1.StartNginx()
			d2.StartNginx()
			d3.StartNginx()
			d1.Start()
			l.AwaitBuckets("d1 serves", l.SharedBy(1))
			l.Hold(d1)
			l.Talk()

			d2.Start()
			l.AwaitBuckets("d2 has joined", l.SharedBy(2))
			l.Hold(d1, d2)
			d3.Start()
			l.AwaitBuckets("d3 has joined", l.SharedBy(3))
			l.Hold(d1, d2, d3)
			l.Talk()

			// The master of mode forward now hands each packet on to two directors.
			l.Must(d2.Command("drain", "--wait", "0s"))
			l.Hold(d1, d3)
			l.Must(d1.Command("drain", "--wait", "0s"))
			l.Hold(d3)
			l.Talk()
			time.Sleep(sarulab.PastLingering)
			l.CheckHeld("/")

			// A new address makes the directors edit their rules.
			l.EditConfig(`"`+sarulab.VIP4+`"`, `"`+sarulab.VIP4+`", "10.9.0.101"`)
			for _, n := range l.Nodes {
				l.Must(n.Command("reload"))
			}
			for _, n := range l.Nodes {
				n.AwaitShare("has the new address", func(s *api.ShareStatus) bool { return len(s.VIPs) == 3 })
			}
			l.CheckHeld("/")

			l.Must(d1.Command("undrain"))
			l.Must(d2.Command("undrain"))
			l.Must(d1.Command("weight", "300"))
			l.AwaitBuckets("d1 has the most", func(open map[string]int) bool { return l.SharedBy(3)(open) && open["d1"] > 150 })
			time.Sleep(sarulab.PastLingering)
			l.CheckHeld("/")
			for _, n := range l.Nodes {
				if out, _ := n.Saru("events", "--json"); strings.Contains(out, `"`+eventlog.KindKernelState+`"`) {
					t.Errorf("%s has taken its own rules for damaged:\n%s", n.Name, out)
				}
			}
		})
	}
}

func TestDrainWaitsForKeptConnectionsAndCountsThem(t *testing.T) {
	t.Parallel()
	l := sarulab.NewKeptConnections(t, 2, "flood", "")
	l.ServeOnAllInGo()
	d1, d2 := l.StartAndHold()
	d2.AwaitGossip("d1")
	d1.AwaitGossip("d2")
	// Without a drain a limit applies only if the key is set, even to its default.
	const key = "\nkeep_connections = '15m'"
	d1.EditOwnConfig("[timing]", "[timing]"+key)
	l.Must(d1.Command("reload"))
	d1.AwaitShare("has a limit", func(s *api.ShareStatus) bool { return s.KeptLeftMS > 0 })
	d1.EditOwnConfig(key, "")
	l.Must(d1.Command("reload"))
	d1.AwaitShare("has no limit", func(s *api.ShareStatus) bool { return s.KeptConns > 0 && s.KeptLeftMS == 0 })

	type result struct {
		out string
		err error
	}
	drained := make(chan result, 1)
	go func() {
		out, err := d2.Saru("drain", "d1")
		drained <- result{out, err}
	}()
	d1.AwaitShare("keeps all its connections", func(s *api.ShareStatus) bool { return s.OpenBuckets == 0 && s.KeptConns == len(l.Held) })
	time.Sleep(sarulab.PastLingering)
	l.CheckHeld("/")
	for _, c := range l.Held[1:] {
		c.Close()
	}
	d1.AwaitShare("keeps one connection", func(s *api.ShareStatus) bool { return s.KeptBuckets == 1 && s.KeptConns == 1 && s.KeptLeftMS > 0 })
	if len(drained) > 0 {
		t.Fatalf("the drain has not waited: %v", <-drained)
	}
	l.Must(l.Held[0].Check("/"))
	l.Held[0].Close()
	if r := <-drained; r.err != nil || !strings.Contains(r.out, "60 connections are left") {
		t.Errorf("saru drain: %v\n%s", r.err, r.out)
	}
	for _, n := range l.Nodes {
		n.Eventually(n.Name+" resets unknown connections again", func() string {
			if st, err := n.Status(); err != nil || st.Share.KeptBuckets+st.Filter.BucketsSuppressingResets > 0 {
				return fmt.Sprintf("%+v, %v", st.Filter, err)
			}
			return ""
		})
	}
}

// Debian's firewall reload begins with "flush ruleset". Each director gets the packets of the other's
// connections, and needs its table to keep from resetting them.
func TestFirewallReloadDuringDrainResetsNoConnection(t *testing.T) {
	for _, c := range []struct {
		mode, backend string
		isLong        bool
	}{
		{"forward", "bpf", false},
		{"flood", "bpf", true},
		{"forward", "nftables", true},
		{"flood", "nftables", true},
	} {
		t.Run(c.mode+" "+c.backend, func(t *testing.T) {
			if c.isLong {
				need.LongCase(t)
			}
			need.BPF(t)
			t.Parallel()
			l := sarulab.NewKeptConnections(t, 2, c.mode, fmt.Sprintf("backend = '%s'", c.backend))
			l.ServeOnAllInGo()
			d1, d2 := l.StartAndHold()
			saved := filepath.Join(l.Dir, "saved")
			for _, n := range l.Nodes {
				l.Must(n.Sh("nft list ruleset >" + saved + n.Name))
			}
			l.Must(d1.Command("drain", "--wait", "0s"))
			l.Hold(d2)
			for _, n := range []*sarulab.Node{d2, d1} {
				for _, load := range []string{"true", "cat " + saved + n.Name} {
					t.Logf("%s: flush ruleset; %s", n.Name, load)
					l.Must(n.Sh("{ echo flush ruleset; " + load + "; } >" + saved + " && nft -f " + saved))
					l.CheckHeldAtOnce()
				}
			}
			d1.AwaitShare("keeps its connections", func(s *api.ShareStatus) bool { return s.OpenBuckets == 0 && s.KeptConns == len(l.Held)/2 })
		})
	}
}

// checkHeldAreReset checks that no held connection is answered, and that none hangs.
func checkHeldAreReset(l *sarulab.KeptConnections) {
	l.Helper()
	for _, c := range l.Held {
		if err := c.Check("/"); !errors.Is(err, syscall.ECONNRESET) {
			l.Fatalf("got %v, want a reset", err)
		}
	}
}

// However the keeping ends, the clients learn that their connections are gone.
func TestConnectionsThatAreNoLongerKeptAreReset(t *testing.T) {
	for name, end := range map[string]func(*sarulab.KeptConnections, *sarulab.Node){
		"death": func(_ *sarulab.KeptConnections, n *sarulab.Node) { n.Kill() },
		// The lab waits as long as systemd's TimeoutStopSec.
		"stop": func(l *sarulab.KeptConnections, n *sarulab.Node) { l.StopCleanly(n) },
		"time": func(l *sarulab.KeptConnections, n *sarulab.Node) {
			n.EditOwnConfig("[timing]", "[timing]\nkeep_connections = '5s'")
			l.Must(n.Command("reload"))
			l.Drain(n)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := sarulab.NewKeptConnections(t, 2, "flood", "")
			l.ServeOnAllInGo()
			d1, d2 := l.StartAndHold()
			end(l, d1)
			d2.AwaitShare("has all buckets", func(s *api.ShareStatus) bool { return s.OpenBuckets == s.TotalBuckets })
			checkHeldAreReset(l)
		})
	}
}

// A director that cannot answer its clients must not keep them from their reset.
func TestConnectionsOfDirectorThatCannotAnswerAreReset(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.NewKeptConnections(t, 2, "flood", "probe_ports = [8080]")
	l.ServeOnAllInGo()
	l.Client = l.NewNS()
	l.LinkNamespaces(l.Host, l.Client, "10.77.0", "2001:db8:77:")
	for _, n := range l.Nodes {
		l.Must(n.Sh(sarulab.AddDefaultRoute4 + "; " + sarulab.AddDefaultRoute6))
	}
	d1, d2 := l.StartAndHold()
	d1.AwaitVerdict(verdict.Healthy)
	l.Must(d1.Sh("ip route del default; ip -6 route del default"))
	d2.AwaitShare("has all buckets", func(s *api.ShareStatus) bool { return s.OpenBuckets == s.TotalBuckets })
	// A trial would give d1 a few buckets again, in which nobody resets a connection.
	l.Must(d2.Command("freeze"))
	time.Sleep(sarulab.PastLingering)
	checkHeldAreReset(l)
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
			l := sarulab.NewKeptConnections(t, 2, "flood", "probe_ports = [8080]")
			l.ServeOnAllInGo()
			// Connections are tracked only once a rule asks for their state.
			l.Must(l.Nodes[0].Sh(sarulab.AddRule("input", "ct state established accept")))
			d1, d2 := l.StartAndHold()
			d1.AwaitVerdict(verdict.Healthy)
			// ACK probes, which find a director silent, begin only some time after a move.
			time.Sleep(sarulab.ProbeVerdictTime)
			l.Must(d1.Sh("nft 'add table inet f; add chain inet f i { type filter hook input priority 0; }; add rule inet f i tcp dport 8080 " + rule + "'"))
			d2.AwaitShare("has all buckets", func(s *api.ShareStatus) bool { return s.OpenBuckets == s.TotalBuckets })
			time.Sleep(sarulab.PastLingering)
			l.CheckHeld("/")
		})
	}
}

func TestUndrainEndsTheWaitForKeptConnections(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.NewKeptConnections(t, 2, "flood", "")
	l.ServeOnAllInGo()
	d1, _ := l.StartAndHold()
	drained := make(chan error, 1)
	go func() { drained <- d1.Command("drain") }()
	d1.AwaitShare("has no buckets", func(s *api.ShareStatus) bool { return s.OpenBuckets == 0 })
	time.Sleep(sarulab.PastLingering)
	l.Must(d1.Command("undrain"))
	if err := <-drained; err == nil {
		t.Error("the cancelled drain has succeeded")
	}
	l.CheckHeld("/")
}

// The servers run in containers with a published port, so the directors have no sockets for the
// connections, and only route the containers' resets.
func TestContainersConnectionsSurvivePlannedMoves(t *testing.T) {
	t.Parallel()
	l := sarulab.NewKeptConnections(t, 2, "flood", "")
	for _, n := range l.Nodes {
		l.ServeInContainer(n)
	}
	d1, d2 := l.StartAndHold()
	l.Hold(d1, d2)
	l.Talk()
	time.Sleep(sarulab.PastLingering)
	l.CheckHeld("/")
}

// The first large answer after the move meets a narrow link, so its sender needs the router's
// ICMP error.
func TestKeptConnectionsLearnTheirPathMTU(t *testing.T) {
	for _, c := range [][2]string{{"flood", "bpf"}, {"forward", "bpf"}, {"forward", "nftables"}} {
		t.Run(c[0]+" "+c[1], func(t *testing.T) {
			need.BPF(t)
			t.Parallel()
			l := sarulab.NewKeptConnections(t, 2, c[0], fmt.Sprintf("backend = '%s'", c[1]))
			l.ServeOnAllInGo()
			l.Client = l.NewNS()
			l.LinkNamespaces(l.Host, l.Client, "10.77.0", "2001:db8:77:")
			l.RunIn(l.Host, "ip link set down0 mtu 1280")
			for _, n := range l.Nodes {
				l.Must(n.Sh("ip route add default via 10.9.0.9; ip route add default via 2001:db8:9::9"))
			}
			// In mode forward d1 is the master, and must hand the errors on to d2.
			d1, d2 := l.StartAndHold()
			l.Held = nil
			l.Must(d1.Command("drain", "--wait", "0s"))
			l.Hold(d2)
			l.Must(d1.Command("undrain"))
			l.AwaitBuckets("both serve", l.IsEvenlyShared)
			l.Must(d2.Command("drain", "--wait", "0s"))
			l.CheckHeld("/large")
		})
	}
}

// Every bucket of d2 has a connection of d1, so d2 resets no probe that is a bare ACK.
func TestProbesFindSilentDirectorWhileConnectionsAreKept(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := sarulab.NewKeptConnections(t, 2, "flood", "buckets = 4")
	l.ServeOnAllInGo()
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Start()
	d1.AwaitShare("serves", func(s *api.ShareStatus) bool { return s.OpenBuckets == 4 })
	l.Hold(d1)
	d2.Start()
	d1.AwaitShare("keeps the buckets of d2", func(s *api.ShareStatus) bool { return s.KeptBuckets == 2 })
	time.Sleep(2 * sarulab.PastLingering)
	d1.AwaitExit("health", 0, "")
	l.Must(d2.Sh("nft 'add table inet f; add chain inet f i { type filter hook input priority 0; }; add rule inet f i tcp dport { 9, 8080 } drop'"))
	d1.AwaitShare("has all buckets again", func(s *api.ShareStatus) bool { return s.OpenBuckets == 4 })
	l.CheckHeld("/")
}

// Each version hands packets on to the other, so an upgrade ends no connection.
func TestConnectionsAreKeptBesideRelease(t *testing.T) {
	t.Parallel()
	l := sarulab.NewKeptConnections(t, 2, "forward", "")
	l.ServeOnAllInGo()
	old, d2 := l.Nodes[0], l.Nodes[1]
	old.StartRelease(released.Newest)
	l.AwaitBuckets("the release serves", l.SharedBy(1))
	d2.Start()
	l.AwaitBuckets("both serve", l.IsEvenlyShared)
	d2.AwaitGossip("d1")
	old.AwaitGossip("d2")
	l.Hold(old, d2)
	for _, n := range []*sarulab.Node{d2, old} {
		l.Must(n.Command("drain", "--wait", "0s"))
		time.Sleep(sarulab.PastLingering)
		l.CheckHeld("/")
		l.Must(n.Command("undrain"))
		l.AwaitBuckets("both serve again", l.IsEvenlyShared)
	}
}
