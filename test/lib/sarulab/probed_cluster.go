package sarulab

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/test/lib/need"
)

// ProbedOptions describes a cluster for gray failures, in which a director is alive and its
// clients get no answer. The zero value means two directors in mode forward that answer IPv4
// clients themselves.
type ProbedOptions struct {
	Directors int
	// Method is ipvsadm's flag for the forwarding method (-g, -i or -m), or "" for target
	// local.
	Method string
	// ShareKeys holds additional lines for [share].
	ShareKeys string
	IPv6      bool
	// NoProbePorts leaves probe_ports out, with target local.
	NoProbePorts bool
	// ClusterNetwork gives the cluster a network of its own.
	ClusterNetwork bool
	// Routed puts the client behind a router.
	Routed bool
}

// A ProbedCluster is a lab with a client and running servers.
type ProbedCluster struct {
	*Lab
	ProbedOptions
	Addrs NATNetwork
	// NeighbourNS is the host on the directors' LAN: the client, or its router.
	NeighbourNS netns.NsHandle
	Client      netns.NsHandle
	// Servers is set with target local only.
	Servers *NameServers
}

func NewProbedCluster(t *testing.T, p ProbedOptions) *ProbedCluster {
	t.Helper()
	if p.Method != "" {
		need.Modules(t, "ip_vs")
	}
	s := &ProbedCluster{Lab: New(t, cmp.Or(p.Directors, 2), ""), ProbedOptions: p, Addrs: NATNetworks["IPv4"]}
	if strings.Contains(p.ShareKeys, "nfqueue") {
		need.NFQueue(t)
	}
	s.EditConfig("[share]", "[share]\n"+p.ShareKeys)
	s.NeighbourNS = s.NewNS()
	s.Plug(s.NeighbourNS, "br0", "client", "10.9.0.1")
	s.Client = s.NeighbourNS
	if p.IPv6 {
		s.Addrs = NATNetworks["IPv6"]
		s.EditConfig(`"10.9.0.100"`, fmt.Sprintf("%q", s.Addrs.VIP))
		s.RunIn(s.NeighbourNS, s.Addrs.addAddressCommand(s.Addrs.Client+"/64", "eth0"))
		for i, n := range s.Nodes {
			s.RunIn(n.NS, s.Addrs.addAddressCommand(fmt.Sprintf("2001:db8:9::%d/64", i+2), "eth0"))
		}
	}
	if p.ClusterNetwork {
		s.Lab.AddClusterNetwork()
	}
	if p.Routed {
		s.addRouter()
	}
	if p.Method != "" {
		s.addRealServer()
		return s
	}
	if !p.NoProbePorts {
		s.EditConfig("[share]", "[share]\nprobe_ports = [80]")
	}
	s.Servers = s.StartNameServers(s.Addrs.Network, ":80")
	t.Cleanup(s.Servers.Close)
	return s
}

// addRouter moves the client behind a router.
func (s *ProbedCluster) addRouter() {
	a := &s.Addrs
	s.Client = s.NewNS()
	s.AddBridge("br1")
	s.PlugInside(s.NeighbourNS, "eth1", "router", "192.168.6.1")
	s.PlugInside(s.Client, "eth0", "far", "192.168.6.9")
	s.RunIn(s.NeighbourNS, a.addAddressCommand(fmt.Sprintf(a.directorFormat, 1), "eth1"))
	s.RunIn(s.Client, a.addAddressCommand(fmt.Sprintf(a.directorFormat, 9), "eth0"))
	s.RunIn(s.NeighbourNS, "sysctl -qw "+a.forwarding)
	s.RunIn(s.Client, "ip route add default via "+a.Gateway)
	for _, n := range s.Nodes {
		s.RunIn(n.NS, "ip route add default via "+a.Client)
	}
}

// addRealServer adds a real server: on a LAN of its own under LVS-NAT, and on the clients' LAN
// otherwise.
func (s *ProbedCluster) addRealServer() {
	a, ns := &s.Addrs, s.NewNS()
	target := `target = "ipvs"`
	if s.Method == "-m" {
		target += fmt.Sprintf("\n[share.inside]\ninterface = \"eth1\"\naddress = %q\nnetworks = [%q]", a.Gateway, a.Inside)
		s.AddBridge("br1")
		for i, n := range s.Nodes {
			s.PlugInside(n.NS, "eth1", n.Name+"-in", fmt.Sprint("192.168.6.", i+2))
			s.RunIn(n.NS, a.addAddressCommand(fmt.Sprintf(a.directorFormat, i+2), "eth1"))
		}
		s.PlugInside(ns, "eth0", "server", "192.168.6.21")
		s.RunIn(ns, a.addAddressCommand(fmt.Sprintf(a.directorFormat, 21), "eth0"))
		s.RunIn(ns, "ip route add default via "+a.Gateway)
	} else {
		s.Plug(ns, "br0", "server", "10.9.0.21")
		s.RunIn(ns, "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2")
		s.RunIn(ns, "ip addr add 2001:db8:9::21/64 dev eth0 nodad")
		s.RunIn(ns, a.addAddressCommand(a.VIP, "lo"))
	}
	if s.Method == "-i" {
		s.RunIn(ns, "modprobe ipip")
		s.RunIn(ns, "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.tunl0.rp_filter=0")
		s.RunIn(ns, "ip link set tunl0 up")
	}
	s.EditConfig(`target = "local"`, target)
	s.ServeHTTP(ns, ":80", "server")
	for _, n := range s.Nodes {
		s.AddService(n)
	}
}

// AddService adds the virtual service and its real server to a director's IPVS.
func (s *ProbedCluster) AddService(n *Node) {
	a := &s.Addrs
	server := strings.TrimSuffix(a.VIP, "100") + "21"
	if s.Method == "-m" {
		server = fmt.Sprintf(a.ServerFormat, 21)
	}
	s.RunIn(n.NS, "ipvsadm -A -s rr -t "+a.HostPort(a.VIP, 80))
	s.RunIn(n.NS, fmt.Sprintf("ipvsadm -a -t %s -r %s %s", a.HostPort(a.VIP, 80), a.HostPort(server, 80), s.Method))
}

// StartAndAwaitProbes starts the directors, and returns the master and another one once all
// probes are answered.
func (s *ProbedCluster) StartAndAwaitProbes() (master, other *Node) {
	s.Helper()
	s.Start()
	s.AwaitProbing()
	for _, n := range s.Nodes {
		if s.Routed {
			n.AwaitLogText("the router passes probes on")
		}
	}
	s.AwaitAllClientsServed()
	st, err := s.Nodes[0].Status()
	s.Must(err)
	i := slices.IndexFunc(s.Nodes, func(n *Node) bool { return n.Name == st.Master })
	return s.Nodes[i], s.Nodes[(i+1)%len(s.Nodes)]
}

// AwaitAllClientsServed waits until forty connections in a row are accepted at the first SYN.
// The first of them has to resolve the virtual address.
func (s *ProbedCluster) AwaitAllClientsServed() {
	s.Helper()
	s.RunIn(s.NeighbourNS, "ip neigh flush to "+s.Addrs.VIP)
	s.Eventually("all clients are served", func() string { return s.findUnservedWithin(900 * time.Millisecond) })
}

// DropAtSwitch has the switch drop the matching frames that come from directors (ingress), or
// go to them (egress), until StopDropping is called.
func (l *Lab) DropAtSwitch(hook, match string, at ...*Node) {
	l.Helper()
	chains := ""
	for _, n := range at {
		chains += fmt.Sprintf("chain %s { type filter hook %s device %[1]q priority 0 ; %[3]s drop ; } ; ", n.Name, hook, match)
	}
	l.RunIn(l.SwitchNS, "nft add table netdev switch { "+chains+"}")
}

func (l *Lab) StopDropping() { l.RunIn(l.SwitchNS, "nft delete table netdev switch") }

const (
	ForwardModeKey = `mode = "forward"`
	FloodModeKey   = `mode = "flood"`
	NfqueueKey     = `backend = "nfqueue"`
)

// FindUnservedClient makes forty connections from the cluster's client. It returns the first
// error as a text, or "". Unlike AwaitAllClientsServed it leaves the client's ARP entry alone.
func (s *ProbedCluster) FindUnservedClient() string {
	return s.findUnservedWithin(250 * time.Millisecond)
}

func (s *ProbedCluster) findUnservedWithin(timeout time.Duration) string {
	for range 40 {
		if err := DialFromWithin(s.Client, s.Addrs.VIP, timeout); err != nil {
			return err.Error()
		}
	}
	return ""
}
