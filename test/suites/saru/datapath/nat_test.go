package datapath

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// Under LVS-NAT with three directors every request is answered, whichever director has its
// bucket and whichever dies. Real servers can open connections to the outside, and no packet
// leaves with a real server's address. A director that loses the inside LAN gives its share
// away.
func TestNATSurvivesFailuresWithoutLeakingUntranslatedReplies(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	for name, site := range sarulab.NATNetworks {
		t.Run(name, func(t *testing.T) {
			if name == "IPv4" {
				// The case IPv6 has the same steps, and TestSingleModeKeepsConnections has NAT under IPv4.
				need.VariationCase(t)
			}
			testNAT(t, &site)
		})
	}
}

func testNAT(t *testing.T, s *sarulab.NATNetwork) {
	vip := s.HostPort(s.VIP, 80)
	l, client, servers := s.Build(t, 3)
	l.RunIn(client, "nft add table netdev seen")
	l.RunIn(client, `nft add chain netdev seen in { type filter hook ingress device "eth0" priority 0 ; }`)
	l.RunIn(client, "nft add rule netdev seen in "+s.NFTFamily+" saddr "+s.Inside+" counter")
	l.Start()

	ask := func(what string, first int) {
		t.Helper()
		by := map[string]int{}
		l.Must(sarulab.InNamespace(client, func() error {
			for port := first; port < first+30; port++ {
				who, err := sarulab.FetchName(s.Network, s.HostPort(s.Client, port), vip)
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
			if out := l.RunIn(ns, "curl -sg -m 10 http://"+s.HostPort(s.Client, 443)+"/"); !strings.HasPrefix(out, "outside to "+fmt.Sprintf(s.HostFormat, s.VIP)+":") {
				t.Errorf("%s: a real server asked outside and got %q", what, out)
			}
		}
	}
	ask("three directors", 30000)
	outward("three directors")
	l.RunIn(client, "ip route add "+s.Inside+" via "+strings.TrimSuffix(s.VIP, "100")+"2")
	l.ServeHTTP(servers[0], ":22", "private")
	if sarulab.InNamespace(client, func() error {
		_, err := net.DialTimeout(s.Network, s.HostPort(fmt.Sprintf(s.ServerFormat, 21), 22), time.Second)
		return err
	}) == nil {
		t.Error("a client reaches a real server's private port")
	}
	if out := l.RunIn(servers[0], "ip neigh show "+s.Gateway); s.IPFlag == "-6" && !strings.Contains(out, "router") {
		t.Errorf("the gateway does not say that it is a router: %s", out)
	}
	for _, n := range l.Nodes {
		if st, err := n.Status(); err != nil || st.Filter.AcceptedPackets == 0 {
			t.Errorf("%s took no part: %v", n.Name, err)
		}
	}
	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Kill()
	l.AwaitBuckets("two share", l.SharedBy(2))
	ask("after a director's death", 31000)
	outward("after a director's death")
	l.RunIn(l.SwitchNS, "ip link set "+d2.Name+"-in down")
	l.AwaitBuckets("who has both LANs has all", func(open map[string]int) bool { return open["d3"] == 256 && open["d2"] == 0 })
	ask("with one director's inside link cut", 32000)
	l.RunIn(l.SwitchNS, "ip link set "+d2.Name+"-in up")
	l.AwaitBuckets("two share again", l.SharedBy(2))
	for _, n := range l.Nodes[1:] {
		out, err := n.Saru("status")
		l.Must(err)
		t.Log("\n" + out)
		l.StopCleanly(n)
		if out := l.RunIn(n.NS, "ip addr show dev lo"); strings.Contains(out, s.Gateway+"/") {
			t.Errorf("%s left:\n%s", n.Name, out)
		}
	}
	if seen := l.RunIn(client, "nft list chain netdev seen in"); !strings.Contains(seen, "counter packets 0 ") {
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
	s := sarulab.NewDamagedPair(t, sarulab.SetupNAT)
	s.Start()
	s.AwaitClientsStatus("probes are answered", "d1", sarulab.IsAnswered)
	for _, n := range s.Nodes {
		s.RunIn(n.NS, "ipvsadm -d -t 10.9.0.100:80 -r 192.168.6.21:8080")
	}
	s.AwaitClientsStatus("the outage is seen", "d1", func(c api.ProbeStatus) bool { return !sarulab.IsAnswered(c) })
	for _, n := range s.Nodes {
		s.RunIn(n.NS, "ipvsadm -a -t 10.9.0.100:80 -r 192.168.6.21:8080 -m")
	}
	s.AwaitServed("the real server's return", 2)
	for _, n := range s.Nodes {
		if log, err := os.ReadFile(n.Conf + ".log"); err != nil || strings.Contains(string(log), "changed the share's division") {
			t.Errorf("%s changed its division, %v", n.Name, err)
		}
	}
}
