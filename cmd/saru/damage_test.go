package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/vishvananda/netns"

	kernel "saru/test/lab"

	"saru/test/need"
)

// A site is two directors and a client. Tests damage the kernel of the first director.
type site struct {
	*lab
	victim  *node
	visitor netns.NsHandle
	vips    []string
}

// The setups of a site.
const (
	flooding   = "flood"
	forwarding = "forward"
	queueing   = "nfqueue"
	natting    = "nat"
)

// newSite builds a site whose directors have not started yet. Their cluster is on eth1,
// which under LVS-NAT is the inside interface, too.
func newSite(t *testing.T, setup string) *site {
	if setup == natting && !kernel.HasIPVS() {
		t.Skip(kernel.ErrNoIPVS)
	}
	if !emulated { // a guest has no processor time for two sites
		t.Parallel()
	}
	l := newLab(t, 2, "")
	s := &site{l, l.nodes[0], l.newNS(), []string{"10.9.0.100"}}
	l.apart()
	l.plug(s.visitor, "br0", "client", "10.9.0.1")
	switch setup {
	case forwarding:
		l.edit("[share]", "[share]\nmode = \"forward\"")
	case queueing:
		l.edit("[share]", "[share]\nbackend = \"nfqueue\"")
	case natting:
		l.edit(`target = "local"`, "target = \"ipvs\"\n[share.inside]\ninterface = \"eth1\"\naddress = \"192.168.6.1\"\nnetworks = [\"192.168.6.0/24\"]")
		server := l.newNS()
		l.plug(server, "br1", "server", "192.168.6.21")
		l.run(server, "ip route add default via 192.168.6.1")
		l.serveHTTP(server, ":8080", "server")
		for _, n := range l.nodes {
			l.must(n.sh("sysctl -qw net.ipv4.ip_forward=1; ipvsadm -A -t 10.9.0.100:80 -s rr; ipvsadm -a -t 10.9.0.100:80 -r 192.168.6.21:8080 -m"))
		}
		return s
	}
	l.edit("[share]", "[share]\nprobe_ports = [80]")
	t.Cleanup(l.greet("tcp", ":80").close)
	return s
}

// byBackend chooses by the backend under test, whose tables have different chains.
func byBackend[T any](rules, program T) T {
	if strings.Contains(testedBackend, "bpf") {
		return program
	}
	return rules
}

// sh runs a script on the director. It stops at the first command that fails.
func (n *node) sh(script string) error {
	return in(n.ns, func() error {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", script, err, out)
		}
		return nil
	})
}

// reports calls do, and waits until the victim has logged a text because of it.
func (s *site) reports(text string, do func()) {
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

// holds waits until a script succeeds on the victim.
func (s *site) holds(script string) {
	s.Helper()
	s.eventually("the kernel is restored", func() string {
		if err := s.victim.sh(script); err != nil {
			return err.Error()
		}
		return ""
	})
}

// served waits until a number of directors share evenly, and clients are answered.
func (s *site) served(after string, directors int) {
	s.Helper()
	s.until("shared after: "+after, func(open map[string]int) bool {
		return open["d2"] == 256/directors && open["d1"] == 256-open["d2"]
	})
	s.answered(after)
}

// answered waits until a client without neighbour entries gets an answer to each of its
// connections.
func (s *site) answered(after string) {
	s.Helper()
	s.eventually("served after: "+after, func() string {
		s.run(s.visitor, "ip neigh flush dev eth0")
		for i := range 24 {
			if err := in(s.visitor, func() error {
				_, err := greeting("tcp", ":0", net.JoinHostPort(s.vips[i%len(s.vips)], "80"))
				return err
			}); err != nil {
				return err.Error()
			}
		}
		return ""
	})
}

// A damage is done to something that saru has put into the kernel.
type damage struct {
	script   string
	logged   string // part of the warning
	restored string // a script that succeeds once it is repaired
}

func changedSysctl(key, wrong, right string) damage {
	key = "net.ipv4.conf." + key
	return damage{"sysctl -qw " + key + "=" + wrong, key, "test $(sysctl -n " + key + ") = " + right}
}

func deletedAddress(a string) damage {
	host, _, _ := strings.Cut(a, "/")
	return damage{"ip addr del " + a + " dev lo", host, "ip addr show dev lo | grep -q " + a}
}

// Each socket's membership is deleted by a command of its own.
func deletedMAC(prefix, device string) damage {
	listed := "bridge fdb show dev " + device + " | grep -o '^" + prefix + "...'"
	return damage{"mac=$(" + listed + "); for i in 1 2 3; do bridge fdb del $mac dev " + device + " self || :; done", prefix, listed}
}

func dormantTable(name string) damage {
	return damage{"nft add table " + name + " '{ flags dormant; }'", "table", "! nft list table " + name + " | grep -q dormant"}
}

func flushed(what, content string) damage {
	return damage{"nft flush " + what, "table", "nft list " + what + " | grep -q " + content}
}

// Everything that saru puts into the kernel is damaged in turn, in every setup. saru
// restores it and warns, and clients are served by both directors again.
func TestDamageIsRepaired(t *testing.T) {
	need.Kernel(t, need.Cluster)
	const fence = "tc filter show dev eth0 ingress | grep -q saru-fence"
	for setup, all := range map[string][]damage{
		flooding: {
			flushed("ruleset", byBackend("gate", "mute")),
			dormantTable(byBackend("netdev saru", "inet saru")),
			deletedAddress("10.9.0.100/32"),
			deletedAddress("2001:db8:9::100/128"),
			{"ip route del local 10.9.0.128/30 dev lo", "10.9.0.128/30", "ip route show table local | grep -q 10.9.0.128/30"},
			changedSysctl("all.arp_ignore", "0", "1"),
			changedSysctl("eth0.arp_announce", "0", "2"),
			changedSysctl("eth0.rp_filter", "1", "2"),
			deletedMAC("02:00:5e:00:01", "eth0"),
			byBackend(
				damage{"nft replace rule netdev saru gate handle 2 drop", "table", "! nft list table netdev saru | grep -q drop"},
				flushed("chain inet saru mute", "goto"),
			),
			{
				"ip link set eth0 mtu 1200; ip link set eth0 mtu 1500; ip addr add 2001:db8:9::2/64 dev eth0 nodad",
				"ff02::1:ff00:100", "ip maddr show dev eth0 | grep -q ff02::1:ff00:100",
			},
		},
		forwarding: {
			{"tc qdisc del dev eth0 clsact", "fence", fence},
			{"tc filter del dev eth0 ingress", "fence", fence},
			dormantTable("netdev saru_forward"),
			flushed("map netdev saru_forward open", "elements"),
			flushed("chain netdev saru_forward vip_ip", "goto"),
			flushed("ruleset", "gate"),
			{"ip link set eth0 address 02:00:00:00:00:77", "new MAC", "nft list table netdev saru_forward | grep -Eq '00:?00:?77'"},
		},
		queueing: {
			flushed("chain inet saru input_ip", "lapsed"),
			dormantTable("inet saru"),
		},
		natting: {
			deletedAddress("192.168.6.1/32"),
			changedSysctl("eth1.arp_ignore", "0", "1"),
			deletedMAC("02:00:5e:00:02", "eth1"),
			flushed("chain inet saru ingress_inside", byBackend("goto", "priority.set")),
		},
	} {
		t.Run(setup, func(t *testing.T) {
			s := newSite(t, setup)
			if setup == flooding {
				s.edit(`["10.9.0.100"]`, `["10.9.0.100", "10.9.0.128/30", "2001:db8:9::100"]`)
				s.vips = append(s.vips, "10.9.0.129", "2001:db8:9::100")
				for i, ns := range []netns.NsHandle{s.visitor, s.nodes[0].ns, s.nodes[1].ns} {
					s.run(ns, fmt.Sprintf("ip addr add 2001:db8:9::%d/64 dev eth0 nodad", i+1))
				}
			}
			s.start()
			if setup == forwarding { // the end of the first hand-over would rewrite damaged routes
				s.holds("nft list set netdev saru_forward foreign | grep -q elements")
			}
			for _, d := range all {
				s.reports(d.logged, func() { s.must(s.victim.sh(d.script)) })
				s.holds(d.restored)
				s.served(d.script, 2)
			}
		})
	}
}

// A director that cannot repair a damage leaves all clients to the other one, and names
// the damage in its status. It returns when the operator has removed the cause.
func TestDamageBeyondRepair(t *testing.T) {
	// Only the process that owns a table can change it.
	seized := func(table string) func(*site) func() {
		return func(s *site) func() {
			nft := exec.Command("nft", "-i")
			commands, err := nft.StdinPipe()
			s.must(err)
			s.must(in(s.victim.ns, nft.Start))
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
		name, setup, says string
		do                func(*site) (undo func())
	}{
		{"table", flooding, "the table saru is", seized("inet saru")},
		{"gate", queueing, "the table saru is", seized("netdev saru")},
		{"forwarder", forwarding, "the table saru_forward is", seized("netdev saru_forward")},
		{"loopback", flooding, "127.0.0.1/8", script("ip addr flush dev lo", "ip addr add 127.0.0.1/8 dev lo")},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSite(t, c.setup)
			if c.name == "loopback" { // the lease of bpf does not need it
				s.edit("[share]", "[share]\nbackend = 'nftables'")
			}
			s.start()
			var undo func()
			s.reports(c.says, func() { undo = c.do(s) })
			s.served("the damage", 1)
			if out, _ := s.victim.saru("status"); !strings.Contains(out, c.says) {
				t.Errorf("status does not name the damage:\n%s", out)
			}
			undo()
			s.served("the cure", 2)
		})
	}
}

// In a container /proc/sys is read-only. One failed start names every sysctl with its
// value, and saru runs once these are set from outside.
func TestReadOnlySysctls(t *testing.T) {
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
	l.until("it serves", l.shared(1))
}
