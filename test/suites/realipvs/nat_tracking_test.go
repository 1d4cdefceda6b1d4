package realipvs

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/daemon/checklist"
	"saru/internal/kernel/conntrack"
	"saru/test/lib/cluster"
	"saru/test/lib/need"
)

// setUpFullNATOnOneLAN makes the services' own addresses the sources.
func (s *natPair) setUpFullNATOnOneLAN() {
	s.t.Helper()
	addrs := fmt.Sprintf("%[1]v:%[3]d,%[1]v:%[3]d/udp,[%[2]v]:%[3]d,[%[2]v]:%[3]d/udp", natVIP4, natVIP6, echoPort)
	r := s.lab.RealServers
	s.setUp("--full_nat", "--address", addrs, "--servers", fmt.Sprint(r[0].Addr, ",", r[1].Addr, ",", r[0].Addr6, ",", r[1].Addr6), "--prefer", "d1")
}

// countTrackedDatagramFlows also makes the kernel remove the entries whose time is over.
func (s *natPair) countTrackedDatagramFlows(d *cluster.Director) (count int) {
	s.t.Helper()
	s.must(d.Do(func() error {
		for _, family := range []netlink.InetFamily{netlink.FAMILY_V4, netlink.FAMILY_V6} {
			flows, err := netlink.ConntrackTableList(netlink.ConntrackTable, family)
			if err != nil {
				return err
			}
			for _, f := range flows {
				if f.Forward.Protocol == unix.IPPROTO_UDP && f.Forward.DstPort == echoPort && f.Forward.SrcPort >= natFirstPort && f.Forward.SrcPort < natFirstPort+5 {
					count++
				}
			}
		}
		return nil
	}))
	return count
}

// unansweredPort is the first source port of the handshakes that their client never completes.
const unansweredPort = natFirstPort + 1000

// sendUnansweredSYNs begins count handshakes, whose client ignores the answers.
func (s *natPair) sendUnansweredSYNs(count int) {
	s.t.Helper()
	client := s.lab.Clients[0]
	s.shell(client, "nft 'add table ip f; add chain ip f i { type filter hook input priority 0; }; add rule ip f i tcp dport %d-%d drop'", unansweredPort, unansweredPort+count-1)
	for _, server := range s.lab.RealServers {
		s.shell(server, "sysctl net.ipv4.tcp_synack_retries=1")
	}
	s.must(client.Do(func() error {
		for i := range count {
			dialer := net.Dialer{LocalAddr: &net.TCPAddr{Port: unansweredPort + i}, Timeout: 50 * time.Millisecond}
			if c, err := dialer.Dial("tcp", netip.AddrPortFrom(natVIP4, echoPort).String()); err == nil {
				return errors.Join(errors.New("a handshake was completed"), c.Close())
			}
		}
		return nil
	}))
}

// awaitUnansweredSYNs waits until both directors track just count of those handshakes, and may evict them.
func (s *natPair) awaitUnansweredSYNs(count int) {
	s.t.Helper()
	s.eventually("both directors track the same handshakes", func() error {
		for _, d := range s.cluster {
			out, err := d.Run(s.t.Context(), "cat", "/proc/net/nf_conntrack")
			entries := regexp.MustCompile(fmt.Sprintf(`sport=%d\d dport=%d .*`, unansweredPort/10, echoPort)).FindAllString(out, -1)
			if err != nil || len(entries) != count || strings.Contains(strings.Join(entries, " "), "ASSURED") {
				return fmt.Errorf("%s has %q, want %d that are not assured: %v", d.Name, entries, count, err)
			}
		}
		return nil
	})
}

// The operator has lowered connection tracking's timeouts, and one server still has the virtual IPs
// from direct routing.
func TestFullNATKeepsTrackingInStepWithIPVS(t *testing.T) {
	need.EveryKernel(t)
	const shortTimeout = 8 * time.Second
	s := newNATPair(t, fmt.Sprintf("sysctl net.netfilter.nf_conntrack_udp_timeout=%v net.netfilter.nf_conntrack_tcp_timeout_established=%[1]v net.netfilter.nf_conntrack_tcp_timeout_syn_recv=%[1]v", shortTimeout.Seconds()))
	wrong := s.lab.RealServers[0]
	s.shell(wrong, "ip address add %v dev lo; ip address add %v dev lo nodad", natVIP4, natVIP6)
	s.setUpFullNATOnOneLAN()
	s.eventually("saru check names the server once for each family", func() error {
		if out := checklist.Unwrap(s.saruOn(s.d1, "check")); strings.Count(out, "still has the virtual IP") != 2 || !strings.Contains(out, wrong.Addr.String()+" still has") {
			return errors.New(out)
		}
		return nil
	})
	s.start(s.d1, s.d2)
	s.awaitOwner(s.d1)
	s.eventually("the status names the server", func() error {
		out, _ := s.d1.Run(t.Context(), "sh", "-c", strings.Join(s.d1.Command("checkd"), " ")+" status || true")
		if strings.Count(out, "drops the packets that full NAT sends") < 4 {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	s.openAllKindsOfFlows(2)
	s.shell(wrong, "ip address flush to %v; ip address flush to %v", natVIP4, natVIP6)
	s.awaitHealthy()

	// These flows end after one datagram.
	lasting := s.flows
	const lastingDatagramFlows = 2 * 2 * 5
	s.openFlowsFrom("udp", natVIP4, 10, 4, 5)
	s.openFlowsFrom("udp", natVIP6, 10, 4, 5)
	s.flows = lasting
	awaitCount := func(want int) {
		t.Helper()
		s.eventually("both directors track the same flows", func() error {
			if on1, on2 := s.countTrackedDatagramFlows(s.d1), s.countTrackedDatagramFlows(s.d2); on1 != want || on2 != want {
				return fmt.Errorf("d1 has %d and d2 %d, want %d", on1, on2, want)
			}
			return nil
		})
	}
	awaitCount(lastingDatagramFlows + 2*4*5)
	s.sendUnansweredSYNs(5)
	s.awaitUnansweredSYNs(5)
	time.Sleep(shortTimeout)
	awaitCount(lastingDatagramFlows)
	s.awaitUnansweredSYNs(0)
	s.assertFlowsLive("after a pause")
	s.must(s.d1.PowerCut())
	s.awaitOwner(s.d2)
	s.assertFlowsLive("after the power cut")
}

// dockersRules are those of Docker 20.10 on a host whose IP forwarding was off.
const dockersRules = `iptables -P FORWARD DROP; iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER
	iptables -A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT; iptables -A FORWARD -i docker0 -j ACCEPT
	iptables -t nat -N DOCKER; iptables -t nat -A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
	iptables -t nat -A OUTPUT ! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER
	iptables -t nat -A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE`

func TestFullNATBesideDockersRulesAndWithoutFreePorts(t *testing.T) {
	need.Long(t)
	need.Variation(t)
	need.Packages(t, "iptables")
	s := newNATPair(t, dockersRules)
	s.setUpFullNAT()
	for _, d := range s.cluster {
		if out := s.saruOn(d, "check"); !strings.Contains(out, "chain FORWARD") {
			t.Errorf("saru check does not name the chain that drops the replies:\n%s", out)
		}
		s.shell(d.Node, "%s", s.saruOn(d, "check", "--firewall", "iptables"))
	}
	s.start(s.d1, s.d2)
	s.awaitHealthy()
	s.openAllKindsOfFlows(2)

	var table *conntrack.Table
	s.must(s.d1.Do(func() (err error) {
		table, err = conntrack.Open()
		return err
	}))
	// The table has room for the ports of one server.
	s.shell(s.d1.Node, "%s drain 192.168.6.22", strings.Join(s.d1.Command("checkd"), " "))
	taken := s.takeAllSourcePorts(table, netip.MustParseAddr("192.168.6.21"))
	s.must(s.lab.Clients[0].Do(func() error {
		if c, err := net.DialTimeout("tcp", netip.AddrPortFrom(natVIP4, echoPort).String(), natReplyTimeout); err == nil {
			return errors.Join(errors.New("a new connection has got a port that is in use"), c.Close())
		}
		return nil
	}))
	s.assertFlowsLive("without free ports")
	for _, tuple := range taken {
		s.must(table.Delete(tuple))
	}
	// Its sockets would keep d1's namespace beyond the power cut.
	s.must(table.Close())
	s.openFlowsFrom("tcp", natVIP4, 10, 2, 5)
	s.shell(s.d1.Node, "%s undrain 192.168.6.22", strings.Join(s.d1.Command("checkd"), " "))
	s.awaitHealthy()
	s.must(s.d1.PowerCut())
	s.awaitOwner(s.d2)
	s.assertFlowsLive("after the power cut")
}

// takeAllSourcePorts tracks a TCP connection for each port that the open flows have left. Real
// connections would take too long under emulation.
func (s *natPair) takeAllSourcePorts(table *conntrack.Table, server netip.Addr) (taken []conntrack.Tuple) {
	for port := 1024; port <= math.MaxUint16; port++ {
		client := netip.AddrPortFrom(natClients4.Addr(), uint16(port))
		e := conntrack.Entry{
			Original: conntrack.Tuple{Protocol: unix.IPPROTO_TCP, From: client, To: netip.AddrPortFrom(natVIP4, echoPort)},
			Reply:    conntrack.Tuple{Protocol: unix.IPPROTO_TCP, From: netip.AddrPortFrom(server, echoPort), To: netip.AddrPortFrom(natInsideVIP, uint16(port))},
			Status:   conntrack.StatusAssured, TCPState: conntrack.TCPEstablished, Timeout: time.Hour,
		}
		if err := table.CreateSourceNAT(&e); !errors.Is(err, unix.EEXIST) {
			s.must(err)
			taken = append(taken, e.Original)
		}
	}
	return taken
}

// The servers have a LAN of their own, and one of them admits only the directors' own addresses.
func TestServerThatIgnoresSourceOfFullNATIsDownOnAllDirectors(t *testing.T) {
	// "make test-full" runs this test, and a release would only repeat it in a Debian root.
	need.Variation(t)
	need.Packages(t, "nftables")
	s := newNATPair(t, "")
	strict := s.lab.RealServers[1]
	s.shell(strict, "nft 'add table ip f; add chain ip f i { type filter hook input priority 0; }; add rule ip f i ip saddr %v drop'", natInsideVIP)
	s.setUpFullNAT()
	s.start(s.d1, s.d2)
	s.awaitOwner(s.d1)
	awaitOnlyStrictDown := func(d *cluster.Director) {
		t.Helper()
		s.eventually(d.Name+" names the server", func() error {
			out, _ := d.Run(t.Context(), "sh", "-c", strings.Join(d.Command("checkd"), " ")+" status || true")
			if out = checklist.Unwrap(out); !strings.Contains(out, "192.168.6.22 fails the path check: answers the director's own address") || strings.Contains(out, "servers fail it") {
				return errors.New(out)
			}
			return nil
		})
	}
	awaitOnlyStrictDown(s.d1)
	awaitOnlyStrictDown(s.d2)
	s.openFlowsFrom("tcp", natVIP4, 1, 2, 5)

	// The next owner knows the verdict before its own first run.
	s.saruOn(s.d1, "drain")
	s.awaitOwner(s.d2)
	s.openFlowsFrom("tcp", natVIP4, 10, 2, 5)
	awaitOnlyStrictDown(s.d2)
	s.shell(strict, "nft flush ruleset")
	s.saruOn(s.d1, "undrain")
	s.awaitHealthy()
}
