package realipvs

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/ipvs"
	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// A matrixService is one virtual service of the matrix.
type matrixService struct {
	scheduler string
	// protocol is TCP, UDP, SCTP, "ops" for UDP with one_packet, or "mark" for UDP with a
	// firewall mark.
	protocol   string
	forward    string
	persistent bool
	// port is also the firewall mark.
	port uint16
}

// realPort returns the real servers' port, which differs from the service's port wherever IPVS
// allows that.
func (c matrixService) realPort() uint16 {
	if c.forward == "NAT" && c.protocol != "mark" {
		return c.port + 10_000
	}
	return c.port
}

const (
	firstMatrixPort = 2000
	healthPort      = 9
	allSchedulers   = "rr wrr lc wlc lblc lblcr dh sh sh-fallback mh mh-fallback sed nq fo ovf twos"
)

func allCombinations(schedulers string, forwards ...string) (all []matrixService) {
	for scheduler := range strings.FieldsSeq(schedulers) {
		for _, protocol := range []string{"TCP", "UDP", "ops", "SCTP", "mark"} {
			for _, forward := range forwards {
				for _, persistent := range []bool{false, true} {
					all = append(all, matrixService{scheduler, protocol, forward, persistent, firstMatrixPort + uint16(len(all))})
				}
			}
		}
	}
	return all
}

// A checkerSettings is a health checker with its settings.
type checkerSettings struct {
	checker string
	quiesce bool
}

func TestCheckdGivesClientsOnlyToWorkingServers(t *testing.T) {
	newMatrix(t, allCombinations("wlc sh", "NAT")).run(checkerSettings{checker: "checkd", quiesce: true})
}

// keepalived is the reference, and reads the same file as checkd. It serves all clients only
// if it deletes failed servers and the kernel expires their entries.
func TestCheckdGivesClientsOnlyToWorkingServersInEveryCombination(t *testing.T) {
	need.Long(t)
	need.Variation(t)
	for name, c := range map[string]struct {
		schedulers string
		checkerSettings
	}{
		"reference": {allSchedulers, checkerSettings{"keepalived", false}},
		"deleting":  {allSchedulers, checkerSettings{"checkd", false}},
		"quiescing": {allSchedulers, checkerSettings{"checkd", true}},
	} {
		t.Run(name, func(t *testing.T) {
			if c.checker == "keepalived" {
				need.Programs(t, "keepalived")
			}
			newMatrix(t, allCombinations(c.schedulers, "NAT", "DR", "TUN")).run(c.checkerSettings)
		})
	}
}

// A matrix is a director with many services. The real servers r1 and r2 serve them all, and
// r3 is their fallback. A failed server fails only its check, so its clients can name it.
type matrix struct {
	*ipvsCluster
	services []matrixService
	// closeHealthPort has, for each healthy server, the function that closes its checked port.
	closeHealthPort map[string]func()
}

func newMatrix(t *testing.T, services []matrixService) *matrix {
	return newMatrixWithDirectors(t, 1, services)
}

// newMatrixWithDirectors returns a matrix whose clients all use the first director.
func newMatrixWithDirectors(t *testing.T, directors int, services []matrixService) *matrix {
	s := newIPVSCluster(t, lab.Topology{
		Name: "matrix", Directors: directors, RealServers: 3, Clients: 1, VIPOnDirectors: true,
		// These make the lab prepare the real servers.
		Services: []lab.Service{{Proto: "tcp", Port: 1, Forward: lab.Masq}, {Proto: "tcp", Port: 2, Forward: lab.IPIP}},
	}, clusterOptions{manualStart: true, modules: []string{"sctp"}})
	services = slices.DeleteFunc(services, func(c matrixService) bool { return c.scheduler == "twos" && !hasTwosScheduler() })
	m := &matrix{s, services, map[string]func(){}}
	d, marks := m.lab.Directors[0], []string{}
	for _, c := range services {
		if c.protocol == "mark" {
			marks = append(marks, fmt.Sprintf("%d : %[1]d", c.port))
		}
	}
	m.runOn(d.Node, "nft", "add table ip matrix; add chain ip matrix pre { type filter hook prerouting priority mangle; }; "+
		fmt.Sprintf("add rule ip matrix pre ip daddr %v meta mark set udp dport map { %s }", m.lab.Topology.VIP, strings.Join(marks, ", ")))
	batch := fmt.Sprintf("route add %v via %v\n", m.lab.Topology.VIP, d.Addr)
	for i := range 2 * clientAddrCount {
		batch += fmt.Sprintf("address add %v/24 dev eth0\n", matrixClientAddr(i))
	}
	m.runOn(m.lab.Clients[0], "ip", "-batch", m.writeFile("addresses", batch))
	for _, r := range m.lab.RealServers {
		m.must(r.Do(func() error {
			// Answers under NAT must pass the director. All others come from the virtual address.
			rule := netlink.NewRule()
			rule.Table, rule.Src = 77, netlink.NewIPNet(r.Addr.AsSlice())
			clients := &net.IPNet{IP: net.IPv4(10, 9, 0, 128), Mask: net.CIDRMask(26, 32)}
			route := &netlink.Route{Table: rule.Table, Dst: clients, Gw: d.Addr.AsSlice()}
			return errors.Join(netlink.RuleAdd(rule), netlink.RouteAdd(route), m.serveAllServices(r))
		}))
	}
	return m
}

func (m *matrix) run(settings checkerSettings) {
	d := m.lab.Directors[0]
	if settings.checker == "keepalived" {
		m.must(d.Sysctl("net.ipv4.vs.expire_nodest_conn", "1"))
	}
	regulars := m.newClients(0)
	step := func(what string, clients []*matrixClient, servers ...string) {
		m.t.Helper()
		m.awaitServersInUse(servers)
		m.assertAnsweredBy(what, clients, servers)
	}
	m.setHealthy("r1", "r2")
	checker := m.startChecker(d, settings.checker, m.writeKeepalivedConf(settings.quiesce, "r1", "r2"))
	step("the fallback is idle", regulars, "r1", "r2")
	m.setHealthy("r2")
	step("r1 has failed", regulars, "r2")
	m.setHealthy("r1")
	step("r2 has failed", regulars, "r1")
	m.setHealthy()
	step("the fallback is in use", regulars, "r3")
	m.setHealthy("r1", "r2")
	step("both have recovered", regulars, "r1", "r2")
	if settings.checker == "checkd" {
		m.runOn(d.Node, m.checkd, "drain", m.lab.RealServers[1].Addr.String())
		step("r2 is drained", m.newClients(clientAddrCount), "r1")
		m.runOn(d.Node, m.checkd, "enable", m.lab.RealServers[1].Addr.String())
	}
	for _, only := range []string{"r1", "r2"} {
		m.writeKeepalivedConf(settings.quiesce, only)
		m.must(unix.Kill(checker.Pid(), unix.SIGHUP))
		step("the file has only "+only, regulars, only)
	}
}

// writeKeepalivedConf writes a keepalived.conf, and returns its path.
func (m *matrix) writeKeepalivedConf(quiesce bool, servers ...string) string {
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
	return m.writeFile("keepalived.conf", b.String())
}

// awaitServersInUse waits until exactly these servers have a weight in every service.
func (m *matrix) awaitServersInUse(servers []string) {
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
			dests, err := kernel.Dests(m.ipvsService(left[0]))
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

func (m *matrix) ipvsService(c matrixService) ipvs.Service {
	if c.protocol == "mark" {
		return ipvs.Service{Family: unix.AF_INET, FWMark: uint32(c.port)}
	}
	return ipvs.Service{Family: unix.AF_INET, Protocol: uint8(c.ipProtocol()), Addr: netip.AddrPortFrom(m.lab.Topology.VIP, c.port)}
}
