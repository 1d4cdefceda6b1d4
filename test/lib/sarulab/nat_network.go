package sarulab

import (
	"fmt"
	"testing"

	"github.com/vishvananda/netns"
)

// A NATNetwork holds the addresses of a network with LVS-NAT, in one address family.
type NATNetwork struct {
	// Network is the name for package net, such as "tcp4".
	Network              string
	VIP, Client, Gateway string
	// Inside is the real servers' network.
	Inside string
	// directorFormat and ServerFormat give addresses within inside, from a host's number. The
	// first has a prefix length.
	directorFormat, ServerFormat string
	// forwarding is the sysctl assignment that turns IP forwarding on.
	forwarding string
	// HostFormat formats an address that a port follows. IPFlag selects the family for ip(8),
	// and NFTFamily for nft(8).
	HostFormat, IPFlag, NFTFamily string
}

// NATNetworks has a network for each address family.
var NATNetworks = map[string]NATNetwork{
	"IPv4": {
		"tcp4", "10.9.0.100", "10.9.0.1", "192.168.6.1", "192.168.6.0/24", "192.168.6.%d/24", "192.168.6.%d",
		"net.ipv4.ip_forward=1", "%s", "-4", "ip",
	},
	"IPv6": {
		"tcp6", "2001:db8:9::100", "2001:db8:9::1", "fd00:6::1", "fd00:6::/64", "fd00:6::%d/64", "fd00:6::%d",
		"net.ipv6.conf.all.forwarding=1", "[%s]", "-6", "ip6",
	},
}

func (s *NATNetwork) HostPort(addr string, port int) string {
	return fmt.Sprintf(s.HostFormat+":%d", addr, port)
}

// addAddressCommand returns the command that gives an address to an interface.
func (s *NATNetwork) addAddressCommand(addr, device string) string {
	nodad := ""
	if s.IPFlag == "-6" {
		nodad = " nodad"
	}
	return "ip " + s.IPFlag + " addr replace " + addr + " dev " + device + nodad
}

// MakeRouter turns on IP forwarding, as an operator does who wants more than NAT.
func (s *NATNetwork) MakeRouter(n *Node) { n.RunIn(n.NS, "sysctl -qw "+s.forwarding) }

// Build makes the network, and starts no director.
func (s *NATNetwork) Build(t *testing.T, directors int) (l *Lab, client netns.NsHandle, servers []netns.NsHandle) {
	vip := s.HostPort(s.VIP, 80)
	l = New(t, directors, "")
	l.EditConfig(`["10.9.0.100"]`, fmt.Sprintf("[%q]", s.VIP))
	l.EditConfig(`target = "local"`, fmt.Sprintf("target = \"ipvs\"\n[share.inside]\ninterface = \"eth1\"\naddress = %q\nnetworks = [%q]", s.Gateway, s.Inside))
	l.AddBridge("br1")
	for i, n := range l.Nodes {
		l.PlugInside(n.NS, "eth1", n.Name+"-in", "192.168.6."+fmt.Sprint(i+2))
		l.RunIn(n.NS, s.addAddressCommand(fmt.Sprintf(s.directorFormat, i+2), "eth1"))
		if s.IPFlag == "-6" {
			l.RunIn(n.NS, s.addAddressCommand(fmt.Sprintf("2001:db8:9::%d/64", i+2), "eth0"))
		}
		l.RunIn(n.NS, "sysctl -qw net.ipv4.ip_forward=0")
		l.RunIn(n.NS, "ipvsadm -A -t "+vip+" -s rr")
		for server := 21; server <= 22; server++ {
			l.RunIn(n.NS, fmt.Sprintf("ipvsadm -a -t %s -r %s -m", vip, s.HostPort(fmt.Sprintf(s.ServerFormat, server), 8080)))
		}
	}
	client = l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.1")
	if s.IPFlag == "-6" {
		l.RunIn(client, s.addAddressCommand(s.Client+"/64", "eth0"))
	}
	for i := 21; i <= 22; i++ {
		ns := l.NewNS()
		l.PlugInside(ns, "eth0", fmt.Sprintf("r%d", i), fmt.Sprintf("192.168.6.%d", i))
		l.RunIn(ns, s.addAddressCommand(fmt.Sprintf(s.directorFormat, i), "eth0"))
		l.RunIn(ns, "ip "+s.IPFlag+" route add default via "+s.Gateway)
		l.ServeHTTP(ns, ":8080", fmt.Sprintf("r%d", i))
		servers = append(servers, ns)
	}
	l.ServeHTTP(client, s.HostPort(s.Client, 443), "outside")
	return l, client, servers
}
