package realipvs

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/test/lib/lab"
	"saru/test/lib/need"
)

// Two directors run all three daemons, and have the virtual address. Each mistake on a real
// server takes it out, and the commands that checkd prints bring it back.
func TestPathCheckFindsMisconfiguredServersAndPrintsFixes(t *testing.T) {
	need.Long(t)
	f := newCheckedCluster(t, "path", 2)
	f.serveEcho(echoPort)
	file := func(name, checks string) string {
		return f.writeFile(name, fmt.Sprintf(`
check.own = { connect = {}, timeout = "3s" }
check.path = { path = {}, timeout = "3s", fall = 2 }
[[service]]
listen = "10.9.0.100:%d"
scheduler = "rr"
check = [%s]
servers = ["10.9.0.21-22", "10.9.0.23 forward=gre"]`, echoPort, checks)+f.clusterSection())
	}
	config, withoutPath := file("checkd.toml", `"own", "path"`), file("old.toml", `"own"`)
	for _, d := range f.lab.Directors {
		f.runOn(d.Node, "sh", "-ec", "sysctl net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2; ip address add 10.9.0.100/32 dev lo")
		f.startChecker(d, "checkd", config)
	}
	d1, d2, servers := f.lab.Directors[0], f.lab.Directors[1], f.lab.RealServers
	repair := func(r int, printed string) {
		t.Helper()
		commands := regexp.MustCompile(fmt.Sprintf(`(?m)^ +# on %v\n(?: +(?:ip|sysctl|modprobe) .*\n)+`, servers[r].Addr)).FindString(printed)
		if commands == "" {
			t.Fatalf("no commands for %s in:\n%s", servers[r].Name, printed)
		}
		t.Log(printed)
		f.runOn(servers[r], "sh", "-ec", commands)
	}

	f.awaitCheckd(d2, showsText("10.9.0.23 fails the path check: lacks the tunnel"))
	f.awaitAllWeights(echoPort, "[1 1 0]")
	repair(2, f.runOn(d1.Node, f.checkd, "check", "--probe", withoutPath)) // It only warns, so its exit status is 0.
	f.awaitAllWeights(echoPort, "[1 1 1]")
	for _, d := range f.lab.Directors { // saru starts only now, because its own probes leave entries.
		if entries := f.runOn(d.Node, "cat", "/proc/net/ip_vs_conn"); strings.Contains(entries, "TCP") {
			t.Errorf("the checks have left entries in IPVS:\n%s", entries)
		}
	}
	for _, d := range f.lab.Directors {
		f.startDirector(d)
	}
	f.awaitAllBucketsServed()

	f.runOn(servers[1], "ip", "address", "del", "10.9.0.100/32", "dev", "lo")
	f.awaitAllWeights(echoPort, "[1 0 1]")
	f.awaitCheckd(d1, showsText("10.9.0.22 fails the path check: lacks the virtual address"))
	talks := f.newEchoFlows()
	talks.openFlows(f.lab.Clients[0], 6)
	talks.awaitAllAnswered("without r2")
	if out, err := d1.Run(t.Context(), f.checkd, "check", "--probe", config); !strings.Contains(fmt.Sprint(out, err), "1 of 6 checks did not pass") {
		t.Errorf("check --probe gives the error %v:\n%s", err, out)
	}
	repair(1, f.runOn(d2.Node, f.checkd, "status"))
	f.awaitAllWeights(echoPort, "[1 1 1]")

	f.must(servers[0].Sysctl("net.ipv4.conf.all.arp_ignore", "0"))
	f.awaitAllWeights(echoPort, "[0 1 1]")
	f.awaitCheckd(d2, showsText("10.9.0.21 fails the path check: answers ARP"))
	repair(0, f.runOn(d1.Node, f.checkd, "explain", "10.9.0.21"))
	f.awaitAllWeights(echoPort, "[1 1 1]")
	talks.openFlows(f.lab.Clients[0], 6)
	talks.awaitAllAnswered("all repaired")
	f.awaitAllBucketsServed()
}

// Neither server has the virtual IP. r1 accepts its clients by REDIRECT rules, and r2 drops them.
func TestConversionKeepsServerThatRedirectsTheVirtualIP(t *testing.T) {
	// With a TCP rule for the same port, the path check's SYN would get an answer.
	const udpPort = echoPort + 1
	modules := []string{"ip_vs_rr", "nft_chain_nat", "nft_redir"}
	f := newIPVSCluster(t, lab.Topology{Name: "redirect", Directors: 1, RealServers: 2, Clients: 1}, clusterOptions{manualStart: true, modules: modules})
	d, r1, vip := f.cluster[0], f.lab.RealServers[0], f.lab.Topology.VIP
	for _, r := range f.lab.RealServers {
		f.runOn(r, "ip", "address", "flush", "to", vip.String())
	}
	f.runOn(r1, "nft", fmt.Sprintf("add table ip nat; add chain ip nat pre { type nat hook prerouting priority dstnat; }; "+
		"add rule ip nat pre ip daddr %v udp dport %d redirect; add rule ip nat pre ip daddr %[1]v tcp dport %[3]d redirect", vip, udpPort, echoPort))
	f.serveEcho(echoPort)
	f.must(r1.Do(func() error {
		_, err := (&matrix{ipvsCluster: f}).serveName("r1", unix.IPPROTO_UDP, netip.AddrPortFrom(r1.Addr, udpPort))
		return err
	}))
	f.must(f.cluster.SetUp(t.Context(), "--from", f.writeFile("keepalived.conf", fmt.Sprintf(`
vrrp_instance one {
	interface eth0
	virtual_router_id 7
	virtual_ipaddress {
		%v
	}
}
virtual_server %[1]v %[3]d {
	protocol UDP
	lb_kind DR
	real_server 10.9.0.21 %[3]d {
	}
}
virtual_server %[1]v %[2]d {
	protocol TCP
	lb_kind DR
	real_server 10.9.0.21 %[2]d {
	}
	real_server 10.9.0.22 %[2]d {
	}
}`, vip, echoPort, udpPort))))
	f.runOn(d.Node, "ip", "address", "add", vip.String(), "dev", lab.Interface)
	f.must(d.StartAndAwait(t.Context(), "checkd"))

	f.eventually("the path check has found r2", func() error {
		out, err := d.Run(t.Context(), d.Command("checkd", "status")...)
		if !strings.Contains(out, "10.9.0.22 fails the path check") {
			return fmt.Errorf("%s: %v", out, err)
		}
		return nil
	})
	f.openEcho()
	f.must(f.lab.Clients[0].Do(func() error {
		c, err := net.Dial("udp4", netip.AddrPortFrom(vip, udpPort).String())
		if err != nil {
			return err
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(silenceLimit))
		fmt.Fprint(c, "?")
		_, err = c.Read(make([]byte, 2))
		return err
	}))
}
