package main

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/test/need"
)

// graySiteOptions describes a site for gray failures, in which a director is alive and its
// clients get no answer. The zero value means two directors in mode flood that answer IPv4
// clients themselves.
type graySiteOptions struct {
	directors int
	// method is ipvsadm's flag for the forwarding method (-g, -i or -m), or "" for target
	// local.
	method string
	// shareKeys holds additional lines for [share].
	shareKeys string
	ipv6      bool
	// noProbePorts leaves probe_ports out, with target local.
	noProbePorts bool
	// clusterNetwork gives the cluster a network of its own.
	clusterNetwork bool
	// routed puts the client behind a router.
	routed bool
}

// A graySite is a lab with a client and running servers.
type graySite struct {
	*lab
	graySiteOptions
	addrs natSite
	// neighbourNS is the host on the directors' LAN: the client, or its router.
	neighbourNS netns.NsHandle
	client      netns.NsHandle
	// servers is set with target local only.
	servers *nameServers
}

func newGraySite(t *testing.T, p graySiteOptions) *graySite {
	t.Helper()
	if p.method != "" {
		need.Modules(t, "ip_vs")
	}
	s := &graySite{lab: newLab(t, cmp.Or(p.directors, 2), ""), graySiteOptions: p, addrs: natSites["IPv4"]}
	if strings.Contains(p.shareKeys, "nfqueue") {
		need.NFQueue(t)
	}
	s.editConfig("[share]", "[share]\n"+p.shareKeys)
	s.neighbourNS = s.newNS()
	s.plug(s.neighbourNS, "br0", "client", "10.9.0.1")
	s.client = s.neighbourNS
	if p.ipv6 {
		s.addrs = natSites["IPv6"]
		s.editConfig(`"10.9.0.100"`, fmt.Sprintf("%q", s.addrs.vip))
		s.run(s.neighbourNS, s.addrs.addAddressCommand(s.addrs.client+"/64", "eth0"))
		for i, n := range s.nodes {
			s.run(n.ns, s.addrs.addAddressCommand(fmt.Sprintf("2001:db8:9::%d/64", i+2), "eth0"))
		}
	}
	if p.clusterNetwork {
		s.lab.addClusterNetwork()
	}
	if p.routed {
		s.addRouter()
	}
	if p.method != "" {
		s.addRealServer()
		return s
	}
	if !p.noProbePorts {
		s.editConfig("[share]", "[share]\nprobe_ports = [80]")
	}
	s.servers = s.startNameServers(s.addrs.network, ":80")
	t.Cleanup(s.servers.close)
	return s
}

// addRouter moves the client behind a router.
func (s *graySite) addRouter() {
	a := &s.addrs
	s.client = s.newNS()
	s.addBridge("br1")
	s.plugInside(s.neighbourNS, "eth1", "router", "192.168.6.1")
	s.plugInside(s.client, "eth0", "far", "192.168.6.9")
	s.run(s.neighbourNS, a.addAddressCommand(fmt.Sprintf(a.directorFormat, 1), "eth1"))
	s.run(s.client, a.addAddressCommand(fmt.Sprintf(a.directorFormat, 9), "eth0"))
	s.run(s.neighbourNS, "sysctl -qw "+a.forwarding)
	s.run(s.client, "ip route add default via "+a.gateway)
	for _, n := range s.nodes {
		s.run(n.ns, "ip route add default via "+a.client)
	}
}

// addRealServer adds a real server: on a LAN of its own under LVS-NAT, and on the clients' LAN
// otherwise.
func (s *graySite) addRealServer() {
	a, ns := &s.addrs, s.newNS()
	target := `target = "ipvs"`
	if s.method == "-m" {
		target += fmt.Sprintf("\n[share.inside]\ninterface = \"eth1\"\naddress = %q\nnetworks = [%q]", a.gateway, a.inside)
		s.addBridge("br1")
		for i, n := range s.nodes {
			s.plugInside(n.ns, "eth1", n.name+"-in", fmt.Sprint("192.168.6.", i+2))
			s.run(n.ns, a.addAddressCommand(fmt.Sprintf(a.directorFormat, i+2), "eth1"))
			s.run(n.ns, "sysctl -qw "+a.forwarding)
		}
		s.plugInside(ns, "eth0", "server", "192.168.6.21")
		s.run(ns, a.addAddressCommand(fmt.Sprintf(a.directorFormat, 21), "eth0"))
		s.run(ns, "ip route add default via "+a.gateway)
	} else {
		s.plug(ns, "br0", "server", "10.9.0.21")
		s.run(ns, "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2")
		s.run(ns, "ip addr add 2001:db8:9::21/64 dev eth0 nodad")
		s.run(ns, a.addAddressCommand(a.vip, "lo"))
	}
	if s.method == "-i" {
		s.run(ns, "modprobe ipip")
		s.run(ns, "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.tunl0.rp_filter=0")
		s.run(ns, "ip link set tunl0 up")
	}
	s.editConfig(`target = "local"`, target)
	s.serveHTTP(ns, ":80", "server")
	for _, n := range s.nodes {
		s.addService(n)
	}
}

// addService adds the virtual service and its real server to a director's IPVS.
func (s *graySite) addService(n *node) {
	a := &s.addrs
	server := strings.TrimSuffix(a.vip, "100") + "21"
	if s.method == "-m" {
		server = fmt.Sprintf(a.serverFormat, 21)
	}
	s.run(n.ns, "ipvsadm -A -s rr -t "+a.hostPort(a.vip, 80))
	s.run(n.ns, fmt.Sprintf("ipvsadm -a -t %s -r %s %s", a.hostPort(a.vip, 80), a.hostPort(server, 80), s.method))
}

// startAndAwaitProbes starts the directors, and returns the master and another one once all
// probes are answered.
func (s *graySite) startAndAwaitProbes() (master, other *node) {
	s.Helper()
	s.start()
	s.awaitProbing()
	for _, n := range s.nodes {
		if s.routed {
			n.awaitLogText("the router passes probes on")
		}
	}
	s.awaitAllClientsServed()
	st, err := s.nodes[0].status()
	s.must(err)
	i := slices.IndexFunc(s.nodes, func(n *node) bool { return n.name == st.Master })
	return s.nodes[i], s.nodes[(i+1)%len(s.nodes)]
}

// awaitAllClientsServed waits until forty connections in a row are accepted at the first SYN.
// The first of them has to resolve the virtual address.
func (s *graySite) awaitAllClientsServed() {
	s.Helper()
	s.run(s.neighbourNS, "ip neigh flush to "+s.addrs.vip)
	s.eventually("all clients are served", func() string {
		err := inNamespace(s.client, func() error {
			for range 40 {
				c, err := net.DialTimeout(s.addrs.network, s.addrs.hostPort(s.addrs.vip, 80), 900*time.Millisecond)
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

// dropAtSwitch has the switch drop the matching frames that come from directors (ingress), or
// go to them (egress), until stopDropping is called.
func (l *lab) dropAtSwitch(hook, match string, at ...*node) {
	l.Helper()
	chains := ""
	for _, n := range at {
		chains += fmt.Sprintf("chain %s { type filter hook %s device %[1]q priority 0 ; %[3]s drop ; } ; ", n.name, hook, match)
	}
	l.run(l.switchNS, "nft add table netdev switch { "+chains+"}")
}

func (l *lab) stopDropping() { l.run(l.switchNS, "nft delete table netdev switch") }
