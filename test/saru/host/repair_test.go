package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	kernel "saru/test/lab"
	"saru/test/need"
)

// A site is two directors and a client. Tests damage the kernel of the first director.
type site struct {
	*lab
	victim   *node
	clientNS netns.NsHandle
	vips     []string
}

// The setups of a site.
const (
	setupFlood   = "flood"
	setupForward = "forward"
	setupNfqueue = "nfqueue"
	setupNAT     = "nat"
)

// newSite builds a site whose directors have not started yet. Their cluster is on eth1,
// which under LVS-NAT is the inside interface, too.
func newSite(t *testing.T, setup string) *site {
	if setup == setupNAT {
		need.Modules(t, "ip_vs")
	}
	// A guest has no processor time for two sites.
	if !emulated {
		t.Parallel()
	}
	l := newLab(t, 2, "")
	s := &site{l, l.nodes[0], l.newNS(), []string{"10.9.0.100"}}
	l.addClusterNetwork()
	l.plug(s.clientNS, "br0", "client", "10.9.0.1")
	switch setup {
	case setupForward:
		l.editConfig("[share]", "[share]\nmode = \"forward\"")
	case setupNfqueue:
		l.editConfig("[share]", "[share]\nbackend = \"nfqueue\"")
	case setupNAT:
		l.editConfig(`target = "local"`, "target = \"ipvs\"\n[share.inside]\ninterface = \"eth1\"\naddress = \"192.168.6.1\"\nnetworks = [\"192.168.6.0/24\"]")
		server := l.newNS()
		l.plug(server, "br1", "server", "192.168.6.21")
		l.run(server, "ip route add default via 192.168.6.1")
		l.serveHTTP(server, ":8080", "server")
		for _, n := range l.nodes {
			l.must(n.sh("sysctl -qw net.ipv4.ip_forward=1; ipvsadm -A -t 10.9.0.100:80 -s rr; ipvsadm -a -t 10.9.0.100:80 -r 192.168.6.21:8080 -m"))
		}
		return s
	}
	l.editConfig("[share]", "[share]\nprobe_ports = [80]")
	t.Cleanup(l.startNameServers("tcp", ":80").close)
	return s
}

// byBackend returns the value for the backend under test. The backends' tables have different
// chains.
func byBackend[T any](t *testing.T, rules, program T) T {
	if kernel.TestedBackend(t.Name()).InUse() == "bpf" {
		return program
	}
	return rules
}

// awaitWarningAfter calls do, and waits until the victim logs a warning or an error with the
// text. It tests the wording, which must name what was damaged.
func (s *site) awaitWarningAfter(text string, do func()) {
	s.Helper()
	before, err := os.ReadFile(s.victim.conf + ".log")
	s.must(err)
	do()
	s.eventually("the log names "+text, func() string {
		log, err := os.ReadFile(s.victim.conf + ".log")
		s.must(err)
		for line := range strings.Lines(string(log[len(before):])) {
			if strings.Contains(line, text) && !strings.Contains(line, "level=INFO") {
				return ""
			}
		}
		return "no such warning"
	})
}

// awaitScriptSuccess waits until a script succeeds on the victim.
func (s *site) awaitScriptSuccess(script string) {
	s.Helper()
	s.eventually("the kernel is restored", func() string {
		if err := s.victim.sh(script); err != nil {
			return err.Error()
		}
		return ""
	})
}

// awaitServed waits until the given number of directors share evenly, and clients are
// answered.
func (s *site) awaitServed(after string, directors int) {
	s.Helper()
	s.awaitBuckets("shared after: "+after, func(open map[string]int) bool {
		return open["d2"] == 256/directors && open["d1"] == 256-open["d2"]
	})
	s.awaitAnswers(after)
}

// awaitAnswers waits until a client without neighbour entries gets an answer to each of its
// connections.
func (s *site) awaitAnswers(after string) {
	s.Helper()
	s.eventually("served after: "+after, func() string {
		s.run(s.clientNS, "ip neigh flush dev eth0")
		for i := range 24 {
			if err := inNamespace(s.clientNS, func() error {
				_, err := fetchName("tcp", ":0", net.JoinHostPort(s.vips[i%len(s.vips)], "80"))
				return err
			}); err != nil {
				return err.Error()
			}
		}
		return ""
	})
}

// A damage is a change to kernel state that saru has installed.
type damage struct {
	script string
	// wantWarning is a part of the warning that saru must log.
	wantWarning string
	// restoredCheck is a script that succeeds once the damage is repaired.
	restoredCheck string
}

func changedSysctl(key, wrong, right string) damage {
	key = "net.ipv4.conf." + key
	return damage{"sysctl -qw " + key + "=" + wrong, key, "test $(sysctl -n " + key + ") = " + right}
}

func deletedAddress(a string) damage {
	host, _, _ := strings.Cut(a, "/")
	return damage{"ip addr del " + a + " dev lo", host, "ip addr show dev lo | grep -q " + a}
}

// deletedMAC removes the shared MAC from an interface. Each socket's membership needs a
// command of its own.
func deletedMAC(prefix, device string) damage {
	listed := "bridge fdb show dev " + device + " | grep -o '^" + prefix + "...'"
	return damage{"mac=$(" + listed + "); for i in 1 2 3; do bridge fdb del $mac dev " + device + " self || :; done", prefix, listed}
}

func dormantTable(name string) damage {
	return damage{"nft add table " + name + " '{ flags dormant; }'", "table", "! nft list table " + name + " | grep -q dormant"}
}

func flushedNftObject(what, content string) damage {
	return damage{"nft flush " + what, "table", "nft list " + what + " | grep -q " + content}
}

// Everything that saru puts into the kernel is damaged in turn, in every setup. saru
// restores it and warns, and clients are served by both directors again.
func TestChangedKernelStateIsRepaired(t *testing.T) {
	need.Packages(t, "nftables")
	need.Kernel(t, need.Cluster)
	const fence = "tc filter show dev eth0 ingress | grep -q saru-fence"
	for setup, all := range map[string][]damage{
		setupFlood: {
			flushedNftObject("ruleset", byBackend(t, "gate", "mute")),
			dormantTable(byBackend(t, "netdev saru", "inet saru")),
			deletedAddress("10.9.0.100/32"),
			deletedAddress("2001:db8:9::100/128"),
			{"ip route del local 10.9.0.128/30 dev lo", "10.9.0.128/30", "ip route show table local | grep -q 10.9.0.128/30"},
			changedSysctl("eth0.arp_ignore", "0", "3"),
			flushedNftObject("set arp saru_claims vips", "10.9.0.100"),
			changedSysctl("eth0.arp_announce", "0", "2"),
			changedSysctl("eth0.rp_filter", "1", "2"),
			deletedMAC("02:00:5e:00:01", "eth0"),
			byBackend(t,
				damage{"nft replace rule netdev saru gate handle 2 drop", "table", "! nft list table netdev saru | grep -q drop"},
				flushedNftObject("chain inet saru mute", "goto"),
			),
			{
				"ip link set eth0 mtu 1200; ip link set eth0 mtu 1500; ip addr add 2001:db8:9::2/64 dev eth0 nodad",
				"ff02::1:ff00:100", "ip maddr show dev eth0 | grep -q ff02::1:ff00:100",
			},
		},
		setupForward: {
			{"tc qdisc del dev eth0 clsact", "fence", fence},
			{"tc filter del dev eth0 ingress", "fence", fence},
			dormantTable("netdev saru_forward"),
			flushedNftObject("map netdev saru_forward open", "elements"),
			flushedNftObject("chain netdev saru_forward vip_ip", "goto"),
			flushedNftObject("ruleset", "gate"),
			{"ip link set eth0 address 02:00:00:00:00:77", "new MAC", "nft list table netdev saru_forward | grep -Eq '00:?00:?77'"},
		},
		setupNfqueue: {
			flushedNftObject("chain inet saru input_ip", "lapsed"),
			dormantTable("inet saru"),
		},
		setupNAT: {
			deletedAddress("192.168.6.1/32"),
			changedSysctl("eth1.arp_ignore", "0", "3"),
			deletedMAC("02:00:5e:00:02", "eth1"),
			flushedNftObject("chain inet saru ingress_inside", byBackend(t, "goto", "priority.set")),
		},
	} {
		t.Run(setup, func(t *testing.T) {
			s := newSite(t, setup)
			if setup == setupFlood {
				s.editConfig(`["10.9.0.100"]`, `["10.9.0.100", "10.9.0.128/30", "2001:db8:9::100"]`)
				s.vips = append(s.vips, "10.9.0.129", "2001:db8:9::100")
				for i, ns := range []netns.NsHandle{s.clientNS, s.nodes[0].ns, s.nodes[1].ns} {
					s.run(ns, fmt.Sprintf("ip addr add 2001:db8:9::%d/64 dev eth0 nodad", i+1))
				}
			}
			s.start()
			// The end of the first planned move would rewrite damaged routes.
			if setup == setupForward {
				s.awaitScriptSuccess("nft list set netdev saru_forward foreign | grep -q elements")
				s.awaitScriptSuccess("! nft list map netdev saru_forward also_rest_0 | grep -q elements")
			}
			for _, d := range all {
				s.awaitWarningAfter(d.wantWarning, func() { s.must(s.victim.sh(d.script)) })
				s.awaitScriptSuccess(d.restoredCheck)
				s.awaitServed(d.script, 2)
			}
		})
	}
}

// A director that cannot repair a damage leaves all clients to the other one, and names
// the damage in its status. It returns when the operator has removed the cause.
func TestUnrepairableKernelStateMovesShare(t *testing.T) {
	need.Packages(t, "nftables")
	// Only the process that owns a table can change it.
	seized := func(table string) func(*site) func() {
		return func(s *site) func() {
			nft := exec.Command("nft", "-i")
			commands, err := nft.StdinPipe()
			s.must(err)
			s.must(inNamespace(s.victim.ns, nft.Start))
			s.Cleanup(func() { commands.Close(); nft.Wait() })
			fmt.Fprintf(commands, "delete table %s; add table %[1]s { flags owner; }\n", table)
			return func() { commands.Close() }
		}
	}
	script := func(do, undo string) func(*site) func() {
		return func(s *site) func() {
			s.must(s.victim.sh(do))
			return func() { s.must(s.victim.sh(undo)) }
		}
	}
	for _, c := range []struct {
		name, setup, wantText string
		do                    func(*site) (undo func())
	}{
		{"table", setupFlood, "the table saru is", seized("inet saru")},
		{"gate", setupNfqueue, "the table saru is", seized("netdev saru")},
		{"forwarder", setupForward, "the table saru_forward is", seized("netdev saru_forward")},
		{"loopback", setupFlood, "127.0.0.1/8", script("ip addr flush dev lo", "ip addr add 127.0.0.1/8 dev lo")},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSite(t, c.setup)
			// The lease of backend bpf does not need the loopback address.
			if c.name == "loopback" {
				s.editConfig("[share]", "[share]\nbackend = 'nftables'")
			}
			s.start()
			var undo func()
			s.awaitWarningAfter(c.wantText, func() { undo = c.do(s) })
			s.awaitServed("the damage", 1)
			if out, _ := s.victim.saru("status"); !strings.Contains(out, c.wantText) {
				t.Errorf("status does not name the damage:\n%s", out)
			}
			undo()
			s.awaitServed("the remedy", 2)
		})
	}
}

// In a container /proc/sys is read-only. One failed start names every sysctl with its
// value, and saru runs once these are set from outside.
func TestReadOnlySysctlsAreAllNamedAtStart(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	l.must(d.sh("cd /proc/sys/net/ipv4/conf; for f in */arp_ignore */arp_announce all/rp_filter; do echo 0 >$f; done; echo 1 >eth0/rp_filter"))
	container := []string{"unshare", "-m", "sh", "-c", `mount -o bind,ro /proc/sys /proc/sys && exec "$@"`, "sh"}
	d.startWith(nil, container...)
	if d.wait() == 0 {
		t.Error("exit status 0")
	}
	log, err := os.ReadFile(d.conf + ".log")
	l.must(err)
	for _, m := range regexp.MustCompile(`(net\.\S+) is \d and must be (\d)`).FindAllStringSubmatch(string(log), -1) {
		l.run(d.ns, "sysctl -qw "+m[1]+"="+m[2])
	}
	d.startWith(nil, container...)
	l.awaitBuckets("it serves", l.sharedBy(1))
}

// A script for real servers takes a virtual address off a director, and saru puts it back. If
// that is impossible, the other director gets the share, and the status gives the reason. If
// it is impossible on all directors, all serve what they can.
func TestRemovedVIPIsRestoredOrMovesShare(t *testing.T) {
	l := newLab(t, 2, "")
	l.editConfig(`["10.9.0.100"]`, `["10.9.0.100", "2001:db8:9::100"]`)
	d1, d2, client := l.nodes[0], l.nodes[1], l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	l.start()
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	port := 30000
	answered := func(what string, directors int) {
		t.Helper()
		port += 50
		if by := l.countAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", port, port+49); len(by) < directors {
			t.Errorf("%s: answered by %v", what, by)
		}
	}
	answered("both serve", 2)
	l.run(d1.ns, "ip addr del 10.9.0.100/32 dev lo")
	answered("the address was taken off one", 2)

	off, on := "sysctl -qw net.ipv6.conf.lo.disable_ipv6=1", "sysctl -qw net.ipv6.conf.lo.disable_ipv6=0"
	l.run(d1.ns, off)
	l.awaitBuckets("the other has all", func(open map[string]int) bool { return open["d2"] == 256 })
	if st, err := d1.status(); err != nil || st.State != "degraded" || !strings.Contains(st.StateReason, "2001:db8:9::100 is not there") {
		t.Errorf("%+v, %v", st, err)
	}
	l.run(d2.ns, off)
	l.awaitBuckets("both are degraded, and share", l.sharedBy(2))
	answered("no director has IPv6", 1)
	l.run(d1.ns, on)
	l.run(d2.ns, on)
	l.awaitBuckets("both share again", l.sharedBy(2))
}

// A killed keepalived has left the virtual address on the interface. The kernel answers ARP
// for it, so this director gets all clients. 'saru check' and the status name the address.
func TestVIPAddedToInterfaceIsReported(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	l.start()
	const wantText = "ip addr del 10.9.0.100/24 dev eth0"
	named := func(want bool) func() string {
		return func() string {
			st, err := d.status()
			if err != nil || strings.Contains(strings.Join(st.LANFaults, "\n"), wantText) != want {
				return fmt.Sprintf("%v, %v; named: want %v", st.LANFaults, err, want)
			}
			return ""
		}
	}
	l.run(d.ns, "ip addr add 10.9.0.100/24 dev eth0")
	l.eventually("it is named", named(true))
	if out, err := d.saru("check"); err == nil || !strings.Contains(out, wantText) {
		t.Errorf("check: %v\n%s", err, out)
	}
	l.run(d.ns, "ip addr del 10.9.0.100/24 dev eth0")
	l.eventually("it is gone", named(false))
}

// The share's interface becomes a port of a bridge, which takes all its frames. The share is
// closed meanwhile, and 'saru check' names the bridge.
func TestShareClosesWhileInterfaceIsBridgePort(t *testing.T) {
	l := newLab(t, 2, "")
	d1 := l.nodes[0]
	l.start()
	l.run(d1.ns, "ip link add br0 type bridge")
	l.run(d1.ns, "ip link set eth0 master br0")
	l.awaitBuckets("the other has all", func(open map[string]int) bool { return open["d2"] == 256 })
	if st, err := d1.status(); err != nil || !strings.Contains(strings.Join(st.LANFaults, "\n"), "interface eth0 is a port of the bridge br0") {
		t.Errorf("%+v, %v", st, err)
	}
	if out, err := d1.saru("check"); err == nil || !strings.Contains(out, "name br0") {
		t.Errorf("check: %v\n%s", err, out)
	}
	l.run(d1.ns, "ip link set eth0 nomaster")
	l.awaitBuckets("both share again", l.sharedBy(2))
}

// saru does not poll links, addresses and routes. The kernel's report of a change must reach the
// status and systemd long before the next safety check.
func TestReportedChangeIsNoticedWithoutPolling(t *testing.T) {
	for _, c := range []struct{ name, command, wantText string }{
		{"stray address", "ip addr add 10.9.0.100/24 dev eth0", "ip addr del 10.9.0.100/24 dev eth0"},
		{"own address", "ip addr flush dev eth0", "it has lost its own address"},
		{"link", "ip link set eth0 down", "interface eth0 is down"},
		{"route", "ip route flush table local dev lo root 127.0.0.0/8", "the route that renews the lease"},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newLab(t, 1, "")
			d := l.nodes[0]
			l.editConfig("[share]", "[share]\nbackend = 'nftables'")
			expect := d.startNotifying()
			expect("STATUS=healthy")
			// The comparisons that follow the start's own changes must be over.
			time.Sleep(3 * time.Second)
			changedAt := time.Now()
			l.run(d.ns, c.command)
			expect(c.wantText)
			if took := time.Since(changedAt); took > 8*time.Second {
				t.Errorf("systemd learnt of it after %v", took)
			}
		})
	}
}
