package e2e

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/ipvs"
	"saru/test/lab"
	"saru/test/need"
)

// A combination is one virtual service of the matrix.
type combination struct {
	scheduler  string
	protocol   string // It is TCP, UDP, SCTP, "ops" for UDP with one_packet, or "mark" for UDP with a firewall mark.
	forward    string
	persistent bool
	port       uint16 // This is also the mark.
}

// realPort differs from the service's port wherever it can.
func (c combination) realPort() uint16 {
	if c.forward == "NAT" && c.protocol != "mark" {
		return c.port + 10_000
	}
	return c.port
}

const (
	firstMatrixPort = 2000
	healthPort      = 9
)

func combinations(schedulers string, forwards ...string) (all []combination) {
	for scheduler := range strings.FieldsSeq(schedulers) {
		for _, protocol := range []string{"TCP", "UDP", "ops", "SCTP", "mark"} {
			for _, forward := range forwards {
				for _, persistent := range []bool{false, true} {
					all = append(all, combination{scheduler, protocol, forward, persistent, firstMatrixPort + uint16(len(all))})
				}
			}
		}
	}
	return all
}

// A matrixRun is a health checker with its settings.
type matrixRun struct {
	checker                      string
	quiesce                      bool
	expireConns, expireTemplates int
}

func TestCheckdGivesClientsOnlyToWorkingServers(t *testing.T) {
	newMatrix(t, combinations("wlc sh", "NAT")).run(matrixRun{checker: "checkd", quiesce: true})
}

// keepalived is the reference, and reads the same file as checkd. It serves all clients only
// if it deletes failed servers and the kernel expires their entries.
func TestCheckdGivesClientsOnlyToWorkingServersInEveryCombination(t *testing.T) {
	need.Long(t)
	const all = "rr wrr lc wlc lblc lblcr dh sh sh-fallback mh mh-fallback sed nq fo ovf twos"
	for name, c := range map[string]struct {
		schedulers string
		matrixRun
	}{
		"reference":        {all, matrixRun{"keepalived", false, 1, 0}},
		"deleting":         {all, matrixRun{"checkd", false, 0, 0}},
		"quiescing":        {all, matrixRun{"checkd", true, 0, 0}},
		"both sysctls":     {"wlc dh sh mh", matrixRun{"checkd", true, 1, 1}},
		"expire entries":   {"wlc sh", matrixRun{"checkd", true, 1, 0}},
		"expire templates": {"wlc sh", matrixRun{"checkd", true, 0, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := exec.LookPath(c.checker); err != nil && c.checker != "checkd" {
				t.Skip(err)
			}
			newMatrix(t, combinations(c.schedulers, "NAT", "DR", "TUN")).run(c.matrixRun)
		})
	}
}

// A matrix is a director with many services. The real servers r1 and r2 serve them all, and
// r3 is their fallback. A failed server fails only its check, so its clients can name it.
type matrix struct {
	*farm
	services []combination
	health   map[string]func() // These close the port that a server is checked at.
}

func newMatrix(t *testing.T, services []combination) *matrix {
	s := newSite(t, lab.Topology{
		Name: "matrix", Directors: 1, RealServers: 3, Clients: 1, VIPOnDirectors: true,
		// These make the lab prepare the real servers.
		Services: []lab.Service{{Proto: "tcp", Port: 1, Forward: lab.Masq}, {Proto: "tcp", Port: 2, Forward: lab.IPIP}},
	}, setup{stopped: true, modules: []string{"sctp"}})
	services = slices.DeleteFunc(services, func(c combination) bool { return c.scheduler == "twos" && !hasTwos() })
	m := &matrix{farmOf(s), services, map[string]func(){}}
	d, marks := m.lab.Directors[0], []string{}
	for _, c := range services {
		if c.protocol == "mark" {
			marks = append(marks, fmt.Sprintf("%d : %[1]d", c.port))
		}
	}
	m.on(d.Node, "nft", "add table ip matrix; add chain ip matrix pre { type filter hook prerouting priority mangle; }; "+
		fmt.Sprintf("add rule ip matrix pre ip daddr %v meta mark set udp dport map { %s }", m.lab.Topology.VIP, strings.Join(marks, ", ")))
	batch := fmt.Sprintf("route add %v via %v\n", m.lab.Topology.VIP, d.Addr)
	for i := range 2 * matrixAddresses {
		batch += fmt.Sprintf("address add %v/24 dev eth0\n", matrixAddress(i))
	}
	m.on(m.lab.Clients[0], "ip", "-batch", m.file("addresses", batch))
	for _, r := range m.lab.RealServers {
		m.check(r.Do(func() error {
			// Answers under NAT must pass the director. All others come from the virtual address.
			rule := netlink.NewRule()
			rule.Table, rule.Src = 77, netlink.NewIPNet(r.Addr.AsSlice())
			clients := &net.IPNet{IP: net.IPv4(10, 9, 0, 128), Mask: net.CIDRMask(26, 32)}
			route := &netlink.Route{Table: rule.Table, Dst: clients, Gw: d.Addr.AsSlice()}
			return errors.Join(netlink.RuleAdd(rule), netlink.RouteAdd(route), m.answerAll(r))
		}))
	}
	return m
}

func (m *matrix) run(how matrixRun) {
	d := m.lab.Directors[0]
	sysctls := map[string]int{"expire_nodest_conn": how.expireConns, "expire_quiescent_template": how.expireTemplates}
	for name, value := range sysctls {
		m.check(d.Sysctl("net.ipv4.vs."+name, fmt.Sprint(value)))
	}
	regulars := m.clients(0)
	step := func(what string, clients []*matrixClient, servers ...string) {
		m.t.Helper()
		m.awaitWeights(servers)
		m.ask(what, clients, servers)
	}
	m.pass("r1", "r2")
	checker := m.startChecker(d, how.checker, m.configure(how.quiesce, "r1", "r2"))
	step("the fallback is idle", regulars, "r1", "r2")
	m.pass("r2")
	step("r1 has failed", regulars, "r2")
	m.pass("r1")
	step("r2 has failed", regulars, "r1")
	m.pass()
	step("the fallback is in use", regulars, "r3")
	m.pass("r1", "r2")
	step("both have recovered", regulars, "r1", "r2")
	if how.checker == "checkd" {
		m.on(d.Node, m.checkd, "drain", m.lab.RealServers[1].Addr.String())
		step("r2 is drained", m.clients(matrixAddresses), "r1")
		m.on(d.Node, m.checkd, "enable", m.lab.RealServers[1].Addr.String())
	}
	for _, only := range []string{"r1", "r2"} {
		m.configure(how.quiesce, only)
		m.check(unix.Kill(checker.Pid(), unix.SIGHUP))
		step("the file has only "+only, regulars, only)
	}
	for name, value := range sysctls {
		if got := strings.TrimSpace(m.on(d.Node, "cat", "/proc/sys/net/ipv4/vs/"+name)); got != fmt.Sprint(value) {
			m.t.Errorf("%s has changed to %s", name, got)
		}
	}
}

// configure writes a keepalived.conf, and returns its path.
func (m *matrix) configure(quiesce bool, servers ...string) string {
	var b strings.Builder
	line := func(applies bool, format string, args ...any) {
		if applies {
			fmt.Fprintf(&b, format+"\n", args...)
		}
	}
	for _, c := range m.services {
		scheduler, _, flagged := strings.Cut(c.scheduler, "-")
		line(c.protocol == "mark", "virtual_server fwmark %d {", c.port)
		line(c.protocol != "mark", "virtual_server %v %d {", m.lab.Topology.VIP, c.port)
		line(c.protocol != "mark", "protocol %s", strings.Replace(c.protocol, "ops", "UDP\nops", 1))
		line(true, "lb_algo %s\nlb_kind %s\ndelay_loop 1", scheduler, c.forward)
		line(flagged, "%s", c.scheduler)
		line(c.persistent, "persistence_timeout 600")
		line(quiesce, "inhibit_on_failure")
		line(true, "sorry_server %v %d", m.lab.RealServers[2].Addr, c.realPort())
		for _, r := range m.lab.RealServers { // For ovf the weight is a limit, which the clients must not reach.
			line(slices.Contains(servers, r.Name), "real_server %v %d {\nweight 5\nTCP_CHECK {\nconnect_port %d\nretry 0\n}\n}", r.Addr, c.realPort(), healthPort)
		}
		line(true, "}")
	}
	return m.file("keepalived.conf", b.String())
}

// awaitWeights waits until exactly these servers have a weight in every service.
func (m *matrix) awaitWeights(servers []string) {
	m.t.Helper()
	want := map[netip.Addr]bool{}
	for _, r := range m.lab.RealServers {
		if slices.Contains(servers, r.Name) {
			want[r.Addr] = true
		}
	}
	kernel := m.dialIPVS(m.lab.Directors[0])
	defer kernel.Close()
	left := m.services
	m.eventually(fmt.Sprint("the servers in use are ", servers), func() error {
		for ; len(left) > 0; left = left[1:] {
			dests, err := kernel.Dests(m.serviceOf(left[0]))
			got := map[netip.Addr]bool{}
			for _, d := range dests {
				if d.Weight > 0 {
					got[d.Addr.Addr()] = true
				}
			}
			if !maps.Equal(got, want) {
				return errors.Join(err, fmt.Errorf("%+v has %+v", left[0], dests))
			}
		}
		return nil
	})
	time.Sleep(2 * time.Second) // checkd finds the flows of a firewall mark at its next audit.
}

func (m *matrix) serviceOf(c combination) ipvs.Service {
	if c.protocol == "mark" {
		return ipvs.Service{Family: unix.AF_INET, FWMark: uint32(c.port)}
	}
	return ipvs.Service{Family: unix.AF_INET, Protocol: uint8(c.ipProtocol()), Addr: netip.AddrPortFrom(m.lab.Topology.VIP, c.port)}
}
