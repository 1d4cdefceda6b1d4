package setup

import (
	"errors"
	"strings"
	"testing"

	"saru/internal/base/printable"
)

// checkNewCluster looks for texts in the files, remarks and real servers' commands, or in the
// error. A text with a leading "!" must be missing.
func checkNewCluster(t *testing.T, m *Machine, r Request, wants ...string) {
	t.Helper()
	r.Peers = ListFlag{"wendy"}
	var out strings.Builder
	if p, err := planCluster(t.Context(), m, r, nil, "/etc/saru"); err != nil {
		out.WriteString("error: " + err.Error())
	} else {
		files, err := p.render("/etc/saru")
		must(t, err)
		out.WriteString(string(files[saruFileName]) + string(files[checkdFileName]) + strings.Join(printable.Strings(p.sortedRemarks()), " "))
		printServerSetups(&out, p.listServerSetups())
	}
	got := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range wants {
		if text, isAbsent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == isAbsent {
			t.Errorf("%+v: want %s in\n%s", r, want, got)
		}
	}
}

func requestFor(addresses, servers string) Request {
	return Request{VirtualAddrs: strings.Fields(addresses), Servers: strings.Fields(servers)}
}

func TestAddressesTakeProtocolsAndBothFamilies(t *testing.T) {
	m := newMachine(nil)
	checkNewCluster(t, m, requestFor("10.9.0.100:53/UDP 10.9.0.100:53/tcp", "10.9.0.21"),
		`addresses = ["10.9.0.100"]`, "listen = ['10.9.0.100:53'] protocol = 'udp' check = ['udp-1', 'path']", "listen = ['10.9.0.100:53'] check = ['connect-2', 'path']")
	checkNewCluster(t, m, requestFor("10.9.0.100:53/udp", "10.9.0.21"), "udp = {}", "!empty datagrams")
	checkNewCluster(t, m, requestFor("10.9.0.100:53/udp", "10.9.0.21:5300"), "udp = {payload = '0001", "!empty datagrams")
	checkNewCluster(t, m, requestFor("10.9.0.100:514/udp", "10.9.0.21"), "udp = {}", "empty datagrams")
	checkNewCluster(t, m, requestFor("10.9.0.100:99/sctp", "10.9.0.21"), "protocol = 'sctp' check = ['path']", "no check speaks SCTP")
	checkNewCluster(t, m, requestFor("10.9.0.100/udp", "10.9.0.21"), "error", "a protocol needs a port")
	checkNewCluster(t, m, requestFor("10.9.0.100/24:80", "10.9.0.21"), "error", "either a prefix length or a port")
	checkNewCluster(t, m, requestFor("10.9.0.100:53/upd", ""), "error", "tcp, udp or sctp")
	checkNewCluster(t, m, requestFor("10.9.0.100:53/24", ""), "error", "either a prefix length or a port")
	r := requestFor("10.9.0.100:80 [2001:db8::100]:80", "10.9.0.21-22 2001:db8::21")
	r.Interface = "eth0"
	checkNewCluster(t, m, r, "servers = [ '10.9.0.21-22' ]", "# on 2001:db8::21 ip address replace 2001:db8::100/128 dev lo")
}

func TestServersThatCannotGetClientsAreNamed(t *testing.T) {
	m := newMachine(nil)
	checkNewCluster(t, m, requestFor("10.9.0.100:80", "10.9.0.21 192.168.6.21:80"), "!TO DO")
	checkNewCluster(t, m, requestFor("10.9.0.100:80", "10.9.0.21 10.7.0.21"), "TO DO: direct routing cannot reach 10.7.0.21:")
	r := requestFor("10.9.0.100:80", "192.168.6.21:8080")
	checkNewCluster(t, m, r, "TO DO: 192.168.6.21 gets clients on port 80, and only its check goes to 8080", "--gateway")
	r.NATGateway = "192.168.6.1"
	checkNewCluster(t, m, r, "!TO DO")
}

func TestRealServersCommandsFitTheForwardingMethod(t *testing.T) {
	m, r := newMachine(nil), requestFor("10.9.0.100:80 10.9.0.101:443", "10.9.0.21-22")
	checkNewCluster(t, m, r, "# on 10.9.0.21, 10.9.0.22 sysctl -w net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2 "+
		"ip address replace 10.9.0.100/32 dev lo ip address replace 10.9.0.101/32 dev lo")
	r.NATGateway = "10.9.0.1"
	checkNewCluster(t, m, r, "via 10.9.0.1 table 81 ip rule add from 10.9.0.22 table 81", "!arp_ignore")
	r.NATGateway, r.Servers = "192.168.6.1", ListFlag{"192.168.6.21"}
	checkNewCluster(t, m, r, "# on 192.168.6.21 ip route replace default via 192.168.6.1", "!table")
	r = requestFor("192.0.2.10:80", "10.2.1.2")
	r.IsRouted = true
	checkNewCluster(t, m, r, "modprobe ipip", "ip address replace 192.0.2.10/32 dev tunl0", "!cannot reach")
}

func TestNewLANClusterGetsModeAutoWhereItWorks(t *testing.T) {
	const auto, present = `mode = "auto"`, "/etc/saru/saru.toml"
	r := requestFor("10.9.0.100:80", "10.9.0.21")
	checkNewCluster(t, newMachine(nil), r, auto, "mac =", "# A persistent firewall mark")
	checkNewCluster(t, newMachine(fakeDisk{"k": formatInstance("A", "10.9.0.100") + virtualServer}), Request{ConvertFrom: "k"}, auto)
	for text, want := range map[string]string{
		"[share]\ninterface = 'eth0'":    "!mode",
		"[[share]]\nid = 1\n[[share]]\n": "!mode",
		"share.mode = 'flood'":           `mode = "flood"`,
		"share.mode = 'forward'":         `mode = "forward"`,
		"share.mode = 'single'":          "to keep it, add --mode single",
		"# nothing yet":                  auto,
	} {
		checkNewCluster(t, newMachine(fakeDisk{present: text}), r, want)
	}
	old := newMachine(nil)
	old.tryForwarding = func() error { return errors.New("no cls_bpf") }
	checkNewCluster(t, old, r, "!mode =", "the mode is flood", "no cls_bpf")
	r.NATGateway = "10.9.0.1"
	checkNewCluster(t, newMachine(nil), r, "!mode =", "with NAT the mode is flood")
}
