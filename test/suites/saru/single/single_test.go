package single

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/partition/lan"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/sarulab"
)

// The share follows the preference through a hang, a crash, a move and a stop.
func TestSingleModeOwnerFollowsPreferenceList(t *testing.T) {
	need.Quick(t)
	for _, backend := range []string{"nftables", "bpf", "nfqueue"} {
		t.Run(backend, func(t *testing.T) {
			if backend != "nftables" {
				need.LongCase(t)
			}
			l := sarulab.NewClientLAN(t, 2, fmt.Sprintf("mode = 'single'\nprefer = ['d2', 'd1']\nbackend = %q", backend))
			d1, d2 := l.Nodes[0], l.Nodes[1]
			sysctls := l.ReadSysctls(d1)
			l.StartEach()
			d1.Await(sarulab.IsServedBy("d2"), sarulab.HasStandby("d1"))
			l.CheckOwner(d2)
			l.AwaitFenced(d1)

			d2.Signal(syscall.SIGSTOP)
			l.AwaitFenced(d2)
			// The stopped daemon cannot repair this.
			l.RunIn(d2.NS, "tc qdisc del dev eth0 clsact")
			l.AwaitFenced(d2)
			l.CheckOwner(d1)
			d2.Signal(syscall.SIGCONT)
			d1.Await(sarulab.IsServedBy("d2"))
			l.CheckOwner(d2)

			d2.Kill()
			l.CheckOwner(d1)
			l.RunIn(d2.NS, "nft flush ruleset")
			l.AwaitFenced(d2)
			d2.Start()
			l.CheckOwner(d2)

			d2.Await(sarulab.HasStandby("d1"))
			l.Must(d2.Command("move", sarulab.VIP4, "10.9.0.2"))
			l.CheckOwner(d1)
			d1.AwaitStatusText("single, owner d1; pinned to d1; prefer d2, d1; failback true")
			l.CheckNoLANFaults()

			// A packet that precedes the repair counts as misdirected, so this follows that check.
			l.RunIn(d2.NS, "tc qdisc del dev eth0 clsact")
			l.AwaitFenced(d2)
			l.Eventually("d2 has restored its tc filters", func() string {
				if l.RunIn(d2.NS, "tc filter show dev eth0 ingress") == "" {
					return "there are none"
				}
				return ""
			})
			d1.Await(sarulab.HasStandby("d2"))
			l.StopCleanly(d1)
			l.CheckOwner(d2)
			l.StopCleanly(d2)
			l.CheckNoLeftovers(d1, sysctls)
		})
	}
}

// An owner that wakes up without its lease finds requests in its sockets. Nobody has taken
// over, since no majority is left, so any answer is wrong.
func TestSingleModeOwnerAnswersNoARPWithoutLease(t *testing.T) {
	l := sarulab.NewClientLAN(t, 2, "mode = 'single'\nprefer = ['d1']")
	l.EditConfig("[cluster]", "[cluster]\nquorum = 'majority'\nvoters = ['d1', 'd2']")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	answers := func() (n int) {
		l.Must(sarulab.InNamespace(l.Host, func() error {
			found, err := lan.Probe(t.Context(), "eth0", []netip.Addr{netip.MustParseAddr(sarulab.VIP4), netip.MustParseAddr(sarulab.VIP6)}, 3*sarulab.Pace.Lease)
			n = len(found)
			return err
		}))
		return n
	}
	l.StartEach()
	l.CheckOwner(d1)
	if n := answers(); n != 2 {
		t.Errorf("the owner answers for %d of 2 addresses", n)
	}
	d1.Signal(syscall.SIGSTOP)
	if n := answers(); n > 0 {
		t.Errorf("%d answers while the owner hangs", n)
	}
	d2.Kill()
	// d1 wakes up while the client listens.
	wake := time.AfterFunc(sarulab.Pace.Lease, func() { d1.Cmd.Process.Signal(syscall.SIGCONT) })
	defer wake.Stop()
	if n := answers(); n > 0 {
		t.Errorf("%d answers from the owner that woke up", n)
	}
}

// Every director names the request as the reason for a move, whichever of them got it.
func TestSingleModeMoveIsLoggedAsOperatorRequest(t *testing.T) {
	need.Long(t)
	l := sarulab.NewClientLAN(t, 3, "mode = 'single'\nprefer = ['d1']")
	l.StartEach()
	for _, n := range l.Nodes {
		n.Await(sarulab.IsServedBy("d1"), sarulab.HasStandby("d2"), sarulab.HasStandby("d3"))
	}
	for i, asked := range l.Nodes {
		to := l.Nodes[(i+1)%len(l.Nodes)].Name
		l.Must(asked.Command("move", "1", to))
		for _, n := range l.Nodes {
			n.Await(sarulab.IsServedBy(to))
			n.CheckOutput("events", 0, "move requested; "+sarulab.VIP4+".* went from "+asked.Name+" to "+to)
		}
	}
}

// An owner that is stopped between its lease check and its write sends that frame when it
// wakes up. The next owner corrects it, though its own announcements have long thinned out.
func TestNewOwnerCorrectsStaleARPAnnouncementInSingleMode(t *testing.T) {
	need.Long(t)
	l := sarulab.NewClientLAN(t, 2, "mode = 'single'\nfailback = false")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Start()
	l.CheckOwner(d1)
	d2.Start()
	d1.Await(sarulab.HasStandby("d2"))
	d1.Signal(syscall.SIGSTOP)
	l.CheckOwner(d2)
	misled := func(then func()) time.Duration {
		l.RunIn(l.Host, "ip neigh replace "+sarulab.VIP4+" nud stale dev eth0 lladdr "+d1.MACOf("eth0"))
		start := time.Now()
		then()
		l.AwaitNeighbourMAC(l.Host, sarulab.VIP4, d2.MACOf("eth0"))
		return time.Since(start)
	}
	// After the first long pause between two announcements, only refreshes follow.
	var pause time.Duration
	for i := 0; i < 100 && pause < 3*time.Second; i++ {
		pause = misled(func() {})
	}
	// That announcement's second form must pass too.
	time.Sleep(time.Second)
	took := misled(func() { d1.Signal(syscall.SIGCONT) })
	if t.Logf("corrected after %v", took); took > pause {
		t.Error("only the next regular announcement corrected it")
	}
}

func TestSingleModeFailsOverWithReleasedWitness(t *testing.T) {
	need.Long(t)
	old := released.Binaries(t, released.Newest).Saru
	l := sarulab.NewClientLAN(t, 3, "mode = 'single'\nprefer = ['d1']")
	l.EditConfig("[cluster]", "[cluster]\nquorum = 'majority'\nvoters = ['d1', 'd2', 'd3']")
	d1, d2, witness := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	conf, err := os.ReadFile(witness.Conf)
	l.Must(err)
	witness.EditOwnConfig(regexp.MustCompile(`(?s)\[share\].*?\n\[`).FindString(string(conf)), "role = 'witness'\n[")
	witness.StartProgram(old)
	d1.Start()
	d2.Start()
	d1.Await(sarulab.IsServedBy("d1"), sarulab.HasStandby("d2"))
	l.Must(d1.Command("move", "1", "d2"))
	l.CheckOwner(d2)
	d2.Kill()
	l.CheckOwner(d1)
}

// Two shares prefer different directors, and only one fails back.
func TestSingleModeSharesHaveIndependentOwners(t *testing.T) {
	const second = "10.9.0.101"
	l := sarulab.NewClientLAN(t, 2, "mode = 'single'\nprefer = ['d1']")
	l.EditConfig("[share]", "[[share]]\nid = 2\naddresses = ['"+second+"']\ninterface = 'eth0'\ntarget = 'local'\n"+
		"mode = 'single'\nprefer = ['d2', 'd9']\nfailback = false\n[[share]]")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Start()
	d1.Await(sarulab.HasOwnerAndPreference(2, "d1", "d2", "d9"))
	d2.Start()
	d2.Await(sarulab.IsReadyWith(1, "d1", 256), sarulab.IsReadyWith(2, "d1", 256))
	d2.Await(sarulab.HasStandbyIn(1, "d2"), sarulab.HasStandbyIn(2, "d2"))
	l.CheckServedBy(d1, second)

	l.EditConfig("failback = false", "failback = true")
	d1.Signal(syscall.SIGHUP)
	d2.Signal(syscall.SIGHUP)
	d2.AwaitStatusText("owner d2; prefer d2, d9 (no such member); failback true")
	l.CheckServedBy(d2, second)
	l.CheckOwner(d1)

	l.Must(d2.Command("move", "2", "D1"))
	l.CheckServedBy(d1, second)
	refused := func(status int, text string, args ...string) {
		t.Helper()
		out, err := d2.Saru(append([]string{"move"}, args...)...)
		if exit, is := errors.AsType[*exec.ExitError](err); !is || exit.ExitCode() != status || !strings.Contains(out, text) {
			t.Errorf("move %v: %v, %q; want status %d and %q", args, err, out, status, text)
		}
	}
	refused(2, "use one of d1, d2", "2", "d3")
	refused(2, "no such share", "3", "d1")
	refused(2, "no such share", "d1", "1")
	refused(2, "write 'saru move SHARE DIRECTOR'", "d1")
	l.Must(d2.Command("drain"))
	refused(1, "d2 is draining", "1", "d2")
	l.Must(d2.Command("freeze"))
	refused(1, "saru unfreeze", "1", "d1")
}

// A firewall keeps clients from the owner. It gives the share up, and does not take it back.
func TestSingleModeOwnerThatFailsProbesGivesShareAway(t *testing.T) {
	need.Long(t)
	l := sarulab.NewClientLAN(t, 2, "mode = 'single'\nprefer = ['d1']\nprobe_ports = [80]")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.StartEach()
	d1.Await(sarulab.IsServedBy("d1"), sarulab.HasStandby("d2"), sarulab.AnswersClients)
	l.KeepCalling(l.Host, "", sarulab.VIP4, 80)
	d1.BlockVIP("")
	l.CheckOwner(d2)
	d1.Await(sarulab.HasState("degraded"), func(st *api.Status) bool {
		return st.Members[0].ProbeStatus.IsAtFault || sarulab.HasProblem("probes", "d1")(st)
	})
	l.AwaitClientsStatus("clients are answered through d2", "d2", sarulab.IsAnswered)
	l.AwaitClientsStatus("the failure is counted", "d1", func(c api.ProbeStatus) bool { return c.FailureCount > 0 })
	d1.Await(sarulab.HasStandby("d1"))
	d2.Await(sarulab.HasElected("d2"), sarulab.IsPinnedTo("d2"))
	l.CheckOwner(d2)
}

// The mode changes as the manual describes: stop all directors but one, restart that one,
// start the others.
func TestModeChangesByDocumentedProcedure(t *testing.T) {
	need.Kernel(t, need.CountedClock)
	need.Long(t)
	l := sarulab.NewClientLAN(t, 2, "mode = 'flood'")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.SetFlooding("on", d1, d2)
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	l.CheckServedByAll(sarulab.SharedMAC.String())
	was := "flood"
	for _, mode := range []string{"single", "forward", "single", "flood"} {
		l.EditConfig("'"+was+"'", "'"+mode+"'")
		l.StopCleanly(d2)
		// This start comes too early: d1 still has the old mode.
		d2.Start()
		d2.AwaitStatusText("another version or share configuration")
		l.StopCleanly(d2)
		mark := time.Now()
		l.StopCleanly(d1)
		d1.Start()
		l.AwaitBuckets("the first serves", l.SharedBy(1))
		d2.Start()
		switch mode {
		case "single":
			d2.Await(sarulab.HasStandby("d2"))
			l.CheckOwner(d1)
		case "forward":
			l.CheckServedByAll(d1.MACOf("eth0"))
		case "flood":
			l.CheckServedByAll(sarulab.SharedMAC.String())
		}
		l.LogTraffic(was+" to "+mode, mark)
		was = mode
	}
	stop()
	l.CheckNoDuplicates()
}

// The real servers' gateway moves with the share, on a LAN of its own.
func TestNATGatewayMovesWithShareInSingleMode(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	// TestSingleModeKeepsConnections moves the gateway under IPv4.
	need.Variation(t)
	s := sarulab.NATNetworks["IPv6"]
	l, client, servers := s.Build(t, 2)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	l.EditConfig("[share]", "[share]\nmode = 'single'\nprefer = ['d1']")
	d2.EditOwnConfig("[share]", "[share]\nbackend = 'bpf'")
	servedBy := func(n *sarulab.Node) {
		t.Helper()
		l.AwaitNeighbourMAC(client, s.VIP, n.MACOf("eth0"))
		for _, r := range servers {
			l.AwaitNeighbourMAC(r, s.Gateway, n.MACOf("eth1"))
		}
		if by := l.CountAnswers(client, s.Network, "", s.HostPort(s.VIP, 80), 0, 0); by["r21"]+by["r22"] != 1 {
			t.Errorf("through %s: answered by %v", n.Name, by)
		}
		if out := l.RunIn(servers[0], "curl -sg -m 10 http://"+s.HostPort(s.Client, 443)+"/"); !strings.Contains(out, s.VIP) {
			t.Errorf("through %s: a real server asked outside and got %q", n.Name, out)
		}
	}
	l.StartEach()
	d1.Await(sarulab.IsServedBy("d1"), sarulab.HasStandby("d2"))
	servedBy(d1)
	// The standby's health checks must reach the real servers.
	l.RunIn(d2.NS, "curl -sg -m 10 http://"+s.HostPort(fmt.Sprintf(s.ServerFormat, 21), 8080)+"/")
	l.CheckNoLANFaults()
	l.RunIn(l.SwitchNS, "ip link set d1-in down")
	d2.Await(sarulab.IsServedBy("d2"))
	servedBy(d2)
}
