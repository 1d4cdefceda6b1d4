package host

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	kernel "saru/test/lib/lab"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// byBackend returns the value for the backend under test. The backends' tables have different
// chains.
func byBackend[T any](t *testing.T, rules, program T) T {
	if kernel.TestedBackend(t.Name()).InUse() == "bpf" {
		return program
	}
	return rules
}

// setupForwardByRules is sarulab.SetupForward with the backend nftables. Only that has a table that forwards.
const setupForwardByRules = "forward by rules"

func newDamagedPair(t *testing.T, setup string) *sarulab.DamagedPair {
	if setup != setupForwardByRules {
		return sarulab.NewDamagedPair(t, setup)
	}
	s := sarulab.NewDamagedPair(t, sarulab.SetupForward)
	s.EditConfig("[share]", "[share]\nbackend = 'nftables'")
	return s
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
		sarulab.SetupFlood: {
			flushedNftObject("ruleset", byBackend(t, "gate", "mute")),
			dormantTable(byBackend(t, "netdev saru", "inet saru")),
			deletedAddress("10.9.0.100/32"),
			deletedAddress("2001:db8:9::100/128"),
			{"ip route del local 10.9.0.128/30 dev lo", "10.9.0.128/30", "ip route show table local | grep -q 10.9.0.128/30"},
			changedSysctl("eth0.arp_ignore", "0", "3"),
			flushedNftObject("set arp saru_claims vips", "10.9.0.100"),
			changedSysctl("eth0.arp_announce", "0", "2"),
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
		sarulab.SetupForward: {
			{"tc qdisc del dev eth0 clsact", "fence", fence},
			{"tc filter del dev eth0 ingress", "fence", fence},
			flushedNftObject("ruleset", byBackend(t, "gate", "mute")),
		},
		setupForwardByRules: {
			{"tc qdisc del dev eth0 clsact", "fence", fence},
			dormantTable("netdev saru_forward"),
			flushedNftObject("map netdev saru_forward open", "elements"),
			flushedNftObject("chain netdev saru_forward vip_ip", "goto"),
			flushedNftObject("ruleset", "gate"),
		},
		sarulab.SetupNfqueue: {
			flushedNftObject("chain inet saru input_ip", "lapsed"),
			dormantTable("inet saru"),
		},
		sarulab.SetupNAT: {
			deletedAddress("192.168.6.1/32"),
			changedSysctl("eth1.arp_ignore", "0", "3"),
			changedSysctl("eth1.forwarding", "0", "1"),
			deletedMAC("02:00:5e:00:02", "eth1"),
			flushedNftObject("chain inet saru ingress_inside", byBackend(t, "goto", "priority.set")),
		},
	} {
		t.Run(setup, func(t *testing.T) {
			s := newDamagedPair(t, setup)
			if setup == sarulab.SetupFlood {
				s.EditConfig(`["10.9.0.100"]`, `["10.9.0.100", "10.9.0.128/30", "2001:db8:9::100"]`)
				s.VIPs = append(s.VIPs, "10.9.0.129", "2001:db8:9::100")
				for i, ns := range []netns.NsHandle{s.ClientNS, s.Nodes[0].NS, s.Nodes[1].NS} {
					s.RunIn(ns, fmt.Sprintf("ip addr add 2001:db8:9::%d/64 dev eth0 nodad", i+1))
				}
			}
			s.Start()
			// The end of the first planned move would rewrite damaged routes.
			if setup == setupForwardByRules {
				s.AwaitScriptSuccess("nft list set netdev saru_forward foreign | grep -q elements")
				s.AwaitScriptSuccess("! nft list map netdev saru_forward also_rest_0 | grep -q elements")
			}
			for _, d := range all {
				s.AwaitWarningAfter(d.wantWarning, func() { s.Must(s.Victim.Sh(d.script)) })
				s.AwaitScriptSuccess(d.restoredCheck)
				s.AwaitServed(d.script, 2)
			}
		})
	}
}

// A director that cannot repair a damage leaves all clients to the other one, and names
// the damage in its status. It returns when the operator has removed the cause.
func TestUnrepairableKernelStateMovesShare(t *testing.T) {
	need.Packages(t, "nftables")
	// Only the process that owns a table can change it.
	seized := func(table string) func(*sarulab.DamagedPair) func() {
		return func(s *sarulab.DamagedPair) func() {
			nft := exec.Command("nft", "-i")
			commands, err := nft.StdinPipe()
			s.Must(err)
			s.Must(sarulab.InNamespace(s.Victim.NS, nft.Start))
			s.Cleanup(func() { commands.Close(); nft.Wait() })
			fmt.Fprintf(commands, "delete table %s; add table %[1]s { flags owner; }\n", table)
			return func() { commands.Close() }
		}
	}
	script := func(do, undo string) func(*sarulab.DamagedPair) func() {
		return func(s *sarulab.DamagedPair) func() {
			s.Must(s.Victim.Sh(do))
			return func() { s.Must(s.Victim.Sh(undo)) }
		}
	}
	for _, c := range []struct {
		name, setup, wantText string
		do                    func(*sarulab.DamagedPair) (undo func())
	}{
		{"table", sarulab.SetupFlood, "the table saru is", seized("inet saru")},
		{"gate", sarulab.SetupNfqueue, "the table saru is", seized("netdev saru")},
		{"forwarder", setupForwardByRules, "the table saru_forward is", seized("netdev saru_forward")},
		{"loopback", sarulab.SetupFlood, "127.0.0.1/8", script("ip addr flush dev lo", "ip addr add 127.0.0.1/8 dev lo")},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newDamagedPair(t, c.setup)
			// The lease of backend bpf does not need the loopback address.
			if c.name == "loopback" {
				s.EditConfig("[share]", "[share]\nbackend = 'nftables'")
			}
			s.Start()
			var undo func()
			s.AwaitWarningAfter(c.wantText, func() { undo = c.do(s) })
			s.AwaitServed("the damage", 1)
			if out, _ := s.Victim.Saru("status"); !strings.Contains(out, c.wantText) {
				t.Errorf("status does not name the damage:\n%s", out)
			}
			undo()
			s.AwaitServed("the remedy", 2)
		})
	}
}

// In a container /proc/sys is read-only. One failed start names every sysctl with its
// value, and saru runs once these are set from outside.
func TestReadOnlySysctlsAreAllNamedAtStart(t *testing.T) {
	l := sarulab.New(t, 1, "")
	d := l.Nodes[0]
	l.Must(d.Sh("cd /proc/sys/net/ipv4/conf; for f in */arp_ignore */arp_announce all/rp_filter; do echo 0 >$f; done; echo 1 >eth0/rp_filter"))
	container := []string{"unshare", "-m", "sh", "-c", `mount -o bind,ro /proc/sys /proc/sys && exec "$@"`, "sh"}
	d.StartWith(nil, container...)
	if d.Wait() == 0 {
		t.Error("exit status 0")
	}
	log, err := os.ReadFile(d.Conf + ".log")
	l.Must(err)
	for _, m := range regexp.MustCompile(`(net\.\S+) is \d and must be (\d)`).FindAllStringSubmatch(string(log), -1) {
		l.RunIn(d.NS, "sysctl -qw "+m[1]+"="+m[2])
	}
	d.StartWith(nil, container...)
	l.AwaitBuckets("it serves", l.SharedBy(1))
}

// A script for real servers takes a virtual address off a director, and saru puts it back. If
// that is impossible, the other director gets the share, and the status gives the reason. If
// it is impossible on all directors, all serve what they can.
func TestRemovedVIPIsRestoredOrMovesShare(t *testing.T) {
	l := sarulab.New(t, 2, "")
	l.EditConfig(`["10.9.0.100"]`, `["10.9.0.100", "2001:db8:9::100"]`)
	d1, d2, client := l.Nodes[0], l.Nodes[1], l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.1")
	l.Start()
	servers := l.StartNameServers("tcp4", ":80")
	defer servers.Close()
	port := 30000
	answered := func(what string, directors int) {
		t.Helper()
		port += 50
		if by := l.CountAnswers(client, "tcp4", "10.9.0.1", "10.9.0.100:80", port, port+49); len(by) < directors {
			t.Errorf("%s: answered by %v", what, by)
		}
	}
	answered("both serve", 2)
	l.RunIn(d1.NS, "ip addr del 10.9.0.100/32 dev lo")
	answered("the address was taken off one", 2)

	off, on := "sysctl -qw net.ipv6.conf.lo.disable_ipv6=1", "sysctl -qw net.ipv6.conf.lo.disable_ipv6=0"
	l.RunIn(d1.NS, off)
	l.AwaitBuckets("the other has all", func(open map[string]int) bool { return open["d2"] == 256 })
	if st, err := d1.Status(); err != nil || st.State != "degraded" || !strings.Contains(st.StateReason, "2001:db8:9::100 is not there") {
		t.Errorf("%+v, %v", st, err)
	}
	l.RunIn(d2.NS, off)
	l.AwaitBuckets("both are degraded, and share", l.SharedBy(2))
	answered("no director has IPv6", 1)
	l.RunIn(d1.NS, on)
	l.RunIn(d2.NS, on)
	l.AwaitBuckets("both share again", l.SharedBy(2))
}

// A killed keepalived has left the virtual address on the interface. The kernel answers ARP
// for it, so this director gets all clients. 'saru check' and the status name the address.
func TestVIPAddedToInterfaceIsReported(t *testing.T) {
	l := sarulab.New(t, 1, "")
	d := l.Nodes[0]
	l.Start()
	const wantText = "ip addr del 10.9.0.100/24 dev eth0"
	named := func(want bool) func() string {
		return func() string {
			st, err := d.Status()
			if err != nil || strings.Contains(strings.Join(st.LANFaults, "\n"), wantText) != want {
				return fmt.Sprintf("%v, %v; named: want %v", st.LANFaults, err, want)
			}
			return ""
		}
	}
	l.RunIn(d.NS, "ip addr add 10.9.0.100/24 dev eth0")
	l.Eventually("it is named", named(true))
	if out, err := d.Saru("check"); err == nil || !strings.Contains(out, wantText) {
		t.Errorf("check: %v\n%s", err, out)
	}
	l.RunIn(d.NS, "ip addr del 10.9.0.100/24 dev eth0")
	l.Eventually("it is gone", named(false))
}

// The share's interface becomes a port of a bridge, which takes all its frames. The share is
// closed meanwhile, and 'saru check' names the bridge.
func TestShareClosesWhileInterfaceIsBridgePort(t *testing.T) {
	l := sarulab.New(t, 2, "")
	d1 := l.Nodes[0]
	l.Start()
	l.RunIn(d1.NS, "ip link add br0 type bridge")
	l.RunIn(d1.NS, "ip link set eth0 master br0")
	l.AwaitBuckets("the other has all", func(open map[string]int) bool { return open["d2"] == 256 })
	if st, err := d1.Status(); err != nil || !strings.Contains(strings.Join(st.LANFaults, "\n"), "interface eth0 is a port of the bridge br0") {
		t.Errorf("%+v, %v", st, err)
	}
	if out, err := d1.Saru("check"); err == nil || !strings.Contains(out, "name br0") {
		t.Errorf("check: %v\n%s", err, out)
	}
	l.RunIn(d1.NS, "ip link set eth0 nomaster")
	l.AwaitBuckets("both share again", l.SharedBy(2))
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
			l := sarulab.New(t, 1, "")
			d := l.Nodes[0]
			l.EditConfig("[share]", "[share]\nbackend = 'nftables'")
			expect := d.StartNotifying()
			expect("STATUS=healthy")
			// The comparisons that follow the start's own changes must be over.
			time.Sleep(3 * time.Second)
			changedAt := time.Now()
			l.RunIn(d.NS, c.command)
			expect(c.wantText)
			if took := time.Since(changedAt); took > 8*time.Second {
				t.Errorf("systemd learnt of it after %v", took)
			}
		})
	}
}
