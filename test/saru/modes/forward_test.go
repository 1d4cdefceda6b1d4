package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/partition/nft"
	"saru/test/need"
)

// A router spreads flows over the directors, and cannot know that saru was killed on one of
// them. The others serve the packets that it still sends there.
func TestFramesToKilledDirectorAreStillForwarded(t *testing.T) {
	l := newLab(t, 3, "")
	l.editConfig("[share]", "[share]\nmode = \"forward\"")
	client, d2 := l.newNS(), l.nodes[1]
	l.plug(client, "br0", "client", "10.9.0.1")
	l.start()
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	mac := strings.Fields(l.run(d2.ns, "ip -br link show dev eth0"))[2]
	l.run(client, "ip neigh replace 10.9.0.100 nud permanent dev eth0 lladdr "+mac)
	ask := func(port int) map[string]int {
		return l.countAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", port, port+29)
	}
	if by := ask(30000); len(by) != 3 {
		t.Errorf("answered by %v, want all", by)
	}
	d2.kill()
	l.awaitBuckets("taken over", l.sharedBy(2))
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
	l := newLab(t, 3, "")
	d1, d2, d3 := l.nodes[0], l.nodes[1], l.nodes[2]
	for _, n := range l.nodes {
		b, err := os.ReadFile(n.conf)
		l.must(err)
		l.must(os.WriteFile(n.conf, bytes.Replace(b, []byte("[share]"), []byte("[share]\nmode = \"forward\""), 1), 0o600))
	}
	d1.start()
	l.awaitBuckets("one serves", l.sharedBy(1))
	d2.start()
	d3.start()
	l.awaitBuckets("three share", l.sharedBy(3))
	stop := l.startTraffic()
	defer stop()
	for _, port := range []string{"d1", "d2", "d3", "client"} {
		l.must(inNamespace(l.switchNS, func() error { return exec.Command("bridge", "link", "set", "dev", port, "flood", "off").Run() }))
	}
	steady := func(what string, mark time.Time, want ...string) {
		t.Helper()
		time.Sleep(time.Second)
		l.logTraffic(what, mark)
		s := l.ledger.Between(mark, time.Now().Add(-100*time.Millisecond))
		if s.Lost > s.Sent/20 || len(s.By) != len(want) {
			t.Errorf("%s: %d of %d datagrams lost, accepted by %v; want %v", what, s.Lost, s.Sent, s.By, want)
		}
	}
	time.Sleep(500 * time.Millisecond)
	steady("steady", time.Now(), "d1", "d2", "d3")
	st, err := d1.status()
	if f := st.Filter; err != nil || st.Share.Mode != "forward" || st.Master != "d1" || f.ForwardedPackets == 0 || !f.IsIntact {
		t.Errorf("the master's status: %+v, %v", st, err)
	}

	// The nftables table and the tc fence both keep packets out. saru restores either if it is
	// removed.
	mark := time.Now()
	l.run(d1.ns, "nft flush ruleset")
	time.Sleep(1500 * time.Millisecond)
	l.run(d1.ns, "tc qdisc del dev eth0 clsact")
	time.Sleep(1500 * time.Millisecond)
	l.awaitBuckets("three share after a flush", l.sharedBy(3))
	l.logTraffic("nft flush ruleset", mark)
	if out := l.run(d1.ns, "tc filter show dev eth0 ingress"); !strings.Contains(out, "saru-fence") {
		t.Errorf("the fence did not come back: %q", out)
	}
	steady("after that", time.Now(), "d1", "d2", "d3")

	mark = time.Now()
	d2.signal(syscall.SIGKILL)
	d2.wait()
	l.awaitBuckets("a forwarded-to director's share is taken over", l.sharedBy(2))
	l.logTraffic("kill -9 of another", mark)
	steady("after that", time.Now(), "d1", "d3")
	mark = time.Now()
	d2.start()
	l.awaitBuckets("back", l.sharedBy(3))
	time.Sleep(1200 * time.Millisecond)
	l.logTraffic("rejoin", mark)
	steady("after that", time.Now(), "d1", "d2", "d3")

	// The master's kernel goes on forwarding until the hosts' ARP caches have the next master.
	mark = time.Now()
	d1.signal(syscall.SIGKILL)
	d1.wait()
	l.awaitBuckets("the master's share is taken over", l.sharedBy(2))
	l.logTraffic("kill -9 of the master", mark)
	steady("after that", time.Now(), "d2", "d3")
	master := func() *node {
		for _, n := range l.nodes {
			if n.cmd == nil {
				continue
			}
			if st, err := n.status(); err == nil {
				for _, m := range l.nodes {
					if m.name == st.Master {
						return m
					}
				}
			}
		}
		t.Fatal("nobody knows a master")
		return nil
	}
	d1.start()
	l.awaitBuckets("back", l.sharedBy(3))

	mark = time.Now()
	stopped := master()
	stopped.signal(syscall.SIGSTOP)
	time.Sleep(1500 * time.Millisecond)
	l.logTraffic("SIGSTOP of the master", mark)
	if by := l.ledger.Between(mark.Add(time.Second), time.Now().Add(-50*time.Millisecond)).By; by[stopped.name] > 0 || len(by) != 2 {
		t.Errorf("a second after %s, the master, was stopped: accepted by %v", stopped.name, by)
	}
	stopped.signal(syscall.SIGCONT)
	l.awaitBuckets("back after SIGCONT", l.sharedBy(3))
	for _, n := range l.nodes {
		if st, err := n.status(); err != nil || len(st.AddressConflicts) > 0 {
			t.Errorf("%s takes directors for address conflicts: %v, %v", n.name, st.AddressConflicts, err)
		}
	}

	time.Sleep(time.Second)
	mark = time.Now()
	leaving := master()
	leaving.signal(syscall.SIGTERM)
	if code := leaving.wait(); code != 0 {
		t.Errorf("exit status %d after SIGTERM", code)
	}
	l.awaitBuckets("given away by SIGTERM", l.sharedBy(2))
	time.Sleep(300 * time.Millisecond)
	l.logTraffic("SIGTERM of the master", mark)
	if s := l.ledger.Between(mark, time.Now().Add(-100*time.Millisecond)); s.Gap > 300*time.Millisecond {
		t.Errorf("a planned stop of the master: %d lost, a gap of %v", s.Lost, s.Gap)
	}
	l.checkKernelIsClean(leaving)
	l.must(inNamespace(leaving.ns, func() error {
		out, err := exec.Command("sh", "-c", "tc qdisc show dev eth0; nft list tables").CombinedOutput()
		if strings.Contains(string(out), "clsact") || strings.Contains(string(out), "saru") {
			return fmt.Errorf("left behind: %s", out)
		}
		return err
	}))
	stop()
	l.checkNoDuplicates()
}

// The master advertises an IPv6 address with its own MAC. After its death the next master
// does.
func TestModeForwardMovesIPv6AddressToNextMaster(t *testing.T) {
	const vip, on = "2001:db8:9::100", "[2001:db8:9::100]:80"
	l := newLab(t, 2, "")
	l.editConfig("[share]", "[share]\nmode = \"forward\"")
	l.editConfig(`["10.9.0.100"]`, `["10.9.0.100", "`+vip+`"]`)
	for i, n := range l.nodes {
		l.run(n.ns, fmt.Sprintf("ip -6 addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
	}
	client := l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	l.run(client, "ip -6 addr add 2001:db8:9::1/64 dev eth0 nodad")
	for _, port := range []string{"d1", "d2", "client"} {
		l.run(l.switchNS, "bridge link set dev "+port+" flood off")
	}
	l.start()
	servers := l.startNameServers("tcp6", on)
	defer servers.close()
	if by := l.countAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30000, 30019); len(by) != 2 {
		t.Errorf("answered by %v, want both", by)
	}
	st, err := l.nodes[0].status()
	l.must(err)
	for _, n := range l.nodes {
		if n.name == st.Master {
			n.signal(syscall.SIGKILL)
			n.wait()
		}
	}
	l.awaitBuckets("the other has all", l.sharedBy(1))
	if by := l.countAnswers(client, "tcp6", "[2001:db8:9::1]", on, 31000, 31009); len(by) != 1 || by[st.Master] > 0 {
		t.Errorf("with the master dead: answered by %v", by)
	}
}

// A client on the LAN has an ARP entry for an address of a virtual network. When
// the master stops, the next one replaces that entry at once.
func TestModeForwardAnnouncesVirtualNetwork(t *testing.T) {
	l := newLab(t, 2, "")
	l.editConfig("[share]", "[share]\nmode = \"forward\"")
	l.editConfig(`["10.9.0.100"]`, `["10.9.0.96/28"]`)
	client := l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	l.start()
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.countAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", 30000, 30000)
	st, err := l.nodes[0].status()
	l.must(err)
	for _, n := range l.nodes {
		if n.name == st.Master {
			l.stopCleanly(n)
		}
	}
	l.awaitBuckets("the other has all", l.sharedBy(1))
	mark := time.Now()
	l.countAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", 31000, 31000)
	if took := time.Since(mark); took > pace.timeout/20 {
		t.Errorf("no answer for %v after the master had stopped", took)
	}
}
