package setup

import (
	"net/netip"
	"strings"
	"testing"
)

func TestRoutedClusterIsSetUpWithoutALAN(t *testing.T) {
	vip, peer, servers := ListFlag{"192.0.2.10:80"}, ListFlag{"10.1.2.2"}, ListFlag{"10.2.1.2"}
	old := func(options string) fakeDisk {
		return fakeDisk{"k": "virtual_server 192.0.2.10 80 {\nlb_algo rr\nprotocol TCP\n" + options + "\nreal_server 10.9.0.21 80 {\n}\n}\n"}
	}
	floating := fakeDisk{"k": "vrrp_instance VI {\nstate MASTER\ninterface eth0\nvirtual_router_id 51\nvirtual_ipaddress {\n192.0.2.10\n}\nnotify_master /opt/claim\n}\n"}
	for name, c := range map[string]struct {
		disk fakeDisk
		r    Request
		// A leading "!" marks a text that must be absent.
		want []string
	}{
		"flags": {r: Request{IsRouted: true, VirtualAddrs: vip, Peers: peer, Servers: servers}, want: []string{
			`mode      = "routed"`, `join      = ["10.1.2.2", "10.9.0.2"]`, "forward = 'tun'", "path = {}",
			`lease     = "1s"`, "!interface", "!mac ", "!backend", "!reset_delay", "!prefer", "!TO DO", "!ARP",
		}},
		"servers of the other family": {r: Request{IsRouted: true, VirtualAddrs: ListFlag{"[2001:db8::10]:80"}, Peers: peer, Servers: servers}, want: []string{
			"TO DO: server 10.2.1.2 and its service",
		}},
		"networks": {r: Request{Mode: "routed", VirtualAddrs: ListFlag{"198.51.100.0/24", "2001:db8::10", "192.0.2.10/24"}, Peers: peer, Target: "ipvs"}, want: []string{
			`addresses = ["198.51.100.0/24", "2001:db8::10", "192.0.2.10"]`,
		}},
		"service inside a network": {r: Request{IsRouted: true, VirtualAddrs: ListFlag{"198.51.100.10:53/udp", "198.51.100.0/24", "2001:db8::/48", "[2001:db8::]:80"}, Peers: peer, Target: "local"}, want: []string{
			`addresses = ["198.51.100.0/24", "2001:db8::/48"]`, `services  = ["198.51.100.10:53/udp", "[2001:db8::]:80"]`,
		}},
		"real servers for an address inside a network": {r: Request{IsRouted: true, VirtualAddrs: ListFlag{"198.51.100.0/24", "198.51.100.10:80"}, Peers: peer, Servers: servers}, want: []string{
			`addresses = ["198.51.100.0/24"]`, "listen = ['198.51.100.10:80']", "!services  =", "!unmatched", "!TO DO",
		}},
		"real servers for a bare network": {r: Request{IsRouted: true, VirtualAddrs: ListFlag{"198.51.100.0/24"}, Peers: peer, Servers: servers}, want: []string{"error: --servers needs the service's port"}},
		"floating address": {r: Request{IsRouted: true, VirtualAddrs: vip, Peers: peer, Target: "local", PreferredDirectors: peer}, want: []string{
			`prefer    = ["10.1.2.2"]`, `services  = ["192.0.2.10:80"]`, "TO DO: set notify.master", `lease     = "3.4s"`,
		}},
		"script that moves an address": {disk: floating, r: Request{IsRouted: true, ConvertFrom: "k", Peers: peer, PreferredDirectors: peer}, want: []string{
			"\nmaster    = \"/opt/claim\"", dropInRequest, "runs it again each minute", "!is a comment", "!set notify.master",
		}},
		"script without an election": {disk: floating, r: Request{IsRouted: true, ConvertFrom: "k", Peers: peer}, want: []string{
			`#master   = "/opt/claim"`, "!" + dropInRequest, "floating address, add --prefer",
		}},
		"mode as typed":      {r: Request{Mode: " Routed", IsRouted: true, VirtualAddrs: vip, Peers: peer, Servers: servers}, want: []string{`mode      = "routed"`}},
		"unknown mode":       {r: Request{Mode: "bgp", VirtualAddrs: vip, Peers: peer, Servers: servers}, want: []string{`error: share.mode = "bgp": no such value`}},
		"forgotten flag":     {r: Request{VirtualAddrs: vip, Peers: peer, Servers: servers}, want: []string{"error: ", "--routed"}},
		"length and port":    {r: Request{IsRouted: true, VirtualAddrs: ListFlag{"192.0.2.0/24:80"}, Peers: peer, Target: "local"}, want: []string{"error: ", "a prefix length or a port"}},
		"link-local address": {r: Request{IsRouted: true, VirtualAddrs: ListFlag{"fe80::1"}, Peers: peer, Target: "local"}, want: []string{"error: no router forwards to a link-local"}},
		"own address":        {r: Request{IsRouted: true, VirtualAddrs: ListFlag{"10.9.0.2:80"}, Peers: peer, Target: "local"}, want: []string{"error: this director reaches the others from 10.9.0.2"}},
		"address on the LAN": {r: Request{IsRouted: true, VirtualAddrs: ListFlag{"10.9.0.100:80"}, Peers: peer, Servers: servers}, want: []string{"ask for it by ARP"}},
		"persistence": {disk: old("lb_kind DR\npersistence_timeout 60"), r: Request{IsRouted: true, ConvertFrom: "k", Peers: peer}, want: []string{
			"TO DO: a client of tcp 192.0.2.10:80 may meet several real servers", "direct routing needs every director",
		}},
		"NAT":          {disk: old("lb_kind NAT"), r: Request{IsRouted: true, ConvertFrom: "k", Peers: peer}, want: []string{"error: 10.9.0.21 is behind NAT"}},
		"gateway":      {r: Request{IsRouted: true, NATGateway: "192.168.6.1"}, want: []string{"error: --gateway"}},
		"interface":    {r: Request{IsRouted: true, Interface: "eth0"}, want: []string{"error: --interface"}},
		"another mode": {r: Request{IsRouted: true, Mode: "flood"}, want: []string{"error: --routed"}},
		"no route":     {r: Request{IsRouted: true, VirtualAddrs: vip, Peers: ListFlag{"172.16.0.1"}, Servers: servers}, want: []string{"error: this director has no route"}},
	} {
		m := newMachine(c.disk)
		m.findSource = func(host netip.Addr) (source netip.Addr) {
			if netip.MustParsePrefix("10.0.0.0/8").Contains(host) {
				source = netip.MustParseAddr("10.9.0.2")
			}
			return source
		}
		files, remarks, err := GenerateFiles(t.Context(), m, c.r, nil, "/etc/saru")
		got := strings.Join(remarks, "\n")
		for _, file := range files {
			got += "\n" + string(file)
		}
		if err != nil {
			got = "error: " + err.Error()
		}
		for _, want := range c.want {
			if text, isAbsent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == isAbsent {
				t.Errorf("%s: want %q in:\n%s", name, want, got)
			}
		}
	}
}
