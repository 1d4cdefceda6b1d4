package main

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/partition/nft"
	kernel "saru/test/lab"
)

// A grayPlan says how a site for gray failures differs from two directors that answer
// clients themselves, by IPv4, in mode flood.
type grayPlan struct {
	directors int
	method    string // of ipvsadm: -g, -i or -m; "" for target local
	share     string // more of [share]
	ipv6      bool
	noPorts   bool // target local without probe_ports
	apart     bool // the cluster has a network of its own
	routed    bool // the client is behind a router
}

// A graySite is directors, a client and servers, all at work.
type graySite struct {
	*lab
	grayPlan
	addrs   natSite
	near    netns.NsHandle // the client, or its router
	client  netns.NsHandle
	servers *greeters // of target local
}

func newGraySite(t *testing.T, p grayPlan) *graySite {
	t.Helper()
	if p.method != "" && !kernel.HasIPVS() {
		t.Skip(kernel.ErrNoIPVS)
	}
	s := &graySite{lab: newLab(t, cmp.Or(p.directors, 2), ""), grayPlan: p, addrs: natSites["IPv4"]}
	if strings.Contains(p.share, "nfqueue") {
		if err := nft.ProbeQueues(); err != nil {
			t.Skip(err)
		}
	}
	if os.Getenv("SARU_MEASURE") != "" { // in a guest whose clock counts instructions
		s.edit(fmt.Sprintf("lease = %q", pace.lease), "")
	}
	s.edit("[share]", "[share]\n"+p.share)
	s.near = s.newNS()
	s.plug(s.near, "br0", "client", "10.9.0.1")
	s.client = s.near
	if p.ipv6 {
		s.addrs = natSites["IPv6"]
		s.edit(`"10.9.0.100"`, fmt.Sprintf("%q", s.addrs.vip))
		s.run(s.near, s.addrs.add(s.addrs.client+"/64", "eth0"))
		for i, n := range s.nodes {
			s.run(n.ns, s.addrs.add(fmt.Sprintf("2001:db8:9::%d/64", i+2), "eth0"))
		}
	}
	if p.apart {
		s.lab.apart()
	}
	if p.routed {
		s.addRouter()
	}
	if p.method != "" {
		s.addRealServer()
		return s
	}
	if !p.noPorts {
		s.edit("[share]", "[share]\nprobe_ports = [80]")
	}
	s.servers = s.greet(s.addrs.network, ":80")
	t.Cleanup(s.servers.close)
	return s
}

// addRouter moves the client behind a router.
func (s *graySite) addRouter() {
	a := &s.addrs
	s.client = s.newNS()
	s.bridge("br1")
	s.plugInside(s.near, "eth1", "router", "192.168.6.1")
	s.plugInside(s.client, "eth0", "far", "192.168.6.9")
	s.run(s.near, a.add(fmt.Sprintf(a.director, 1), "eth1"))
	s.run(s.client, a.add(fmt.Sprintf(a.director, 9), "eth0"))
	s.run(s.near, "sysctl -qw "+a.forwarding)
	s.run(s.client, "ip route add default via "+a.gateway)
	for _, n := range s.nodes {
		s.run(n.ns, "ip route add default via "+a.client)
	}
}

// addRealServer adds one on a LAN of its own under LVS-NAT, else on the clients'.
func (s *graySite) addRealServer() {
	a, ns := &s.addrs, s.newNS()
	target := `target = "ipvs"`
	if s.method == "-m" {
		target += fmt.Sprintf("\n[share.inside]\ninterface = \"eth1\"\naddress = %q\nnetworks = [%q]", a.gateway, a.inside)
		s.bridge("br1")
		for i, n := range s.nodes {
			s.plugInside(n.ns, "eth1", n.name+"-in", fmt.Sprint("192.168.6.", i+2))
			s.run(n.ns, a.add(fmt.Sprintf(a.director, i+2), "eth1"))
			s.run(n.ns, "sysctl -qw "+a.forwarding)
		}
		s.plugInside(ns, "eth0", "server", "192.168.6.21")
		s.run(ns, a.add(fmt.Sprintf(a.director, 21), "eth0"))
		s.run(ns, "ip route add default via "+a.gateway)
	} else {
		s.plug(ns, "br0", "server", "10.9.0.21")
		s.run(ns, "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2")
		s.run(ns, "ip addr add 2001:db8:9::21/64 dev eth0 nodad")
		s.run(ns, a.add(a.vip, "lo"))
	}
	if s.method == "-i" {
		s.run(ns, "modprobe ipip")
		s.run(ns, "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.tunl0.rp_filter=0")
		s.run(ns, "ip link set tunl0 up")
	}
	s.edit(`target = "local"`, target)
	s.serveHTTP(ns, ":80", "server")
	for _, n := range s.nodes {
		s.fill(n)
	}
}

// fill gives a director's IPVS the service.
func (s *graySite) fill(n *node) {
	a := &s.addrs
	server := strings.TrimSuffix(a.vip, "100") + "21"
	if s.method == "-m" {
		server = fmt.Sprintf(a.server, 21)
	}
	s.run(n.ns, "ipvsadm -A -s rr -t "+a.at(a.vip, 80))
	s.run(n.ns, fmt.Sprintf("ipvsadm -a -t %s -r %s %s", a.at(a.vip, 80), a.at(server, 80), s.method))
}

// begin starts the directors, and returns the master and another one once all probes are answered.
func (s *graySite) begin() (master, other *node) {
	s.Helper()
	s.start()
	s.watched()
	for _, n := range s.nodes {
		if s.routed {
			n.logged("the router passes probes on")
		}
	}
	s.servesEverybody()
	st, err := s.nodes[0].status()
	s.must(err)
	i := slices.IndexFunc(s.nodes, func(n *node) bool { return n.name == st.Master })
	return s.nodes[i], s.nodes[(i+1)%len(s.nodes)]
}

// servesEverybody waits until forty connections in a row are accepted at the first SYN. The
// first of them has to ask for the virtual address.
func (s *graySite) servesEverybody() {
	s.Helper()
	s.run(s.near, "ip neigh flush to "+s.addrs.vip)
	s.eventually("all clients are served", func() string {
		err := in(s.client, func() error {
			for range 40 {
				c, err := net.DialTimeout(s.addrs.network, s.addrs.at(s.addrs.vip, 80), 900*time.Millisecond)
				if err != nil {
					return err
				}
				c.Close()
			}
			return nil
		})
		if err != nil {
			return err.Error()
		}
		return ""
	})
}

// without is for lab.until: the others have all buckets.
func without(bad *node) func(map[string]int) bool {
	return func(open map[string]int) bool {
		sum := 0
		for _, b := range open {
			sum += b
		}
		return open[bad.name] == 0 && sum == 256
	}
}

// even is for lab.until: no director is out or on trial.
func (l *lab) even(open map[string]int) bool {
	return l.shared(len(l.nodes))(open) && !slices.ContainsFunc(l.nodes, func(n *node) bool { return open[n.name] < 256/len(l.nodes) })
}

// shows waits until a director's status has a text.
func (n *node) shows(text string) {
	n.Helper()
	n.eventually(fmt.Sprintf("the status of %s has %q", n.name, text), func() string {
		st, err := n.status()
		if err != nil {
			return err.Error()
		}
		st.Changes = nil
		var out strings.Builder
		if n.must(st.Print(&out)); strings.Contains(out.String(), text) {
			return ""
		}
		return out.String()
	})
}

// logged waits until a director's log has a text.
func (n *node) logged(text string) {
	n.Helper()
	n.eventually("the log of "+n.name, func() string {
		if b, err := os.ReadFile(n.conf + ".log"); err != nil || !strings.Contains(string(b), text) {
			return "lacks " + text
		}
		return ""
	})
}

// dropAt has the switch drop some of the frames that come from directors (ingress), or go
// to them (egress), until passAll.
func (l *lab) dropAt(hook, match string, at ...*node) {
	l.Helper()
	chains := ""
	for _, n := range at {
		chains += fmt.Sprintf("chain %s { type filter hook %s device %[1]q priority 0 ; %[3]s drop ; } ; ", n.name, hook, match)
	}
	l.run(l.sw, "nft add table netdev switch { "+chains+"}")
}

func (l *lab) passAll() { l.run(l.sw, "nft delete table netdev switch") }
