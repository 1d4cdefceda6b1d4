package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/test/need"
)

// A natSite holds the addresses of a network with LVS-NAT, in one address family.
type natSite struct {
	// network is the name for package net, such as "tcp4".
	network              string
	vip, client, gateway string
	// inside is the real servers' network.
	inside string
	// directorFormat and serverFormat give addresses within inside, from a host's number. The
	// first has a prefix length.
	directorFormat, serverFormat string
	// forwarding is the sysctl assignment that turns IP forwarding on.
	forwarding string
	// hostFormat formats an address that a port follows. ipFlag selects the family for ip(8),
	// and nftFamily for nft(8).
	hostFormat, ipFlag, nftFamily string
}

var natSites = map[string]natSite{
	"IPv4": {
		"tcp4", "10.9.0.100", "10.9.0.1", "192.168.6.1", "192.168.6.0/24", "192.168.6.%d/24", "192.168.6.%d",
		"net.ipv4.ip_forward=1", "%s", "-4", "ip",
	},
	"IPv6": {
		"tcp6", "2001:db8:9::100", "2001:db8:9::1", "fd00:6::1", "fd00:6::/64", "fd00:6::%d/64", "fd00:6::%d",
		"net.ipv6.conf.all.forwarding=1", "[%s]", "-6", "ip6",
	},
}

func (s *natSite) hostPort(addr string, port int) string {
	return fmt.Sprintf(s.hostFormat+":%d", addr, port)
}

// addAddressCommand returns the command that gives an address to an interface.
func (s *natSite) addAddressCommand(addr, device string) string {
	nodad := ""
	if s.ipFlag == "-6" {
		nodad = " nodad"
	}
	return "ip " + s.ipFlag + " addr replace " + addr + " dev " + device + nodad
}

// Under LVS-NAT with three directors every request is answered, whichever director has its
// bucket and whichever dies. Real servers can open connections to the outside, and no packet
// leaves with a real server's address. A director that loses the inside LAN gives its share
// away.
func TestNATSurvivesFailuresWithoutLeakingUntranslatedReplies(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	for name, site := range natSites {
		t.Run(name, func(t *testing.T) {
			if name == "IPv4" {
				// The case IPv6 has the same steps, and TestSingleModeKeepsConnections has NAT under IPv4.
				need.VariationCase(t)
			}
			testNAT(t, &site)
		})
	}
}

// build makes the site, and starts no director.
func (s *natSite) build(t *testing.T, directors int) (l *lab, client netns.NsHandle, servers []netns.NsHandle) {
	vip := s.hostPort(s.vip, 80)
	l = newLab(t, directors, "")
	l.editConfig(`["10.9.0.100"]`, fmt.Sprintf("[%q]", s.vip))
	l.editConfig(`target = "local"`, fmt.Sprintf("target = \"ipvs\"\n[share.inside]\ninterface = \"eth1\"\naddress = %q\nnetworks = [%q]", s.gateway, s.inside))
	l.addBridge("br1")
	for i, n := range l.nodes {
		l.plugInside(n.ns, "eth1", n.name+"-in", "192.168.6."+fmt.Sprint(i+2))
		l.run(n.ns, s.addAddressCommand(fmt.Sprintf(s.directorFormat, i+2), "eth1"))
		if s.ipFlag == "-6" {
			l.run(n.ns, s.addAddressCommand(fmt.Sprintf("2001:db8:9::%d/64", i+2), "eth0"))
		}
		l.run(n.ns, "sysctl -qw "+s.forwarding)
		l.run(n.ns, "ipvsadm -A -t "+vip+" -s rr")
		for server := 21; server <= 22; server++ {
			l.run(n.ns, fmt.Sprintf("ipvsadm -a -t %s -r %s -m", vip, s.hostPort(fmt.Sprintf(s.serverFormat, server), 8080)))
		}
	}
	client = l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	if s.ipFlag == "-6" {
		l.run(client, s.addAddressCommand(s.client+"/64", "eth0"))
	}
	for i := 21; i <= 22; i++ {
		ns := l.newNS()
		l.plugInside(ns, "eth0", fmt.Sprintf("r%d", i), fmt.Sprintf("192.168.6.%d", i))
		l.run(ns, s.addAddressCommand(fmt.Sprintf(s.directorFormat, i), "eth0"))
		l.run(ns, "ip "+s.ipFlag+" route add default via "+s.gateway)
		l.serveHTTP(ns, ":8080", fmt.Sprintf("r%d", i))
		servers = append(servers, ns)
	}
	l.serveHTTP(client, s.hostPort(s.client, 443), "outside")
	return l, client, servers
}

func testNAT(t *testing.T, s *natSite) {
	vip := s.hostPort(s.vip, 80)
	l, client, servers := s.build(t, 3)
	l.run(client, "nft add table netdev seen")
	l.run(client, `nft add chain netdev seen in { type filter hook ingress device "eth0" priority 0 ; }`)
	l.run(client, "nft add rule netdev seen in "+s.nftFamily+" saddr "+s.inside+" counter")
	l.start()

	ask := func(what string, first int) {
		t.Helper()
		by := map[string]int{}
		l.must(inNamespace(client, func() error {
			for port := first; port < first+30; port++ {
				who, err := fetchName(s.network, s.hostPort(s.client, port), vip)
				if err != nil {
					return fmt.Errorf("%s: %w", what, err)
				}
				by[who]++
			}
			return nil
		}))
		if by["r21"] == 0 || by["r22"] == 0 || by["r21"]+by["r22"] != 30 {
			t.Errorf("%s: answered by %v", what, by)
		}
	}
	outward := func(what string) {
		t.Helper()
		for _, ns := range servers {
			if out := l.run(ns, "curl -sg -m 10 http://"+s.hostPort(s.client, 443)+"/"); !strings.HasPrefix(out, "outside to "+fmt.Sprintf(s.hostFormat, s.vip)+":") {
				t.Errorf("%s: a real server asked outside and got %q", what, out)
			}
		}
	}
	ask("three directors", 30000)
	outward("three directors")
	if out := l.run(servers[0], "ip neigh show "+s.gateway); s.ipFlag == "-6" && !strings.Contains(out, "router") {
		t.Errorf("the gateway does not say that it is a router: %s", out)
	}
	for _, n := range l.nodes {
		if st, err := n.status(); err != nil || st.Filter.AcceptedPackets == 0 {
			t.Errorf("%s took no part: %v", n.name, err)
		}
	}
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.signal(syscall.SIGKILL)
	d1.wait()
	l.awaitBuckets("two share", l.sharedBy(2))
	ask("after a director's death", 31000)
	outward("after a director's death")
	l.run(l.switchNS, "ip link set "+d2.name+"-in down")
	l.awaitBuckets("who has both LANs has all", func(open map[string]int) bool { return open["d3"] == 256 && open["d2"] == 0 })
	ask("with one director's inside link cut", 32000)
	l.run(l.switchNS, "ip link set "+d2.name+"-in up")
	l.awaitBuckets("two share again", l.sharedBy(2))
	for _, n := range l.nodes[1:] {
		out, err := n.saru("status")
		l.must(err)
		t.Log("\n" + out)
		n.signal(syscall.SIGTERM)
		if code := n.wait(); code != 0 {
			t.Errorf("%s: exit status %d", n.name, code)
		}
		l.checkKernelIsClean(n)
		if out := l.run(n.ns, "ip addr show dev lo"); strings.Contains(out, s.gateway+"/") {
			t.Errorf("%s left:\n%s", n.name, out)
		}
	}
	if seen := l.run(client, "nft list chain netdev seen in"); !strings.Contains(seen, "counter packets 0 ") {
		t.Errorf("a real server's address left:\n%s", seen)
	}
}

// A health checker removes the last real server of a service, whose port is not the
// service's, and adds it again. No director changes its division for that.
func TestLosingLastRealServerKeepsDivision(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	// TestDivisionStaysWhileNATServersFailAndReturn shows this with a real checkd.
	need.Variation(t)
	s := newSite(t, setupNAT)
	s.start()
	s.awaitClientsStatus("probes are answered", "d1", isAnswered)
	for _, n := range s.nodes {
		s.run(n.ns, "ipvsadm -d -t 10.9.0.100:80 -r 192.168.6.21:8080")
	}
	s.awaitClientsStatus("the outage is seen", "d1", func(c api.ProbeStatus) bool { return !isAnswered(c) })
	for _, n := range s.nodes {
		s.run(n.ns, "ipvsadm -a -t 10.9.0.100:80 -r 192.168.6.21:8080 -m")
	}
	s.awaitServed("the real server's return", 2)
	for _, n := range s.nodes {
		if log, err := os.ReadFile(n.conf + ".log"); err != nil || strings.Contains(string(log), "changed the share's division") {
			t.Errorf("%s changed its division, %v", n.name, err)
		}
	}
}
