package realipvs

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"saru/internal/checkd/api"
	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// All clients use d1. Whenever one of them would reach a server whose check fails only there, d1
// must be blind, so that saru moves the client. r1 and r2 are primaries, and r3 is their backup.
func TestCheckdLeavesNoClientOnAServerThatItsDirectorMisses(t *testing.T) {
	need.Long(t)
	m := newMatrixWithDirectors(t, 2, allCombinations(allSchedulers, "NAT", "DR", "TUN"))
	d1, d2 := m.lab.Directors[0], m.lab.Directors[1]
	r1, r2, r3 := m.lab.RealServers[0], m.lab.RealServers[1], m.lab.RealServers[2]
	regulars := m.newClients(0)
	step := func(what string, clients []*matrixClient, servers ...string) {
		t.Helper()
		m.awaitServersInUse(servers)
		m.assertAnsweredBy(what, clients, servers)
	}
	m.setHealthy("r1", "r2", "r3")
	m.serveSRVRecords(r3)
	conf := m.writeSRVConf(r3)
	m.startChecker(d1, "checkd", conf)
	m.startChecker(d2, "checkd", conf)
	step("at the start", regulars, "r1", "r2")

	repair := m.blockChecks(d1, r3)
	m.assertMissesWithoutBlindness(d1)
	step("the idle backup is missed", regulars, "r1", "r2")
	repair()

	// Only flows lead to a drained server.
	m.runOn(d1.Node, m.checkd, "drain", r1.Addr.String())
	repair = m.blockChecks(d1, r1)
	m.awaitCheckd(d1, isBlind)
	m.runOn(d1.Node, m.checkd, "enable", r1.Addr.String())

	// With nobody to take over, d1 moves the clients itself. It does so by the facts that make it
	// blind, so this step tests those facts for each service. Under fo, r1 is an idle standby.
	repairOther := m.blockChecks(d2, r2)
	m.awaitCheckd(d2, isBlind)
	all := m.services
	m.services = slices.DeleteFunc(slices.Clone(all), func(c matrixService) bool { return c.scheduler == "fo" })
	m.awaitServersInUse([]string{"r2"})
	step("each director misses a server", regulars, "r2")
	m.services = all
	repairOther()
	repair()

	m.setHealthy("r3")
	step("the backup is in use", regulars, "r3")
	repair = m.blockChecks(d1, r3)
	m.awaitCheckd(d1, isBlind)
	repair()
	m.setHealthy("r1", "r2", "r3")
	step("the primaries are back", m.newClients(clientAddrCount), "r1", "r2")

	// Where weight 0 is enough, d1 keeps its clients.
	m.services = slices.DeleteFunc(all, matrixService.bindsClients)
	m.writeSRVConf(r3)
	m.runOn(d1.Node, m.checkd, "reload")
	m.blockChecks(d1, r1)
	m.assertMissesWithoutBlindness(d1)
	step("a primary is missed", slices.DeleteFunc(slices.Clone(regulars), (*matrixClient).bindsClients), "r2")
}

// bindsClients reports whether one director cannot move the service's clients by its own weights.
func (c matrixService) bindsClients() bool {
	scheduler, _, _ := strings.Cut(c.scheduler, "-")
	hasFlows := c.protocol != "TCP" && c.protocol != "ops"
	return c.persistent || hasFlows || slices.Contains([]string{"sh", "dh", "mh", "fo"}, scheduler)
}

func isBlind(st *api.Status) bool { return st.UnreachableServersProblem != "" }

// blockChecks makes a server's check fail on one director. Clients still reach the server, and so
// can name it.
func (m *matrix) blockChecks(d *lab.Director, r *lab.Node) (repair func()) {
	m.runOn(d.Node, "ip", "rule", "add", "to", r.Addr.String(), "ipproto", "tcp", "dport", fmt.Sprint(healthPort), "unreachable")
	return func() {
		m.runOn(d.Node, "ip", "rule", "del", "to", r.Addr.String())
		m.awaitCheckd(d, func(st *api.Status) bool { return !isBlind(st) })
	}
}

// assertMissesWithoutBlindness waits for longer than a director needs to become blind.
func (m *matrix) assertMissesWithoutBlindness(d *lab.Director) {
	m.t.Helper()
	m.awaitCheckd(d, func(st *api.Status) bool { return len(st.Problems) > 0 })
	time.Sleep(8 * time.Second)
	m.awaitCheckd(d, func(st *api.Status) bool { return len(st.Problems) > 0 && !isBlind(st) })
}

// serveSRVRecords answers the name pPORT.test with all three servers at that port.
func (m *matrix) serveSRVRecords(at *lab.Node) {
	answer := func(w dns.ResponseWriter, query *dns.Msg) {
		reply, name := new(dns.Msg).SetReply(query), query.Question[0].Name
		port, _, _ := strings.Cut(name[1:], ".")
		for i, r := range m.lab.RealServers {
			srv, _ := dns.NewRR(fmt.Sprintf("%s SRV %d %d %s %s.test.", name, i/2, 5+i, port, r.Name))
			addr, _ := dns.NewRR(fmt.Sprintf("%s.test. A %v", r.Name, r.Addr))
			reply.Answer = append(reply.Answer, srv)
			reply.Extra = append(reply.Extra, addr)
		}
		w.WriteMsg(reply)
	}
	m.must(at.Do(func() error {
		l, err := net.Listen("tcp4", ":53")
		if err == nil {
			m.closeAtEnd(l)
			go dns.ActivateAndServe(l, nil, dns.HandlerFunc(answer))
		}
		return err
	}))
}

// writeSRVConf writes a checkd.toml, because only SRV records make backups. It returns the path.
func (m *matrix) writeSRVConf(nameServer *lab.Node) string {
	var b strings.Builder
	line := func(applies bool, format string, args ...any) {
		if applies {
			fmt.Fprintf(&b, format+"\n", args...)
		}
	}
	line(true, "dns = { servers = '%v', interval = '10m' }", nameServer.Addr)
	line(true, "check.port = { connect = {}, port = %d, fall = 1, rise = 1, timeout = '3s' }", healthPort)
	for _, c := range m.services {
		scheduler, _, flagged := strings.Cut(c.scheduler, "-")
		line(true, "[[service]]\nscheduler = '%s'\ncheck = 'port'\nservers = 'p%d.test resolve=srv'", scheduler, c.realPort())
		line(c.forward == "NAT", "forward = 'nat'")
		line(c.forward == "TUN", "forward = 'tun'")
		line(c.protocol == "mark", "mark = %d", c.port)
		line(c.protocol != "mark", "listen = '%v:%d'", m.lab.Topology.VIP, c.port)
		line(c.protocol != "mark", "protocol = '%s'", strings.ToLower(strings.Replace(c.protocol, "ops", "udp", 1)))
		line(c.protocol == "ops", "one_packet = true")
		line(flagged, "flags = '%s'", c.scheduler)
		line(c.persistent, "persistent = '10m'")
	}
	return m.writeFile("checkd.toml", b.String()+m.clusterSection())
}
