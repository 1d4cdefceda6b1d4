package host

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
	"saru/test/lib/testnet"
)

// A firewallStarter starts a real firewall on a director, which drops all that it is not told to
// accept. It returns a function that applies printed rules.
type firewallStarter func(n *sarulab.Node) (apply func(rules string))

// startNftFirewall makes two tables that drop, one by its policy and one by its last rules. Each bans
// a host, and a third table does nothing else.
func startNftFirewall(n *sarulab.Node) func(string) {
	load := func(rules string) { n.Must(n.Sh("nft -f - <<'END'\n" + rules + "\nEND")) }
	load(`table inet mine {
		chain incoming { type filter hook input priority 0; policy drop; ct state invalid drop; jump banned; }
		chain banned { ip saddr 10.9.0.67 drop; }
		chain passing { type filter hook forward priority 0; policy drop; ct state invalid drop; }
		chain outgoing { type filter hook output priority 0; policy drop; ct state invalid drop; }
	}
	table ip more {
		chain incoming {
			type filter hook input priority 5; tcp flags != syn ct state new drop; tcp dport 22 accept; ip saddr 10.9.0.68 drop
			iifname "eth0" meta l4proto tcp drop; jump refused; counter drop
		}
		chain refused { counter; drop; }
	}
	table ip bans { chain incoming { type filter hook input priority -1; ip saddr 10.9.0.66 drop; }; }`)
	return func(rules string) {
		file := filepath.Join(n.Dir, n.Name+".nft")
		n.Must(os.WriteFile(file, []byte(rules), 0o600))
		command := regexp.MustCompile(`(?m)^#   (awk .*)`).FindStringSubmatch(rules)[1]
		n.Must(n.Sh(strings.ReplaceAll(command, "FILE", file)))
	}
}

func startIptablesFirewall(n *sarulab.Node) func(string) {
	n.Must(n.Sh("iptables -t raw -A PREROUTING -s 10.9.0.66 -j DROP"))
	n.Must(n.Sh(`for p in iptables ip6tables; do for c in INPUT FORWARD OUTPUT; do $p -P $c DROP; $p -A $c -m conntrack --ctstate INVALID -j DROP; done; done`))
	// The first line is what fail2ban does.
	n.Must(n.Sh(`iptables -N f2b-web; iptables -A f2b-web -j RETURN; iptables -I INPUT -p tcp -m multiport --dports 80,443 -j f2b-web; iptables -I f2b-web -s 10.9.0.67 -j REJECT
		iptables -A INPUT -p tcp ! --syn -m conntrack --ctstate NEW -j DROP; iptables -A INPUT -p tcp --dport 22 -j ACCEPT; iptables -A INPUT -s 10.9.0.68 -j DROP
		iptables -N refused; iptables -A refused -j DROP; iptables -A INPUT -i eth0 -p tcp -j DROP; iptables -A INPUT -j refused`))
	isApplied := false
	return func(rules string) {
		if !isApplied {
			n.Must(n.Sh(rules))
			isApplied = true
			return
		}
		// A client would be refused if any command of the repetition left other rules behind.
		n.Exec("bash", "-ec", `list() { iptables -S; ip6tables -S; }; before=$(list); trap '[ "$(list)" = "$before" ] || exit 1' DEBUG`+"\n"+rules+"\ntrue")
	}
}

func startUfw(n *sarulab.Node) func(string) {
	dir := n.TempDir()
	n.Must(n.Sh("cp -a /etc/ufw/. " + dir))
	run := func(script string) {
		n.Exec("unshare", "--mount", "sh", "-ec", "mount --bind "+dir+" /etc/ufw; mount -t tmpfs none /run\n"+script)
	}
	run("ufw deny from 10.9.0.64/29; ufw --force enable")
	return run
}

func startFirewalld(n *sarulab.Node) func(string) {
	config, bus := n.TempDir(), "unix:path="+filepath.Join(n.Dir, "bus")
	setBus := "export DBUS_SYSTEM_BUS_ADDRESS=" + bus + "\n"
	// firewalld sets the mode of its log to 0640, even if that is /dev/null.
	firewalld := "firewalld --nofork --nopid --log-file " + filepath.Join(n.Dir, "firewalld.log") + " --system-config " + config
	for _, command := range []string{"dbus-daemon --session --nofork --nopidfile --address=" + bus, firewalld} {
		testnet.Start(n.T, n.NS, command, exec.Command("sh", "-c", setBus+"exec "+command))
		n.Eventually("the bus exists", func() string { return sarulab.ComplaintOf(n.Sh("test -S " + filepath.Join(n.Dir, "bus"))) })
	}
	n.Eventually("firewalld runs", func() string { return sarulab.ComplaintOf(n.Sh(setBus + "sleep 2; firewall-cmd --state")) })
	n.Must(n.Sh(setBus + `firewall-cmd --permanent --add-rich-rule='rule family=ipv4 source address=10.9.0.64/29 drop'`))
	return func(rules string) { n.Must(n.Sh(setBus + rules)) }
}

// A testSegment is a TCP segment that belongs to no connection.
type testSegment struct {
	name     string
	from, to string
	flags    byte
	passes   bool
}

const segmentSYN, segmentACK, segmentFINACK, segmentSYNACK = 0x02, 0x10, 0x11, 0x12

var testSegments = []testSegment{
	{"a client's first packet", "10.9.0.50:1001", "10.9.0.101:443", segmentSYN, true},
	{"a client's last packet, which is invalid", "10.9.0.50:1002", "10.9.0.101:443", segmentFINACK, true},
	{"a client's packet after a failover", "10.9.0.50:1016", "10.9.0.101:443", segmentACK, true},
	{"a passive FTP connection", "10.9.0.50:1003", "10.9.0.102:40000", segmentFINACK, true},
	{"a reply under NAT, which is invalid", "10.9.0.21:8080", "198.51.100.7:1004", segmentSYNACK, true},
	{"syncd", "10.9.0.4:1005", "10.9.0.2:8849", segmentSYN, true},
	{"checkd", "10.9.0.4:1006", "10.9.0.2:7944", segmentSYN, true},
	{"a stranger at the metrics", "10.9.0.50:1007", "10.9.0.2:9647", segmentSYN, false},
	{"another port of a virtual IP", "10.9.0.50:1008", "10.9.0.101:23", segmentSYN, false},
	{"a banned client", "10.9.0.66:1013", "10.9.0.101:443", segmentSYN, false},
	{"a client that another chain bans", "10.9.0.67:1014", "10.9.0.101:443", segmentSYN, false},
	{"a client that the input chain bans", "10.9.0.68:1015", "10.9.0.101:443", segmentSYN, false},
	{"a stranger at saru", "10.9.0.50:1009", "10.9.0.2:7946", segmentSYN, false},
	{"a stranger at syncd", "10.9.0.50:1010", "10.9.0.2:8849", segmentSYN, false},
	{"a stranger at checkd", "10.9.0.50:1011", "10.9.0.2:7944", segmentSYN, false},
	{"a stranger's forwarded packet", "10.9.0.50:8080", "198.51.100.7:1012", segmentSYN, false},
}

func (s *testSegment) send() error {
	from, to := netip.MustParseAddrPort(s.from), netip.MustParseAddrPort(s.to)
	c, err := net.DialIP("ip4:6", &net.IPAddr{IP: from.Addr().AsSlice()}, &net.IPAddr{IP: to.Addr().AsSlice()})
	if err != nil {
		return err
	}
	defer c.Close()
	header := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, from.Port()), to.Port())
	header = append(header, 0, 0, 0, 1, 0, 0, 0, 0, 5<<4, s.flags, 0xff, 0xff, 0, 0, 0, 0)
	sum := uint32(6 + len(header))
	for words := append(append(from.Addr().AsSlice(), to.Addr().AsSlice()...), header...); len(words) > 0; words = words[2:] {
		sum += uint32(binary.BigEndian.Uint16(words))
	}
	sum = sum>>16 + sum&0xffff
	binary.BigEndian.PutUint16(header[16:], ^uint16(sum+sum>>16))
	_, err = c.Write(header)
	return err
}

// checkSegments sends the testSegments, and sees which of them get as far as IPVS's place in the hooks.
func checkSegments(n *sarulab.Node, host netns.NsHandle, isOpen bool) {
	n.Helper()
	const sets = "set before { type inet_service . inet_service; flags dynamic; }; set after { type inet_service . inet_service; flags dynamic; };"
	n.Must(n.Sh(`nft -f - <<'END'
add table ip watch; delete table ip watch
table ip watch { ` + sets + `
	chain pre { type filter hook prerouting priority -400; add @before { tcp sport . tcp dport }; }
	chain inp { type filter hook input priority 98; add @after { tcp sport . tcp dport }; }
	chain fw { type filter hook forward priority 100; add @after { tcp sport . tcp dport }; }
}
END`))
	key := func(s testSegment) string {
		return fmt.Sprint(" ", netip.MustParseAddrPort(s.from).Port(), " . ", netip.MustParseAddrPort(s.to).Port())
	}
	list := func(set string) string { return sarulab.Unwrap(n.RunIn(n.NS, "nft list set ip watch "+set)) }
	n.Eventually("the segments arrive", func() string {
		arrived, missing := list("before"), ""
		for _, s := range testSegments {
			if !strings.Contains(arrived, key(s)) {
				n.Must(sarulab.InNamespace(host, s.send))
				missing = s.name
			}
		}
		return missing
	})
	passed := list("after")
	for _, s := range testSegments {
		if want := s.passes && isOpen; strings.Contains(passed, key(s)) != want {
			n.Errorf("%s: should pass: %t", s.name, want)
		}
	}
}

// checkReachesServer connects to a real server as a check does. Under NAT the answer has the same
// source as the replies to clients.
func checkReachesServer(n *sarulab.Node, server netns.NsHandle, addr string) {
	n.Helper()
	n.Must(sarulab.InNamespace(server, func() error {
		ln, err := net.Listen("tcp", addr)
		if err == nil {
			n.Cleanup(func() { ln.Close() })
		}
		return err
	}))
	n.Must(sarulab.InNamespace(n.NS, func() error {
		c, err := net.DialTimeout("tcp", addr, 20*time.Second)
		if err != nil {
			return err
		}
		return c.Close()
	}))
}

// findDroppingChains returns the chains that 'saru check' names.
func findDroppingChains(n *sarulab.Node) []string {
	// The kernel may lack IPVS, which makes the check fail for another reason.
	out, _ := n.Saru("check")
	return regexp.MustCompile(`table \w+ \w+, chain \w+`).FindAllString(out, -1)
}

func TestPrintedFirewallRulesSuffice(t *testing.T) {
	need.Packages(t, "nftables")
	testPrintedRulesSuffice(t, "nft", startNftFirewall)
}

func TestPrintedFirewallRulesSufficeForIptables(t *testing.T) {
	need.Packages(t, "iptables")
	need.Long(t)
	testPrintedRulesSuffice(t, "iptables", startIptablesFirewall)
}

func TestPrintedFirewallRulesSufficeForUfw(t *testing.T) {
	need.Packages(t, "ufw")
	need.Long(t)
	testPrintedRulesSuffice(t, "ufw", startUfw)
}

func TestPrintedFirewallRulesSufficeForFirewalld(t *testing.T) {
	need.Packages(t, "firewalld", "dbus-daemon", "iptables")
	need.Long(t)
	testPrintedRulesSuffice(t, "firewalld", startFirewalld)
}

// With only the printed rules in a firewall that drops by default, the packets of IPVS pass,
// strangers stay out, and two directors are healthy and serve.
func testPrintedRulesSuffice(t *testing.T, format string, startFirewall firewallStarter) {
	t.Parallel()
	l := sarulab.New(t, 2, "")
	l.EditConfig(`["10.9.0.100"]`, `["10.9.0.100", "2001:db8:9::100"]`+"\nmode = 'forward'\nprobe_ports = [80]")
	for name, text := range map[string]string{
		"syncd.toml": "sync = { peers = ['10.9.0.2', '10.9.0.4'], key_file = 'KEY' }\ncontrol.metrics = '10.9.0.2:9647'\nlegacy.interface = 'eth0'",
		"checkd.toml": `cluster = { peers = ['10.9.0.2', '10.9.0.3', '10.9.0.4'], key_file = 'KEY' }
			service = [{ listen = ['10.9.0.101:443', '10.9.0.102:21'], servers = '10.9.0.22' }, { mark = 5, servers = '10.9.0.22 forward=tun' },
				{ listen = '10.9.0.101:8443', servers = '10.9.0.21:8080', forward = 'nat' }, { listen = '10.9.0.101:99', protocol = 'sctp', servers = '10.9.0.22' }]`,
	} {
		l.WriteBesideConfig(name, strings.ReplaceAll(text, "KEY", filepath.Join(l.Dir, "key")))
	}
	d1, d2, host := l.Nodes[0], l.Nodes[1], l.NewNS()
	l.Plug(host, "br0", "host", "10.9.0.50")
	l.Script(host, "ip addr add 10.9.0.21/24 dev eth0; ip addr add 10.9.0.4/24 dev eth0; ip addr add 2001:db8:9::50/64 dev eth0 nodad; ip route add default via 10.9.0.2")
	l.Script(host, "ip addr add 10.9.0.66/24 dev eth0; ip addr add 10.9.0.67/24 dev eth0; ip addr add 10.9.0.68/24 dev eth0")
	l.Script(d1.NS, "ip addr add 10.9.0.101/32 dev lo; ip addr add 10.9.0.102/32 dev lo; ip route add 198.51.100.0/24 dev eth0; sysctl -w net.ipv4.ip_forward=1")
	for i, n := range l.Nodes {
		l.Script(n.NS, "ip addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2)
	}
	printRules := func(n *sarulab.Node, format string) string {
		rules, err := n.Saru("check", "--firewall", format)
		if err != nil {
			t.Fatalf("%v: %s", err, rules)
		}
		return rules
	}

	apply := startFirewall(d1)
	checkSegments(d1, host, false)
	if findDroppingChains(d1) == nil {
		t.Error("'saru check' names no chain that drops")
	}
	rules := printRules(d1, format)
	// A second time must do no harm.
	apply(rules)
	apply(rules)
	checkSegments(d1, host, true)
	checkReachesServer(d1, host, "10.9.0.21:8080")
	if named := findDroppingChains(d1); named != nil {
		t.Errorf("with the printed rules, 'saru check' still names %q", named)
	}
	if strings.Contains(rules, "ip bans") {
		t.Errorf("the rules overrule a list of banned hosts:\n%s", rules)
	}

	applyOnD2 := startNftFirewall(d2)
	applyOnD2(printRules(d2, "nft"))
	l.StartNameServers("tcp", ":80")
	l.Start()
	for _, n := range l.Nodes {
		n.AwaitHealth(0, sarulab.AnswersClients)
		if n.CountLogText("a firewall rule may drop") > 0 {
			t.Errorf("with the printed rules, the log of %s still names a chain", n.Name)
		}
	}
	for from, to := range map[string]string{"10.9.0.50": "10.9.0.100:80", "[2001:db8:9::50]": "[2001:db8:9::100]:80"} {
		first := 20000
		l.Eventually("both answer at "+to, func() string {
			first += 30
			if by := l.CountAnswers(host, "tcp", from, to, first, first+29); len(by) != 2 || by["d1"] == 0 || by["d2"] == 0 {
				return fmt.Sprint(by)
			}
			return ""
		})
	}
}
