package datapath

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// NAT directors are their servers' router too. What 'saru check' does not warn of must work.
func TestNATDirectorsRouteBesideOperatorsRules(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	t.Run("single", func(t *testing.T) { testNATRouter(t, sarulab.NATNetworks["IPv4"], true) })
	t.Run("flood", func(t *testing.T) {
		need.LongCase(t)
		testNATRouter(t, sarulab.NATNetworks["IPv4"], false)
	})
	t.Run("single IPv6", func(t *testing.T) {
		need.LongCase(t)
		testNATRouter(t, sarulab.NATNetworks["IPv6"], true)
	})
}

// operatorsNAT has two port forwards, the rule for a one-packet service, and one for outgoing connections.
const operatorsNAT = `nft -f - <<END
table %[1]s operator {
	chain in { type nat hook prerouting priority dstnat; tcp dport 2222 dnat to %[2]s:22; tcp dport 8021 dnat to %[2]s:8080; }
	chain out { type nat hook postrouting priority srcnat; udp sport 53 snat to %[3]s; tcp dport 444 masquerade; }
}
END`

func testNATRouter(t *testing.T, s sarulab.NATNetwork, isSingle bool) {
	l, client, servers := s.Build(t, 2)
	server := fmt.Sprintf(s.ServerFormat, 21)
	outside := strings.TrimSuffix(s.VIP, "100")
	l.ServeHTTP(servers[0], ":22", "ssh")
	l.ServeHTTP(client, ":444", "outside")
	echoDatagrams(l, servers[0], ":53")
	echoDatagrams(l, servers[0], ":161")
	for _, n := range l.Nodes {
		s.MakeRouter(n)
		l.Script(n.NS, operatorsNAT, s.NFTFamily, fmt.Sprintf(s.HostFormat, server), s.VIP)
		l.Script(n.NS, "ipvsadm -A -u %[1]s -s rr --ops; ipvsadm -a -u %[1]s -r %s -m", s.HostPort(s.VIP, 53), s.HostPort(server, 53))
	}
	forwardedPorts := []int{2222}
	routedPorts := []int{22}
	routers := []string{outside + "2", outside + "3"}
	sourceByPort := map[int]string{443: s.VIP, 444: s.VIP}
	if isSingle {
		l.EditConfig("[share]", "[share]\nmode = 'single'\nprefer = ['d1']")
		l.StartEach()
		l.Nodes[0].Await(sarulab.IsServedBy("d1"), sarulab.HasStandby("d2"))
		forwardedPorts = append(forwardedPorts, 8021)
		routedPorts = append(routedPorts, 8080)
		routers = append(routers, s.VIP)
		sourceByPort[444] = outside + "2"
	} else {
		l.Start()
	}
	if out, _ := l.Nodes[0].Saru("check"); strings.Contains(out, "port forwards") == isSingle {
		t.Errorf("saru check says:\n%s", out)
	}

	// Each call is repeated, since its source port may choose the director.
	call := func(what string, from netns.NsHandle, fetch func(to string) (string, error), addr string, port int, want string) {
		t.Helper()
		l.Must(sarulab.InNamespace(from, func() error {
			for range 8 {
				if got, err := fetch(s.HostPort(addr, port)); err != nil || !strings.HasPrefix(got, want) {
					t.Errorf("%s, port %d: got %q, %v; want %q", what, port, got, err, want)
					break
				}
			}
			return nil
		}))
	}
	fetchPage := func(to string) (string, error) { return sarulab.FetchName("tcp", ":0", to) }
	call("one-packet service", client, fetchEcho, s.VIP, 53, "")
	for _, port := range forwardedPorts {
		call("port forward", client, fetchPage, s.VIP, port, "")
	}
	for _, router := range routers {
		l.RunIn(client, "ip route replace "+s.Inside+" via "+router)
		for _, port := range routedPorts {
			call("routed via "+router, client, fetchPage, server, port, "")
		}
		call("routed via "+router, client, fetchEcho, server, 161, "")
		if err := (&sarulab.Node{NS: client}).Sh("ping -c 1 -W 5 " + server); err != nil {
			t.Errorf("routed via %s: %v", router, err)
		}
	}
	for port, source := range sourceByPort {
		call("outgoing", servers[0], fetchPage, s.Client, port, "outside to "+fmt.Sprintf(s.HostFormat, source)+":")
	}
	for _, n := range l.Nodes {
		call("from "+n.Name, n.NS, fetchPage, s.VIP, 80, "r2")
	}
}

func echoDatagrams(l *sarulab.Lab, ns netns.NsHandle, addr string) {
	c := l.ListenPacket(ns, "udp", addr)
	l.GoUntilCleanup(func() { c.Close() }, func() {
		b := make([]byte, 16)
		for {
			n, from, err := c.ReadFrom(b)
			if err != nil {
				return
			}
			// The client notices a lost answer.
			_, _ = c.WriteTo(b[:n], from)
		}
	})
}

func fetchEcho(to string) (string, error) {
	c, err := net.Dial("udp", to)
	if err != nil {
		return "", err
	}
	defer c.Close()
	b := []byte("echo")
	if _, err := c.Write(b); err != nil {
		return "", err
	}
	if err := c.SetDeadline(time.Now().Add(sarulab.AnswerTimeout)); err != nil {
		return "", err
	}
	n, err := c.Read(b)
	return string(b[:n]), err
}
