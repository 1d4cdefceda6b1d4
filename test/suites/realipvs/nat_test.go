package realipvs

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/saru/api"
	"saru/test/lib/cluster"
	"saru/test/lib/fixture/syncdtest"
	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// The real servers have neither these addresses, nor a route to the clients.
var (
	natVIP4, natVIP6         = netip.MustParseAddr("10.9.0.110"), netip.MustParseAddr("2001:db8:9::110")
	natClients4, natClients6 = netip.MustParsePrefix("10.7.0.0/24"), netip.MustParsePrefix("2001:db8:7::/64")
	natInsideVIP             = netip.MustParseAddr("192.168.6.1")
)

// A natPair is a pair with the files of 'saru init' and all three daemons. It prefers d1.
type natPair struct {
	*ipvsCluster
	d1, d2 *cluster.Director
	// bootScript has the operator's own settings.
	bootScript           string
	flows                []natFlow
	sessionByID          sync.Map
	mayServersSpeakFirst bool
}

func newNATPair(t *testing.T, bootScript string) *natPair {
	inside := lab.Network{Interface: "eth1", Subnet: netip.MustParsePrefix("192.168.6.0/24"), HasRealServers: true}
	topology := lab.Topology{Name: "nat", Directors: 2, RealServers: 2, Clients: 1, IPv6: true, Networks: []lab.Network{inside}}
	modules := []string{"ip_vs_rr", "ip_vs_wlc", "nf_conntrack_netlink", "nft_chain_nat", "nft_nat", "nft_masq", "nft_ct"}
	s := &natPair{ipvsCluster: newIPVSCluster(t, topology, clusterOptions{manualStart: true, modules: modules})}
	s.d1, s.d2 = s.cluster[0], s.cluster[1]
	client := s.lab.Clients[0]
	s.shell(client, "ip route add local %v dev lo; ip route add local %v dev lo; sysctl net.ipv6.ip_nonlocal_bind=1", natClients4, natClients6)
	s.bootScript = fmt.Sprintf("ip route add %v via %v; ip route add %v via %v\n%s", natClients4, client.Addr, natClients6, client.Addr6, bootScript)
	for _, d := range s.cluster {
		s.shell(d.Node, "%s", s.bootScript)
	}
	s.serveSessions()
	return s
}

func (s *natPair) shell(n *lab.Node, format string, args ...any) string {
	s.t.Helper()
	return s.runOn(n, "sh", "-ec", fmt.Sprintf(format, args...))
}

func (s *natPair) setUp(flags ...string) {
	s.t.Helper()
	s.must(s.cluster.SetUp(s.t.Context(), flags...))
	for _, d := range s.cluster {
		s.must(d.Set("syncd", fmt.Sprintf("kernel.source = %q", syncdtest.Source())))
	}
}

// setUpFullNAT has its IPv4 servers on a second LAN, and its IPv6 servers on the clients'.
func (s *natPair) setUpFullNAT() {
	s.t.Helper()
	addrs := fmt.Sprintf("%[1]v:%[3]d,%[1]v:%[3]d/udp,[%[2]v]:%[3]d,[%[2]v]:%[3]d/udp,%[4]v", natVIP4, natVIP6, echoPort, natInsideVIP)
	r := s.lab.RealServers
	s.setUp("--full_nat", "--address", addrs, "--servers", fmt.Sprint("192.168.6.21,192.168.6.22,", r[0].Addr6, ",", r[1].Addr6), "--prefer", "d1")
	s.mayServersSpeakFirst = true
}

func (s *natPair) start(directors ...*cluster.Director) {
	s.t.Helper()
	for _, d := range directors {
		s.must(d.StartAndAwait(s.t.Context(), "checkd", "syncd", "saru"))
	}
}

func (s *natPair) awaitOwner(d *cluster.Director) {
	s.t.Helper()
	s.eventually(d.Name+" has the share", func() error {
		var st api.Status
		if err := d.Ask(s.t.Context(), "saru", "/status", &st); err != nil || st.Share.OpenBuckets < st.Share.TotalBuckets {
			return fmt.Errorf("%s %s: %v", st.State, st.StateReason, err)
		}
		return nil
	})
	// The flows of UDP do not repeat what the move loses.
	time.Sleep(time.Second)
}

func (s *natPair) awaitHealthy() {
	s.t.Helper()
	s.eventually("the cluster is healthy", func() error {
		_, err := s.d1.RunSaru(s.t.Context(), "health")
		return err
	})
	s.awaitOwner(s.d1)
}

func (s *natPair) saruOn(d *cluster.Director, args ...string) string {
	s.t.Helper()
	out, err := d.RunSaru(s.t.Context(), args...)
	s.must(err)
	return out
}

func (s *natPair) reboot(d *cluster.Director) {
	s.t.Helper()
	s.must(d.Boot())
	s.shell(d.Node, "%s", s.bootScript)
	s.start(d)
}

func (s *natPair) openAllKindsOfFlows(addrsPerFamily int) {
	s.t.Helper()
	for _, network := range []string{"tcp", "udp"} {
		s.openFlows(network, natVIP4, addrsPerFamily, 5)
		s.openFlows(network, natVIP6, addrsPerFamily, 5)
	}
	// Connection tracking keeps a UDP flow for more than 30 s only if it has lasted 2 s.
	time.Sleep(3 * time.Second)
	s.assertFlowsLive("at first")
}

// transferBulk moves each TCP connection beyond the window that another director has seen, and sends
// fragments in each UDP flow.
func (s *natPair) transferBulk(flows []natFlow) {
	s.t.Helper()
	for _, f := range flows {
		rounds := 1
		if _, isTCP := f.Conn.(*net.TCPConn); isTCP {
			rounds = 40
		}
		for range rounds {
			s.must(f.expect(f.Write, strings.Repeat(f.id, 100)))
		}
	}
}

// The long form has 2,000 flows from 200 addresses, and four power cuts.
func TestFullNATFlowsSurvivePowerCutsAndDrain(t *testing.T) {
	need.EveryKernel(t)
	addrsPerFamily, pairsOfCuts := 4, 1
	if need.LongForm(t) {
		addrsPerFamily, pairsOfCuts = 100, 2
	}
	s := newNATPair(t, "sysctl net.ipv4.ip_forward=0")
	const listSettings = `nft list ruleset; cd /proc/sys/net; grep . ipv[46]/conf/[ade]*/forwarding ipv6/conf/[ade]*/accept_ra ipv4/vs/conntrack netfilter/*tcp_*`
	before := s.shell(s.d1.Node, listSettings)
	s.setUpFullNAT()
	s.start(s.d1, s.d2)
	s.awaitHealthy()
	s.openAllKindsOfFlows(addrsPerFamily)
	for _, f := range s.flows {
		if from := s.sessionOf(f).source.Addr().Unmap(); from != natInsideVIP && from != natVIP6 {
			t.Fatalf("the server sees %v as %v", f.LocalAddr(), from)
		}
	}

	s.saruOn(s.d1, "drain")
	s.awaitOwner(s.d2)
	s.assertFlowsLive("after the drain")
	for kind := range slices.Chunk(s.flows, len(s.flows)/4) {
		s.transferBulk(kind[:1])
	}
	s.saruOn(s.d1, "undrain")
	s.awaitHealthy()
	s.assertFlowsLive("after the failback")

	for range pairsOfCuts {
		for i, owner := range s.cluster {
			s.saruOn(owner, "move", natVIP4.String(), owner.Name)
			s.awaitOwner(owner)
			s.must(owner.PowerCut())
			s.awaitOwner(s.cluster[1-i])
			s.assertFlowsLive("after the power cut of " + owner.Name)
			s.reboot(owner)
			s.awaitHealthy()
		}
	}
	for _, daemon := range []string{"saru", "syncd", "checkd"} {
		s.must(s.d1.StopDaemon(daemon))
	}
	s.awaitOwner(s.d2)
	s.assertFlowsLive("after a stop")
	if after := s.shell(s.d1.Node, listSettings); after != before {
		t.Errorf("the settings were\n%s\nand are now\n%s", before, after)
	}
	s.checkLANsAreApart(s.d2)
}

// checkLANsAreApart checks that d routes a client to the servers' LAN only once the operator asks for that.
func (s *natPair) checkLANsAreApart(d *cluster.Director) {
	s.t.Helper()
	client := s.lab.Clients[0]
	s.shell(client, "ip route add 192.168.6.21 via %v", d.Addr)
	callServer := func() error {
		c, err := net.DialTimeout("tcp", fmt.Sprint("192.168.6.21:", echoPort), natReplyTimeout)
		if err != nil {
			return err
		}
		return c.Close()
	}
	if client.Do(callServer) == nil {
		s.t.Error("a client reaches the servers' LAN")
	}
	s.shell(d.Node, "sysctl net.ipv4.ip_forward=1")
	s.eventually("the director is a router", func() error { return client.Do(callServer) })
}

func TestFullNATFlowsSurviveMaintenance(t *testing.T) {
	need.Long(t)
	const firewall = `nft 'flush ruleset; table inet own { chain out { type nat hook postrouting priority srcnat; oif eth1 masquerade; }; chain pass { type filter hook forward priority 0; policy drop; ct state established accept; }; }'`
	const idleTime = 4 * time.Second
	s := newNATPair(t, firewall+"\nsysctl net.netfilter.nf_conntrack_tcp_timeout_unacknowledged=2")
	s.setUpFullNAT()
	s.must(s.d2.Set("saru", "share.full_nat = false"))
	s.start(s.d1, s.d2)
	s.must(s.d2.Set("saru", "share.full_nat = true"))
	if out := s.saruOn(s.d2, "reload"); strings.Count(out, "share.full_nat") != 3 {
		t.Errorf("each daemon must wait for its restart:\n%s", out)
	}
	restartStandby := func(daemon string) {
		s.must(s.d2.StopDaemon(daemon))
		s.must(s.d2.StartAndAwait(t.Context(), daemon))
	}
	restartStandby("saru")
	s.eventually("the verdict names syncd", func() error {
		if out, err := s.d2.RunSaru(t.Context(), "health"); !strings.Contains(fmt.Sprint(out, err), "share.full_nat") {
			return errors.New(out)
		}
		return nil
	})
	restartStandby("syncd")
	restartStandby("checkd")
	s.awaitHealthy()
	for _, d := range s.cluster {
		for _, vip := range []netip.Addr{natVIP4, natVIP6} {
			s.must(d.Do(func() error {
				c, err := net.DialTimeout("tcp", netip.AddrPortFrom(vip, echoPort).String(), natReplyTimeout)
				if err != nil {
					return fmt.Errorf("the call of %v: %w", d, err)
				}
				return c.Close()
			}))
		}
	}
	assertMoveKeepsFlows := func(when string) {
		t.Helper()
		s.saruOn(s.d1, "drain")
		s.awaitOwner(s.d2)
		s.assertFlowsLive(when)
		f := s.flows[0]
		s.must(f.expect(s.sessionOf(f).send, strings.Repeat(f.id, 500)))
		time.Sleep(idleTime)
		s.assertFlowsLive(when + ", a long reply and a pause")
		s.saruOn(s.d1, "undrain")
		s.awaitHealthy()
	}

	s.must(s.d2.StopDaemon("saru"))
	s.openAllKindsOfFlows(2)
	s.must(s.d2.StartAndAwait(t.Context(), "saru"))
	s.awaitHealthy()
	assertMoveKeepsFlows("after the standby's saru was stopped")

	flushStandby := func() {
		s.must(s.d2.Do(func() error {
			_, err4 := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.FAMILY_V4, anyTrackedFlow{})
			_, err6 := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.FAMILY_V6, anyTrackedFlow{})
			return errors.Join(err4, err6)
		}))
	}
	flushStandby()
	assertMoveKeepsFlows("after a flush on the standby")
	s.must(s.d2.StopDaemon("syncd"))
	flushStandby()
	s.must(s.d2.StartAndAwait(t.Context(), "syncd"))
	s.awaitHealthy()
	assertMoveKeepsFlows("after a flush without syncd")

	// Some of the reused ports get the other real server.
	for _, f := range s.flows {
		if c, isTCP := f.Conn.(*net.TCPConn); isTCP {
			c.SetLinger(0)
			c.Close()
		}
	}
	s.flows = nil
	s.shell(s.d1.Node, "%s drain 192.168.6.21", strings.Join(s.d1.Command("checkd"), " "))
	s.openFlows("tcp", natVIP4, 2, 5)
	s.shell(s.d1.Node, "%s undrain 192.168.6.21", strings.Join(s.d1.Command("checkd"), " "))
	assertMoveKeepsFlows("after the ports were reused")

	var reloads sync.WaitGroup
	reloads.Go(func() {
		if _, err := s.d1.Run(t.Context(), "sh", "-c", "sleep 1; nft flush ruleset; sleep 2; "+firewall); err != nil {
			t.Error(err)
		}
	})
	defer reloads.Wait()
	f := s.flows[0]
	for end := time.Now().Add(6 * time.Second); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		s.must(f.expect(s.sessionOf(f).send, f.id))
	}
}

type anyTrackedFlow struct{}

func (anyTrackedFlow) MatchConntrackFlow(*netlink.ConntrackFlow) bool { return true }

// newPairWithOwnRule returns a cluster whose operator translates the clients, and its keepalived.conf.
func newPairWithOwnRule(t *testing.T, statement string) (*natPair, string) {
	s := newNATPair(t, fmt.Sprintf(`sysctl net.ipv4.ip_forward=1 net.ipv4.vs.conntrack=1
		nft 'table ip own { chain out { type nat hook postrouting priority srcnat; ct original ip daddr %v %s; }; }'`, natVIP4, statement))
	text := fmt.Sprintf("global_defs {\nlvs_sync_daemon eth0 VI\nlvs_timeouts tcp 7200 udp 200\n}\n"+
		"vrrp_instance VI {\ninterface eth0\nvirtual_router_id 51\npriority 100\nvirtual_ipaddress {\n%v/24\n}\n}\n", natVIP4)
	for _, protocol := range []string{"TCP", "UDP"} {
		text += fmt.Sprintf("virtual_server %v %d {\nlb_algo rr\nlb_kind NAT\nprotocol %s\nreal_server 10.9.0.21 %[2]d {\n}\nreal_server 10.9.0.22 %[2]d {\n}\n}\n", natVIP4, echoPort, protocol)
	}
	return s, s.writeFile("keepalived.conf", text)
}

func TestConnectionsUnderOwnSNATRuleSurviveStartAndFailback(t *testing.T) {
	s, conf := newPairWithOwnRule(t, "snat to "+natVIP4.String())
	s.setUp("--from", conf, "--gateway", "none", "--prefer", "d1")
	s.start(s.d1)
	s.awaitOwner(s.d1)
	s.openFlows("tcp", natVIP4, 1, 6)
	s.shell(s.d1.Node, "ipvsadm --set 10 20 30")
	s.start(s.d2)
	s.awaitHealthy()
	s.assertFlowsLive("after the start of d2")
	s.saruOn(s.d1, "drain")
	s.awaitOwner(s.d2)
	s.transferBulk(s.flows)
	s.saruOn(s.d1, "undrain")
	s.awaitHealthy()
	s.assertFlowsLive("after the failback")
	if got := s.shell(s.d1.Node, "ipvsadm -L --timeout"); !strings.Contains(got, "7200 20 200") {
		t.Errorf("checkd must keep the timeouts of lvs_timeouts, and no other: %s", got)
	}
}

// This is the control for TestFullNATFlowsSurvivePowerCutsAndDrain.
func TestKeepalivedLosesMasqueradedFlows(t *testing.T) {
	need.Long(t)
	need.Variation(t)
	need.Programs(t, "keepalived")
	s, conf := newPairWithOwnRule(t, "masquerade")
	awaitText := func(d *cluster.Director, command, text string) {
		s.eventually(command, func() error {
			_, err := d.Run(t.Context(), "sh", "-c", command+" | grep "+text)
			return err
		})
	}
	s.startChecker(s.lab.Directors[0], "keepalived", conf)
	awaitText(s.d1, "ip address", natVIP4.String())
	s.startChecker(s.lab.Directors[1], "keepalived", conf)
	awaitText(s.d2, "ipvsadm -L --daemon", "backup")
	s.openFlows("tcp", natVIP4, 200, 5)
	s.openFlows("udp", natVIP4, 200, 5)
	// The kernel syncs a connection at its third packet, and within 2 s.
	for range 3 {
		s.assertFlowsLive("at first")
		time.Sleep(3 * time.Second)
	}
	s.must(s.d1.PowerCut())
	awaitText(s.d2, "ip address", natVIP4.String())
	if lost := len(s.tryFlows()); lost != len(s.flows) {
		t.Errorf("only %d of %d flows were lost, so guide-nat.md is wrong", lost, len(s.flows))
	}
}
