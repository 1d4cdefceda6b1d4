package host

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/verdict"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// connects reports whether a host can open a TCP connection.
func connects(host netns.NsHandle, addr, port string) bool {
	return sarulab.InNamespace(host, func() error {
		c, err := net.DialTimeout("tcp", net.JoinHostPort(addr, port), 300*time.Millisecond)
		if err != nil {
			return err
		}
		return c.Close()
	}) == nil
}

// serveEchoes answers datagrams at one address, so that the answers come from there.
func serveEchoes(l *sarulab.Lab, ns netns.NsHandle, addr, port string) {
	c := l.ListenPacket(ns, "udp", net.JoinHostPort(addr, port))
	l.GoUntilCleanup(func() { c.Close() }, func() {
		for b := make([]byte, 4096); ; {
			n, from, err := c.ReadFrom(b)
			if err != nil {
				return
			}
			c.WriteTo(b[:n], from)
		}
	})
}

// getsEcho reports whether a datagram that needs several fragments comes back.
func getsEcho(host netns.NsHandle, from, to, port string) bool {
	return sarulab.InNamespace(host, func() error {
		c, err := (&net.Dialer{LocalAddr: &net.UDPAddr{IP: net.ParseIP(from)}}).Dial("udp", net.JoinHostPort(to, port))
		if err != nil {
			return err
		}
		defer c.Close()
		b := make([]byte, 2000)
		c.Write(b)
		c.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
		_, err = c.Read(b)
		return err
	}) == nil
}

func awaitTrue(l *sarulab.Lab, what string, holds func() bool) {
	l.Helper()
	l.Eventually(what, func() string {
		if holds() {
			return ""
		}
		return "not yet"
	})
}

func TestAcceptFalseLeavesOnlyServicesAtVirtualIPs(t *testing.T) {
	const single = "mode = 'single'\nprefer = ['d1']\n"
	const services = "\nservices = ['10.9.0.100:80', '[2001:db8:9::100]:80', '10.9.0.100:53/udp', '[2001:db8:9::100]:53/udp']"
	for name, keys := range map[string]string{
		"owner":            single + "local = 'owner'" + services,
		"forward":          "mode = 'forward'" + services,
		"flood":            "mode = 'flood'\nbackend = 'nftables'" + services,
		"spread":           "mode = 'spread'" + services,
		"without services": single,
	} {
		t.Run(name, func(t *testing.T) {
			if name != "owner" {
				need.LongCase(t)
			}
			l := sarulab.NewClientLAN(t, 2, "accept = false\n"+keys)
			d1 := l.Nodes[0]
			l.SetFlooding("on", l.Nodes...)
			hostByVIP := map[string]string{sarulab.VIP4: "10.9.0.9", sarulab.VIP6: "2001:db8:9::9"}
			for _, n := range l.Nodes {
				l.RunIn(n.NS, "sysctl -qw net.ipv4.ip_nonlocal_bind=1 net.ipv6.ip_nonlocal_bind=1")
				l.ServeHTTP(n.NS, ":22", "ssh")
				for vip := range hostByVIP {
					serveEchoes(l.Lab, n.NS, vip, "53")
					serveEchoes(l.Lab, n.NS, vip, "51820")
				}
			}
			l.StartHealthy()
			l.AwaitClientsStatus("the probes reach d1", "d1", sarulab.IsAnswered)
			for vip, host := range hostByVIP {
				if strings.HasSuffix(keys, services) {
					awaitTrue(l.Lab, "the services answer at "+vip, func() bool { return connects(l.Host, vip, "80") && getsEcho(l.Host, "", vip, "53") })
				}
				if connects(l.Host, vip, "22") || getsEcho(l.Host, "", vip, "51820") {
					t.Errorf("a director's own port answers at %s", vip)
				}
				if strings.HasPrefix(keys, single) {
					serveEchoes(l.Lab, l.Host, host, "123")
					awaitTrue(l.Lab, "the owner's own call from "+vip+" is answered", func() bool { return getsEcho(d1.NS, vip, host, "123") })
				}
			}
			if !connects(l.Host, d1.Addr, "22") {
				t.Error("ssh does not answer at the director's own address")
			}
			l.CheckStaysHealthy(2 * time.Second)

			l.RunIn(d1.NS, "nft flush ruleset")
			l.EditConfig(`"10.9.0.100", `, `"10.9.0.100", "10.9.0.101", `)
			for _, n := range l.Nodes {
				l.Must(n.Command("reload"))
			}
			for _, n := range l.Nodes {
				n.Await(sarulab.HasAddresses("10.9.0.100", "10.9.0.101", sarulab.VIP6))
				n.AwaitVerdict(verdict.Healthy)
				awaitTrue(l.Lab, "the table is there", func() bool { return n.Sh("nft list table inet saru_accept") == nil })
			}
			if connects(l.Host, sarulab.VIP4, "22") || connects(l.Host, "10.9.0.101", "22") {
				t.Error("ssh answers after a repair and a reload")
			}

			l.StopCleanly(l.Nodes[1])
			l.CheckKernelIsClean(l.Nodes[1])
			d1.Kill()
			l.EditConfig("accept = false", "")
			d1.Start()
			for vip := range hostByVIP {
				awaitTrue(l.Lab, "without the key all ports answer at "+vip, func() bool { return connects(l.Host, vip, "22") && getsEcho(l.Host, "", vip, "51820") })
			}
		})
	}
}

func TestAcceptFalseLeavesServicesAndFitInModeRouted(t *testing.T) {
	l := sarulab.NewRoutedNetwork(t, 1, "accept = false\nprobe_ports = [80]")
	d1 := l.Nodes[0]
	d1.SetKeys(`control.metrics = "auto"`)
	l.ServeHTTP(d1.NS, ":80", "web")
	l.ServeHTTP(d1.NS, ":22", "ssh")
	l.StartReady()
	l.RouteTo(d1)
	for _, port := range []string{"80", "9646"} {
		awaitTrue(l.Lab, "port "+port+" answers", func() bool { return connects(l.Client, sarulab.RoutedVIP, port) })
	}
	if connects(l.Client, sarulab.RoutedVIP, "22") || !connects(l.Client, d1.Addr, "22") {
		t.Error("ssh must answer at the director's own address only")
	}

	// A start that fails leaves the virtual IP and its route in place.
	d1.Kill()
	// saru binds the first port after it has opened the mode, and the second before.
	for _, port := range []string{"7946", "7947"} {
		if port == "7946" {
			l.Listen(d1.NS, "tcp", d1.Addr+":"+port)
		} else {
			l.Must(sarulab.InNamespace(d1.NS, func() error {
				c, err := net.ListenPacket("udp", d1.Addr+":"+port)
				if err == nil {
					t.Cleanup(func() { c.Close() })
				}
				return err
			}))
		}
		if d1.Start(); d1.Wait() == 0 {
			t.Fatalf("saru has started although port %s is taken", port)
		}
		if connects(l.Client, sarulab.RoutedVIP, "22") || !connects(l.Client, sarulab.RoutedVIP, "80") {
			t.Errorf("after a start has failed at port %s, only the service must answer at the virtual IP", port)
		}
	}
}

func TestAcceptFalseLeavesIPVSAndItsLocalServers(t *testing.T) {
	need.IPVS(t, need.CountedClock)
	need.Long(t)
	need.Variation(t)
	for name, options := range map[string]sarulab.ProbedOptions{
		"direct routing": {Method: "-g"},
		"NAT IPv6":       {Method: "-m", IPv6: true},
	} {
		t.Run(name, func(t *testing.T) {
			options.ShareKeys = "accept = false\nmode = 'single'"
			s := sarulab.NewProbedCluster(t, options)
			vip := s.Addrs.VIP
			for _, n := range s.Nodes {
				s.ServeHTTP(n.NS, ":22", "ssh")
				s.ServeHTTP(n.NS, ":81", "local")
			}
			s.StartEach()
			s.Nodes[0].Await(sarulab.AnswersClients)
			s.AwaitAllClientsServed()
			if connects(s.Client, vip, "22") || connects(s.Client, vip, "81") {
				t.Error("a director's own port answers")
			}
			for i, n := range s.Nodes {
				own := s.Addrs.HostPort(fmt.Sprint(strings.TrimSuffix(vip, "100"), i+2), 81)
				s.Script(n.NS, "ipvsadm -A -s rr -t %[1]s; ipvsadm -a -t %[1]s -r %s -g", s.Addrs.HostPort(vip, 81), own)
			}
			awaitTrue(s.Lab, "the local real server answers", func() bool { return connects(s.Client, vip, "81") })
		})
	}
}
