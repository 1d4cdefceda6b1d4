package modes

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/partition/nft"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// A router spreads flows over the directors, and cannot know that saru was killed on one of
// them. The others serve the packets that it still sends there.
func TestFramesToKilledDirectorAreStillForwarded(t *testing.T) {
	withEachForwarder(t, 3, testFramesToKilledDirector)
}

// withEachForwarder runs a test on directors in mode forward that have not started yet: once with
// BPF where the kernel allows it, and once with nftables.
func withEachForwarder(t *testing.T, directors int, test func(*testing.T, *sarulab.Lab)) {
	for _, backend := range []string{"auto", "nftables"} {
		t.Run(backend, func(t *testing.T) {
			l := sarulab.New(t, directors, "")
			l.EditConfig("[share]", fmt.Sprintf("[share]\nmode = 'forward'\nbackend = %q", backend))
			test(t, l)
		})
	}
}

func testFramesToKilledDirector(t *testing.T, l *sarulab.Lab) {
	client, d2 := l.NewNS(), l.Nodes[1]
	l.Plug(client, "br0", "client", "10.9.0.1")
	l.Start()
	servers := l.StartNameServers("tcp4", ":80")
	defer servers.Close()
	mac := strings.Fields(l.RunIn(d2.NS, "ip -br link show dev eth0"))[2]
	l.RunIn(client, "ip neigh replace 10.9.0.100 nud permanent dev eth0 lladdr "+mac)
	ask := func(port int) map[string]int {
		return l.CountAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", port, port+29)
	}
	if by := ask(30000); len(by) != 3 {
		t.Errorf("answered by %v, want all", by)
	}
	d2.Kill()
	l.AwaitBuckets("taken over", l.SharedBy(2))
	time.Sleep(nft.RoutesTTL)
	if by := ask(31000); len(by) != 2 || by["d2"] > 0 {
		t.Errorf("answered by %v, want the others", by)
	}
}

// The switch does not flood. The master answers ARP with its own MAC, and forwards the other
// directors' packets to them. If any director dies, hangs or leaves, the others go on, and no
// datagram is accepted twice.
func TestForwardModeKeepsServingDuringFailures(t *testing.T) {
	need.Quick(t)
	withEachForwarder(t, 3, testServingDuringFailures)
}

func testServingDuringFailures(t *testing.T, l *sarulab.Lab) {
	d1, d2, d3 := l.Nodes[0], l.Nodes[1], l.Nodes[2]
	d1.Start()
	l.AwaitBuckets("one serves", l.SharedBy(1))
	d2.Start()
	d3.Start()
	l.AwaitBuckets("three share", l.SharedBy(3))
	stop := l.StartTraffic()
	defer stop()
	for _, port := range []string{"d1", "d2", "d3", "client"} {
		l.Must(sarulab.InNamespace(l.SwitchNS, func() error { return exec.Command("bridge", "link", "set", "dev", port, "flood", "off").Run() }))
	}
	steady := func(what string, mark time.Time, want ...string) {
		t.Helper()
		time.Sleep(time.Second)
		l.LogTraffic(what, mark)
		s := l.Ledger.Between(mark, time.Now().Add(-100*time.Millisecond))
		if s.Lost > s.Sent/20 || len(s.By) != len(want) {
			t.Errorf("%s: %d of %d datagrams lost, accepted by %v; want %v", what, s.Lost, s.Sent, s.By, want)
		}
	}
	time.Sleep(500 * time.Millisecond)
	steady("steady", time.Now(), "d1", "d2", "d3")
	st, err := d1.Status()
	if f := st.Filter; err != nil || st.Share.Mode != "forward" || st.Master != "d1" || f.ForwardedPackets == 0 || !f.IsIntact {
		t.Errorf("the master's status: %+v, %v", st, err)
	}

	// The nftables table and the tc fence both keep packets out. saru restores either if it is
	// removed.
	mark := time.Now()
	l.RunIn(d1.NS, "nft flush ruleset")
	time.Sleep(1500 * time.Millisecond)
	l.RunIn(d1.NS, "tc qdisc del dev eth0 clsact")
	time.Sleep(1500 * time.Millisecond)
	l.AwaitBuckets("three share after a flush", l.SharedBy(3))
	l.LogTraffic("nft flush ruleset", mark)
	if out := l.RunIn(d1.NS, "tc filter show dev eth0 ingress"); !strings.Contains(out, "saru-fence") {
		t.Errorf("the fence did not come back: %q", out)
	}
	steady("after that", time.Now(), "d1", "d2", "d3")

	mark = time.Now()
	d2.Kill()
	l.AwaitBuckets("a forwarded-to director's share is taken over", l.SharedBy(2))
	l.LogTraffic("kill -9 of another", mark)
	steady("after that", time.Now(), "d1", "d3")
	mark = time.Now()
	d2.Start()
	l.AwaitBuckets("back", l.SharedBy(3))
	time.Sleep(1200 * time.Millisecond)
	l.LogTraffic("rejoin", mark)
	steady("after that", time.Now(), "d1", "d2", "d3")

	// The master's kernel goes on forwarding until the hosts' ARP caches have the next master.
	mark = time.Now()
	d1.Kill()
	l.AwaitBuckets("the master's share is taken over", l.SharedBy(2))
	l.LogTraffic("kill -9 of the master", mark)
	steady("after that", time.Now(), "d2", "d3")
	master := func() *sarulab.Node {
		for _, n := range l.Nodes {
			if n.Cmd == nil {
				continue
			}
			if st, err := n.Status(); err == nil {
				for _, m := range l.Nodes {
					if m.Name == st.Master {
						return m
					}
				}
			}
		}
		t.Fatal("nobody knows a master")
		return nil
	}
	d1.Start()
	l.AwaitBuckets("back", l.SharedBy(3))

	mark = time.Now()
	stopped := master()
	stopped.Signal(syscall.SIGSTOP)
	time.Sleep(1500 * time.Millisecond)
	l.LogTraffic("SIGSTOP of the master", mark)
	if by := l.Ledger.Between(mark.Add(time.Second), time.Now().Add(-50*time.Millisecond)).By; by[stopped.Name] > 0 || len(by) != 2 {
		t.Errorf("a second after %s, the master, was stopped: accepted by %v", stopped.Name, by)
	}
	stopped.Signal(syscall.SIGCONT)
	l.AwaitBuckets("back after SIGCONT", l.SharedBy(3))
	for _, n := range l.Nodes {
		if st, err := n.Status(); err != nil || len(st.AddressConflicts) > 0 {
			t.Errorf("%s takes directors for address conflicts: %v, %v", n.Name, st.AddressConflicts, err)
		}
	}

	time.Sleep(time.Second)
	mark = time.Now()
	leaving := master()
	leaving.Signal(syscall.SIGTERM)
	if code := leaving.Wait(); code != 0 {
		t.Errorf("exit status %d after SIGTERM", code)
	}
	l.AwaitBuckets("given away by SIGTERM", l.SharedBy(2))
	time.Sleep(300 * time.Millisecond)
	l.LogTraffic("SIGTERM of the master", mark)
	if s := l.Ledger.Between(mark, time.Now().Add(-100*time.Millisecond)); s.Gap > 300*time.Millisecond {
		t.Errorf("a planned stop of the master: %d lost, a gap of %v", s.Lost, s.Gap)
	}
	l.CheckKernelIsClean(leaving)
	l.Must(sarulab.InNamespace(leaving.NS, func() error {
		out, err := exec.Command("sh", "-c", "tc qdisc show dev eth0; nft list tables").CombinedOutput()
		if strings.Contains(string(out), "clsact") || strings.Contains(string(out), "saru") {
			return fmt.Errorf("left behind: %s", out)
		}
		return err
	}))
	stop()
	l.CheckNoDuplicates()
}

// The master advertises an IPv6 address with its own MAC. After its death the next master
// does.
func TestModeForwardMovesIPv6AddressToNextMaster(t *testing.T) {
	withEachForwarder(t, 2, testIPv6AddressMoves)
}

func testIPv6AddressMoves(t *testing.T, l *sarulab.Lab) {
	const vip, on = "2001:db8:9::100", "[2001:db8:9::100]:80"
	l.EditConfig(`["10.9.0.100"]`, `["10.9.0.100", "`+vip+`"]`)
	for i, n := range l.Nodes {
		l.RunIn(n.NS, fmt.Sprintf("ip -6 addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
	}
	client := l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.1")
	l.RunIn(client, "ip -6 addr add 2001:db8:9::1/64 dev eth0 nodad")
	for _, port := range []string{"d1", "d2", "client"} {
		l.RunIn(l.SwitchNS, "bridge link set dev "+port+" flood off")
	}
	l.Start()
	servers := l.StartNameServers("tcp6", on)
	defer servers.Close()
	if by := l.CountAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30000, 30019); len(by) != 2 {
		t.Errorf("answered by %v, want both", by)
	}
	st, err := l.Nodes[0].Status()
	l.Must(err)
	for _, n := range l.Nodes {
		if n.Name == st.Master {
			n.Kill()
		}
	}
	l.AwaitBuckets("the other has all", l.SharedBy(1))
	if by := l.CountAnswers(client, "tcp6", "[2001:db8:9::1]", on, 31000, 31009); len(by) != 1 || by[st.Master] > 0 {
		t.Errorf("with the master dead: answered by %v", by)
	}
}

// A client on the LAN has an ARP entry for an address of a virtual network. When
// the master stops, the next one replaces that entry at once.
func TestModeForwardAnnouncesVirtualNetwork(t *testing.T) {
	l := sarulab.New(t, 2, "")
	l.EditConfig("[share]", "[share]\nmode = \"forward\"")
	l.EditConfig(`["10.9.0.100"]`, `["10.9.0.96/28"]`)
	client := l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.1")
	l.Start()
	servers := l.StartNameServers("tcp4", ":80")
	defer servers.Close()
	l.CountAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", 30000, 30000)
	st, err := l.Nodes[0].Status()
	l.Must(err)
	for _, n := range l.Nodes {
		if n.Name == st.Master {
			l.StopCleanly(n)
		}
	}
	l.AwaitBuckets("the other has all", l.SharedBy(1))
	mark := time.Now()
	l.CountAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", 31000, 31000)
	if took := time.Since(mark); took > sarulab.Pace.Timeout/20 {
		t.Errorf("no answer for %v after the master had stopped", took)
	}
}
