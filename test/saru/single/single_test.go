package main

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/partition/lan"
	"saru/test/need"
	"saru/test/released"
)

const vip4, vip6 = "10.9.0.100", "2001:db8:9::100"

// A modeLab has a client, and a server on each director, with IPv4 and IPv6.
type modeLab struct {
	*lab
	// host is the client's namespace.
	host netns.NsHandle
}

// newModeLab builds a modeLab with additional keys in [share]. Its switch floods nothing.
func newModeLab(t *testing.T, directors int, keys string) *modeLab {
	l := &modeLab{lab: newLab(t, directors, "")}
	l.editConfig(`["`+vip4+`"]`, fmt.Sprintf("[%q, %q]\n%s", vip4, vip6, keys))
	l.host = l.newNS()
	l.plug(l.host, "br0", "host", "10.9.0.9")
	l.run(l.host, "ip addr add 2001:db8:9::9/64 dev eth0 nodad")
	l.setFlooding("off", l.nodes...)
	t.Cleanup(l.startNameServers("tcp4", ":80").close)
	t.Cleanup(l.startNameServers("tcp6", "[::]:80").close)
	for i, n := range l.nodes {
		l.run(n.ns, fmt.Sprintf("ip addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
	}
	return l
}

func (l *modeLab) setFlooding(state string, to ...*node) {
	for _, n := range to {
		l.run(l.switchNS, "bridge link set dev "+n.name+" flood "+state)
	}
}

// checkOwner waits until n has the share, and checks that it answers the client.
func (l *modeLab) checkOwner(n *node) {
	l.Helper()
	n.await(isServedBy(n.name))
	l.checkServedBy(n, vip4)
	l.checkServedBy(n, vip6)
}

func (l *modeLab) checkServedBy(n *node, vip string) {
	l.Helper()
	l.awaitNeighbourMAC(l.host, vip, n.macOf("eth0"))
	if by := l.countAnswers(l.host, "tcp", "", netip.AddrPortFrom(netip.MustParseAddr(vip), 80).String(), 0, 0); by[n.name] != 1 {
		l.Fatalf("%s is answered by %v, want %s", vip, by, n.name)
	}
}

// awaitFenced waits until n ignores a client that still sends to its MAC.
func (l *modeLab) awaitFenced(n *node) {
	l.Helper()
	for _, vip := range []string{vip4, vip6} {
		l.run(l.host, "ip neigh replace "+vip+" nud permanent dev eth0 lladdr "+n.macOf("eth0"))
		l.eventually(n.name+" is fenced", func() string {
			err := inNamespace(l.host, func() error {
				c, err := net.DialTimeout("tcp", net.JoinHostPort(vip, "80"), pace.lease)
				if err != nil {
					return err
				}
				return c.Close()
			})
			if os.IsTimeout(err) {
				return ""
			}
			return fmt.Sprintf("it answers for %s: %v", vip, err)
		})
		l.run(l.host, "ip neigh change "+vip+" nud stale dev eth0")
	}
}

func (l *lab) checkNoLANFaults() {
	l.Helper()
	for _, n := range l.nodes {
		if st, err := n.status(); err != nil || len(st.AddressConflicts)+len(st.LANFaults) > 0 || st.Filter.PacketsToOwnMAC > 0 {
			l.Errorf("%s reports %v, %v and %d misdirected packets: %v", n.name, st.AddressConflicts, st.LANFaults, st.Filter.PacketsToOwnMAC, err)
		}
	}
}

// The share follows the preference through a hang, a crash, a move and a stop.
func TestSingleModeOwnerFollowsPreferenceList(t *testing.T) {
	need.Quick(t)
	need.Target(t, "test-modes")
	for _, backend := range []string{"nftables", "bpf", "nfqueue"} {
		t.Run(backend, func(t *testing.T) {
			if backend != "nftables" {
				need.LongCase(t)
			}
			l := newModeLab(t, 2, fmt.Sprintf("mode = 'single'\nprefer = ['d2', 'd1']\nbackend = %q", backend))
			d1, d2 := l.nodes[0], l.nodes[1]
			sysctls := l.readSysctls(d1)
			l.startEach()
			d1.await(isServedBy("d2"), hasStandby("d1"))
			l.checkOwner(d2)
			l.awaitFenced(d1)

			d2.signal(syscall.SIGSTOP)
			l.awaitFenced(d2)
			// The stopped daemon cannot repair this.
			l.run(d2.ns, "tc qdisc del dev eth0 clsact")
			l.awaitFenced(d2)
			l.checkOwner(d1)
			d2.signal(syscall.SIGCONT)
			d1.await(isServedBy("d2"))
			l.checkOwner(d2)

			d2.kill()
			l.checkOwner(d1)
			l.run(d2.ns, "nft flush ruleset")
			l.awaitFenced(d2)
			d2.start()
			l.checkOwner(d2)

			l.run(d1.ns, "tc qdisc del dev eth0 clsact")
			l.awaitFenced(d1)
			d2.await(hasStandby("d1"))
			l.must(d2.command("move", vip4, "10.9.0.2"))
			l.checkOwner(d1)
			d1.awaitStatusText("single, owner d1; pinned to d1; prefer d2, d1; failback true")
			l.checkNoLANFaults()

			l.stopCleanly(d1)
			l.checkOwner(d2)
			l.stopCleanly(d2)
			l.checkNoLeftovers(d1, sysctls)
		})
	}
}

// An owner that wakes up without its lease finds requests in its sockets. Nobody has taken
// over, since no majority is left, so any answer is wrong.
func TestSingleModeOwnerAnswersNoARPWithoutLease(t *testing.T) {
	need.Target(t, "test-modes")
	l := newModeLab(t, 2, "mode = 'single'\nprefer = ['d1']")
	l.editConfig("[cluster]", "[cluster]\nquorum = 'majority'\nvoters = ['d1', 'd2']")
	d1, d2 := l.nodes[0], l.nodes[1]
	answers := func() (n int) {
		l.must(inNamespace(l.host, func() error {
			found, err := lan.Probe(t.Context(), "eth0", []netip.Addr{netip.MustParseAddr(vip4), netip.MustParseAddr(vip6)}, 3*pace.lease)
			n = len(found)
			return err
		}))
		return n
	}
	l.startEach()
	l.checkOwner(d1)
	if n := answers(); n != 2 {
		t.Errorf("the owner answers for %d of 2 addresses", n)
	}
	d1.signal(syscall.SIGSTOP)
	if n := answers(); n > 0 {
		t.Errorf("%d answers while the owner hangs", n)
	}
	d2.kill()
	// d1 wakes up while the client listens.
	wake := time.AfterFunc(pace.lease, func() { d1.cmd.Process.Signal(syscall.SIGCONT) })
	defer wake.Stop()
	if n := answers(); n > 0 {
		t.Errorf("%d answers from the owner that woke up", n)
	}
}

// Every director names the request as the reason for a move, whichever of them got it.
func TestSingleModeMoveIsLoggedAsOperatorRequest(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	l := newModeLab(t, 3, "mode = 'single'\nprefer = ['d1']")
	l.startEach()
	for _, n := range l.nodes {
		n.await(isServedBy("d1"), hasStandby("d2"), hasStandby("d3"))
	}
	for i, asked := range l.nodes {
		to := l.nodes[(i+1)%len(l.nodes)].name
		l.must(asked.command("move", "1", to))
		for _, n := range l.nodes {
			n.await(isServedBy(to))
			n.checkOutput("events", 0, "move requested; 100 % .*to "+to)
		}
	}
}

// An owner that is stopped between its lease check and its write sends that frame when it
// wakes up. The next owner corrects it, though its own announcements have long thinned out.
func TestNewOwnerCorrectsStaleARPAnnouncementInSingleMode(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	l := newModeLab(t, 2, "mode = 'single'\nfailback = false")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	l.checkOwner(d1)
	d2.start()
	d1.await(hasStandby("d2"))
	d1.signal(syscall.SIGSTOP)
	l.checkOwner(d2)
	misled := func(then func()) time.Duration {
		l.run(l.host, "ip neigh replace "+vip4+" nud stale dev eth0 lladdr "+d1.macOf("eth0"))
		start := time.Now()
		then()
		l.awaitNeighbourMAC(l.host, vip4, d2.macOf("eth0"))
		return time.Since(start)
	}
	// pause is the time between two announcements, which doubles each time.
	var pause time.Duration
	for i := 0; i < 100 && pause < 5*time.Second; i++ {
		pause = misled(func() {})
	}
	took := misled(func() { d1.signal(syscall.SIGCONT) })
	if t.Logf("corrected after %v", took); took > pause {
		t.Error("only the next regular announcement corrected it")
	}
}

// A released witness votes, even one of 0.1.0, which knows neither mode single nor pins.
func TestSingleModeFailsOverWithWitnessOfOlderRelease(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	released.ForEach(t, testSingleBesideReleasedWitness)
}

func testSingleBesideReleasedWitness(t *testing.T, r released.Release) {
	old := released.Binaries(t, r).Saru
	l := newModeLab(t, 3, "mode = 'single'\nprefer = ['d1']")
	l.editConfig("[cluster]", "[cluster]\nquorum = 'majority'\nvoters = ['d1', 'd2', 'd3']")
	d1, d2, witness := l.nodes[0], l.nodes[1], l.nodes[2]
	conf, err := os.ReadFile(witness.conf)
	l.must(err)
	witness.editOwnConfig(regexp.MustCompile(`(?s)\[share\].*?\n\[`).FindString(string(conf)), "role = 'witness'\n[")
	witness.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old)
	d1.start()
	d2.start()
	d1.await(isServedBy("d1"), hasStandby("d2"))
	l.must(d1.command("move", "1", "d2"))
	l.checkOwner(d2)
	d2.kill()
	l.checkOwner(d1)
}

// Two shares prefer different directors, and only one fails back.
func TestSingleModeSharesHaveIndependentOwners(t *testing.T) {
	need.Target(t, "test-modes")
	const second = "10.9.0.101"
	l := newModeLab(t, 2, "mode = 'single'\nprefer = ['d1']")
	l.editConfig("[share]", "[[share]]\nid = 2\naddresses = ['"+second+"']\ninterface = 'eth0'\ntarget = 'local'\n"+
		"mode = 'single'\nprefer = ['d2', 'd9']\nfailback = false\n[[share]]")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	d1.await(hasOwnerAndPreference(2, "d1", "d2", "d9"))
	d2.start()
	d2.await(isReadyWith(1, "d1", 256), isReadyWith(2, "d1", 256))
	d2.await(hasStandbyIn(1, "d2"), hasStandbyIn(2, "d2"))
	l.checkServedBy(d1, second)

	l.editConfig("failback = false", "failback = true")
	d1.signal(syscall.SIGHUP)
	d2.signal(syscall.SIGHUP)
	d2.awaitStatusText("owner d2; prefer d2, d9 (no such member); failback true")
	l.checkServedBy(d2, second)
	l.checkOwner(d1)

	l.must(d2.command("move", "2", "D1"))
	l.checkServedBy(d1, second)
	refused := func(status int, text string, args ...string) {
		t.Helper()
		out, err := d2.saru(append([]string{"move"}, args...)...)
		if exit, is := errors.AsType[*exec.ExitError](err); !is || exit.ExitCode() != status || !strings.Contains(out, text) {
			t.Errorf("move %v: %v, %q; want status %d and %q", args, err, out, status, text)
		}
	}
	refused(2, "use one of d1, d2", "2", "d3")
	refused(2, "no such share", "3", "d1")
	refused(2, "no such share", "d1", "1")
	refused(2, "write 'saru move SHARE DIRECTOR'", "d1")
	l.must(d2.command("drain"))
	refused(1, "d2 is draining", "1", "d2")
	l.must(d2.command("freeze"))
	refused(1, "saru unfreeze", "1", "d1")
}

// A firewall keeps clients from the owner. It gives the share up, and does not take it back.
func TestSingleModeOwnerThatFailsProbesGivesShareAway(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	l := newModeLab(t, 2, "mode = 'single'\nprefer = ['d1']\nprobe_ports = [80]")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startEach()
	d1.await(isServedBy("d1"), hasStandby("d2"), answersClients)
	l.keepCalling(l.host, "", vip4, 80)
	d1.blockVIP("")
	l.checkOwner(d2)
	d1.await(hasState("degraded"), func(st *api.Status) bool {
		return st.Members[0].ProbeStatus.IsAtFault || hasProblem("probes", "d1")(st)
	})
	l.awaitClientsStatus("clients are answered through d2", "d2", isAnswered)
	l.awaitClientsStatus("the failure is counted", "d1", func(c api.ProbeStatus) bool { return c.FailureCount > 0 })
	d1.await(hasStandby("d1"))
	d2.await(hasElected("d2"), isPinnedTo("d2"))
	l.checkOwner(d2)
}

// The mode changes as the manual describes: stop all directors but one, restart that one,
// start the others.
func TestModeChangesByDocumentedProcedure(t *testing.T) {
	need.Target(t, "test-modes", need.CountedClock)
	need.Long(t)
	l := newModeLab(t, 2, "mode = 'flood'")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.setFlooding("on", d1, d2)
	l.start()
	stop := l.startTraffic()
	defer stop()
	l.checkServedByAll(sharedMAC.String())
	was := "flood"
	for _, mode := range []string{"single", "forward", "single", "flood"} {
		l.editConfig("'"+was+"'", "'"+mode+"'")
		l.stopCleanly(d2)
		// This start comes too early: d1 still has the old mode.
		d2.start()
		d2.awaitStatusText("another version or share configuration")
		l.stopCleanly(d2)
		mark := time.Now()
		l.stopCleanly(d1)
		d1.start()
		l.awaitBuckets("the first serves", l.sharedBy(1))
		d2.start()
		switch mode {
		case "single":
			d2.await(hasStandby("d2"))
			l.checkOwner(d1)
		case "forward":
			l.checkServedByAll(d1.macOf("eth0"))
		case "flood":
			l.checkServedByAll(sharedMAC.String())
		}
		l.logTraffic(was+" to "+mode, mark)
		was = mode
	}
	stop()
	l.checkNoDuplicates()
}

// The real servers' gateway moves with the share, on a LAN of its own.
func TestNATGatewayMovesWithShareInSingleMode(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	// TestSingleModeKeepsConnections moves the gateway under IPv4.
	need.Variation(t)
	s := natSites["IPv6"]
	l, client, servers := s.build(t, 2)
	d1, d2 := l.nodes[0], l.nodes[1]
	l.editConfig("[share]", "[share]\nmode = 'single'\nprefer = ['d1']")
	d2.editOwnConfig("[share]", "[share]\nbackend = 'bpf'")
	servedBy := func(n *node) {
		t.Helper()
		l.awaitNeighbourMAC(client, s.vip, n.macOf("eth0"))
		for _, r := range servers {
			l.awaitNeighbourMAC(r, s.gateway, n.macOf("eth1"))
		}
		if by := l.countAnswers(client, s.network, "", s.hostPort(s.vip, 80), 0, 0); by["r21"]+by["r22"] != 1 {
			t.Errorf("through %s: answered by %v", n.name, by)
		}
		if out := l.run(servers[0], "curl -sg -m 10 http://"+s.hostPort(s.client, 443)+"/"); !strings.Contains(out, s.vip) {
			t.Errorf("through %s: a real server asked outside and got %q", n.name, out)
		}
	}
	l.startEach()
	d1.await(isServedBy("d1"), hasStandby("d2"))
	servedBy(d1)
	// The standby's health checks must reach the real servers.
	l.run(d2.ns, "curl -sg -m 10 http://"+s.hostPort(fmt.Sprintf(s.serverFormat, 21), 8080)+"/")
	l.checkNoLANFaults()
	l.run(l.switchNS, "ip link set d1-in down")
	d2.await(isServedBy("d2"))
	servedBy(d2)
}
