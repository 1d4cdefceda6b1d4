package firewall

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"saru/health"
	"saru/internal/saru/settings"
	mirror "saru/internal/syncd/settings"
	"saru/syncproto/peer"
)

var at, network = netip.MustParseAddrPort, netip.MustParsePrefix

func newDirector() *Director {
	return &Director{
		Saru: &settings.Config{Shares: []*settings.Share{{
			BindAddr: at("10.9.0.2:7946"), JoinAddrs: []netip.AddrPort{at("10.9.0.3:7946")}, MetricsAddr: "127.0.0.1:9646",
			VIPs: []netip.Prefix{network("10.9.0.100/32")}, Interface: "eth0", UsesIPVS: true,
		}}},
		AddrsByInterface: map[string][]netip.Prefix{"eth0": {network("10.9.0.2/24")}, "eth1": {network("192.168.6.2/24")}},
	}
}

func addService(d *Director, listen, server string, forward health.Forward) {
	d.Services = append(d.Services, health.Service{
		ID:      health.ServiceID{Protocol: tcp, Addr: at(listen)},
		Servers: []health.Server{{Addr: at(server), Forward: forward}},
	})
}

func TestOpeningsFollowTheConfiguration(t *testing.T) {
	multicast := func(device string) *mirror.Settings {
		return &mirror.Settings{UDP: peer.UDPConfig{Interface: &net.Interface{Name: device}, Group: peer.DefaultGroup}}
	}
	for name, c := range map[string]struct {
		change func(d *Director, s *settings.Share)
		// want lists texts of the summary. One with a leading "!" must be missing.
		want []string
	}{
		"saru alone": {func(*Director, *settings.Share) {}, []string{
			"saru: TCP 7946, UDP 7946-7947 from 10.9.0.2, 10.9.0.3\n", "TCP 9 from 10.9.0.2, 10.9.0.3 to 10.9.0.100", "IGMP", "!syncd", "!checkd", "!metrics", "!BGP", "!forward",
		}},
		"second share": {func(d *Director, s *settings.Share) {
			second := *s
			second.BindAddr, second.MetricsAddr, s.MetricsAddr = at("10.9.0.2:7948"), "10.9.0.2:9648", "10.9.0.2:9646"
			d.Saru.Shares = append(d.Saru.Shares, &second)
		}, []string{"TCP 7946, TCP 7948, UDP 7946-7949 from", "!9646", "!9648"}},
		"single director":  {func(_ *Director, s *settings.Share) { s.BindAddr, s.JoinAddrs = at("127.0.0.1:7946"), nil }, []string{"!saru", "!IGMP"}},
		"joined by others": {func(_ *Director, s *settings.Share) { s.JoinAddrs = nil }, []string{"UDP 7946-7947 from 10.9.0.0/24"}},
		"own network for the cluster": {func(_ *Director, s *settings.Share) {
			s.BindAddr, s.JoinAddrs = at("192.168.6.2:7946"), []netip.AddrPort{at("192.168.6.3:7946")}
		}, []string{"from 192.168.6.2, 192.168.6.3\n", "TCP 9 from 10.9.0.0/24"}},
		"named services": {func(_ *Director, s *settings.Share) {
			s.UsesIPVS = false
			s.VIPs = append(s.VIPs, network("198.51.100.0/24"))
			for _, text := range []string{"10.9.0.100:80", "198.51.100.10:53/udp"} {
				v, _ := settings.ParseService(text)
				s.Services = append(s.Services, v)
			}
		}, []string{"clients: TCP 80, UDP 53 to 10.9.0.100, 198.51.100.0/24\n", "!TCP 53", "TCP 9 from"}},
		"no probes": {func(_ *Director, s *settings.Share) { s.ProbeMode = settings.ProbeOff }, []string{"!TCP 9"}},
		"routed": {func(d *Director, s *settings.Share) {
			s.Mode = settings.ModeRouted
			addService(d, "10.9.0.100:80", "10.2.1.2:80", health.Tunneling)
		}, []string{"BGP: TCP 179 from 10.9.0.0/24, 192.168.6.0/24", "BFD: UDP 3784\n", "tunnel errors: ICMP\n", "!TCP 9", "!IGMP"}},
		"next hops": {func(_ *Director, s *settings.Share) {
			s.Mode = settings.ModeSpread
			s.NextHops = []netip.Prefix{network("10.9.0.201/32")}
		}, []string{"next hops: ICMP to 10.9.0.201\n"}},
		"route server in another subnet": {func(d *Director, s *settings.Share) {
			s.Mode = settings.ModeRouted
			d.BGPPeers = []netip.Addr{netip.MustParseAddr("10.9.0.1"), netip.MustParseAddr("10.7.0.4")}
		}, []string{"TCP 179, UDP 4784 from 10.7.0.4\n"}},
		"balancer in front": {func(_ *Director, s *settings.Share) {
			s.FitPort = 9646
			s.MetricsAddr = "10.9.0.2:9646"
		}, []string{"TCP 9646 to 10.9.0.100", "TCP 9646 from 10.9.0.0/24, 168.63.129.16 to 10.9.0.2, 10.9.0.3", "!9646 to 10.9.0.2"}},
		"multicast beside saru": {func(d *Director, _ *settings.Share) { d.Syncd = multicast("eth0") }, []string{"syncd: TCP 8849, UDP 8849 from 10.9.0.2, 10.9.0.3", "syncd: UDP 8848 on lo"}},
		"multicast and legacy elsewhere": {func(d *Director, _ *settings.Share) {
			d.Syncd = multicast("eth1")
			d.Syncd.Legacy = &mirror.Legacy{Interface: "eth1", Group: at("224.0.0.81:8848"), PortCount: 4}
		}, []string{"UDP 8849 from 192.168.6.0/24", "UDP 8848-8851 from 192.168.6.0/24 to 224.0.0.81 on eth1"}},
		"NAT": {func(d *Director, s *settings.Share) {
			s.RealServerSide = &settings.RealServerSide{Interface: "eth1", Networks: []netip.Prefix{network("192.168.6.0/24")}}
			addService(d, "10.9.0.100:80", "192.168.6.21:8080", health.NAT)
			addService(d, "10.9.0.100:21", "192.168.6.22:21", health.NAT)
		}, []string{"TCP 20-21, TCP 80, TCP 1024-65535 to 10.9.0.100", "forward TCP source port 8080 from 192.168.6.21", "forward TCP from 192.168.6.22", "forward all from 192.168.6.0/24 on eth1"}},
		"all ports": {func(d *Director, _ *settings.Share) {
			addService(d, "10.9.0.100:80", "10.9.0.21:80", health.DirectRouting)
			addService(d, "10.9.0.100:0", "10.9.0.21:0", health.DirectRouting)
		}, []string{"clients: TCP to 10.9.0.100", "!forward"}},
	} {
		d, got := newDirector(), ""
		c.change(d, d.Saru.Shares[0])
		for _, line := range Summarize(Openings(d)) {
			got += fmt.Sprintf("%s: %s\n", line.Purpose, line.Packets)
		}
		for _, want := range c.want {
			if text, isAbsent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == isAbsent {
				t.Errorf("%s: want %q in\n%s", name, want, got)
			}
		}
	}
}

// FTP and masquerading under NAT need the entries that IPVS then keeps.
func TestNATStaysTrackedIfIPVSUsesConntrack(t *testing.T) {
	for _, usesConntrack := range []bool{false, true} {
		d := newDirector()
		addService(d, "10.9.0.100:80", "192.168.6.21:8080", health.NAT)
		d.IPVSUsesConntrack = usesConntrack
		rules := renderFirewalld(&Plan{Openings: Openings(d)})
		if strings.Contains(rules, "80 -j CT --notrack") == usesConntrack {
			t.Errorf("conntrack %t:\n%s", usesConntrack, rules)
		}
	}
}

// An untracked packet is not translated. That includes the errors of path MTU discovery.
func TestNothingThatNATTranslatesIsExemptedFromTracking(t *testing.T) {
	for _, hasFullNAT := range []bool{false, true} {
		d := newDirector()
		addService(d, "10.9.0.100:80", "192.168.6.21:8080", health.NAT)
		d.IPVSUsesConntrack = true
		if hasFullNAT {
			d.Saru.Shares[0].HasFullNAT = true
			d.Services[0].Fallback = &health.Real{Addr: at("127.0.0.1:80"), Forward: health.DirectRouting}
		}
		rules := renderFirewalld(&Plan{Openings: Openings(d)})
		if strings.Contains(rules, "--notrack") || !strings.Contains(rules, "--remove-rules ipv4 raw saru") {
			t.Errorf("full NAT %t: want no exemption, and the removal of earlier ones:\n%s", hasFullNAT, rules)
		}
	}
}

func TestFirewalldScriptNamesTheModulesThatRHELLacks(t *testing.T) {
	if rules := renderFirewalld(&Plan{Openings: Openings(newDirector())}); !strings.Contains(rules, "kernel-modules-extra") {
		t.Errorf("the package is not named:\n%s", rules)
	}
}

func TestNftLeavesTheTablesOfOtherProgramsAlone(t *testing.T) {
	rules := renderNft(&Plan{Openings: Openings(newDirector()), DroppingChains: []Chain{{"inet", "firewalld", "filter_INPUT", Input, 0}, {"ip", "filter", "INPUT", Input, 0}}})
	if strings.Contains(rules, "INPUT jump") || !strings.Contains(rules, "use --firewall firewalld") || !strings.Contains(rules, "use --firewall iptables") {
		t.Error(rules)
	}
}

func TestMergedPortsAreTheSameSet(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	contains := func(all []Ports, protocol string, port uint16) bool {
		return slices.ContainsFunc(all, func(p Ports) bool {
			return p.Protocol == protocol && (p.First == 0 || p.First <= port && port <= p.Last)
		})
	}
	for range 500 {
		var all []Ports
		for range r.IntN(6) {
			first := uint16(r.IntN(20))
			all = append(all, Ports{[]string{tcp, udp}[r.IntN(2)], first, first + uint16(r.IntN(4))})
		}
		merged := mergePorts(all)
		for port := uint16(1); port < 30; port++ {
			if contains(all, tcp, port) != contains(merged, tcp, port) || contains(all, udp, port) != contains(merged, udp, port) {
				t.Fatalf("%v became %v", all, merged)
			}
		}
	}
}

func TestNeighbourDiscoveryOpensNoOtherICMPv6(t *testing.T) {
	d := newDirector()
	d.Saru.Shares[0].VIPs = []netip.Prefix{network("2001:db8::100/128")}
	plan := &Plan{Openings: selectHook(Openings(d), Input)}
	for line := range strings.Lines(renderNft(plan) + renderIptables(plan)) {
		if strings.Contains(line, "neighbour discovery") && !strings.Contains(line, "type 13") {
			t.Error(line)
		}
	}
}

// A node learns of others by gossip, so a cluster works with one address in cluster.join.
func TestRulesSayThatTheyMayShutNodesOut(t *testing.T) {
	own, other := at("10.9.0.2:7946"), at("10.9.0.3:7946")
	for _, c := range []struct {
		join  []netip.AddrPort
		warns bool
	}{{nil, false}, {[]netip.AddrPort{own, other}, false}, {[]netip.AddrPort{own}, true}, {[]netip.AddrPort{other}, true}} {
		d := newDirector()
		d.Saru.Shares[0].JoinAddrs = c.join
		if gaps := Gaps(d); strings.Contains(fmt.Sprint(gaps), "cluster.join") != c.warns {
			t.Errorf("with %v: %q", c.join, gaps)
		}
	}
}
