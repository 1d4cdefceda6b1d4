package shares_test

import (
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/setup"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/write"
	"saru/test/lib/fixture/setuptest"
)

func TestRoutedClusterIsSetUpWithoutALAN(t *testing.T) {
	vip, peer, servers := request.ListFlag{"192.0.2.10:80"}, request.ListFlag{"10.1.2.2"}, request.ListFlag{"10.2.1.2"}
	old := func(options string) setuptest.FakeDisk {
		return setuptest.FakeDisk{"k": "virtual_server 192.0.2.10 80 {\nlb_algo rr\nprotocol TCP\n" + options + "\nreal_server 10.9.0.21 80 {\n}\n}\n"}
	}
	floating := setuptest.FakeDisk{"k": "vrrp_instance VI {\nstate MASTER\ninterface eth0\nvirtual_router_id 51\nvirtual_ipaddress {\n192.0.2.10\n}\nnotify_master /opt/claim\n}\n"}
	for name, c := range map[string]struct {
		disk setuptest.FakeDisk
		r    request.Request
		// A leading "!" marks a text that must be absent.
		want []string
	}{
		"flags": {r: request.Request{IsRouted: true, VirtualAddrs: vip, Peers: peer, Servers: servers}, want: []string{
			`mode      = "routed"`, `join      = ["10.1.2.2", "10.9.0.2"]`, "forward = 'tun'", "path = {}",
			`lease     = "1s"`, "!interface", "!mac ", "!backend", "!reset_delay", "!prefer", "!TO DO", "!ARP",
		}},
		"servers of the other family": {r: request.Request{IsRouted: true, VirtualAddrs: request.ListFlag{"[2001:db8::10]:80"}, Peers: peer, Servers: servers}, want: []string{
			"TO DO: server 10.2.1.2 and its service",
		}},
		"networks": {r: request.Request{Mode: "routed", VirtualAddrs: request.ListFlag{"198.51.100.0/24", "2001:db8::10", "192.0.2.10/24"}, Peers: peer, Target: "ipvs"}, want: []string{
			`addresses = ["198.51.100.0/24", "2001:db8::10", "192.0.2.10"]`,
		}},
		"service inside a network": {r: request.Request{IsRouted: true, VirtualAddrs: request.ListFlag{"198.51.100.10:53/udp", "198.51.100.0/24", "2001:db8::/48", "[2001:db8::]:80"}, Peers: peer, Target: "local"}, want: []string{
			`addresses = ["198.51.100.0/24", "2001:db8::/48"]`, `services  = ["198.51.100.10:53/udp", "[2001:db8::]:80"]`,
		}},
		"real servers for an address inside a network": {r: request.Request{IsRouted: true, VirtualAddrs: request.ListFlag{"198.51.100.0/24", "198.51.100.10:80"}, Peers: peer, Servers: servers}, want: []string{
			`addresses = ["198.51.100.0/24"]`, "listen = ['198.51.100.10:80']", "!services  =", "!unmatched", "!TO DO",
		}},
		"real servers for a bare network": {r: request.Request{IsRouted: true, VirtualAddrs: request.ListFlag{"198.51.100.0/24"}, Peers: peer, Servers: servers}, want: []string{"error: --servers needs the service's port"}},
		"floating address": {r: request.Request{IsRouted: true, VirtualAddrs: vip, Peers: peer, Target: "local", PreferredDirectors: peer}, want: []string{
			`prefer    = ["10.1.2.2"]`, `services  = ["192.0.2.10:80"]`, "TO DO: set notify.master", `lease     = "3.4s"`,
		}},
		"script that moves an address": {disk: floating, r: request.Request{IsRouted: true, ConvertFrom: "k", Peers: peer, PreferredDirectors: peer}, want: []string{
			"\nmaster    = \"/opt/claim\"", configdir.DropInRequest, "runs it again each minute", "!is a comment", "!set notify.master",
		}},
		"script without an election": {disk: floating, r: request.Request{IsRouted: true, ConvertFrom: "k", Peers: peer}, want: []string{
			`#master   = "/opt/claim"`, "!" + configdir.DropInRequest, "floating address, add --prefer",
		}},
		"mode as typed":      {r: request.Request{Mode: " Routed", IsRouted: true, VirtualAddrs: vip, Peers: peer, Servers: servers}, want: []string{`mode      = "routed"`}},
		"unknown mode":       {r: request.Request{Mode: "bgp", VirtualAddrs: vip, Peers: peer, Servers: servers}, want: []string{`error: share.mode = "bgp": no such value`}},
		"forgotten flag":     {r: request.Request{VirtualAddrs: vip, Peers: peer, Servers: servers}, want: []string{"error: ", "--routed"}},
		"length and port":    {r: request.Request{IsRouted: true, VirtualAddrs: request.ListFlag{"192.0.2.0/24:80"}, Peers: peer, Target: "local"}, want: []string{"error: ", "a prefix length or a port"}},
		"link-local address": {r: request.Request{IsRouted: true, VirtualAddrs: request.ListFlag{"fe80::1"}, Peers: peer, Target: "local"}, want: []string{"error: no router forwards to a link-local"}},
		"own address":        {r: request.Request{IsRouted: true, VirtualAddrs: request.ListFlag{"10.9.0.2:80"}, Peers: peer, Target: "local"}, want: []string{"error: this director reaches the others from 10.9.0.2"}},
		"address on the LAN": {r: request.Request{IsRouted: true, VirtualAddrs: request.ListFlag{"10.9.0.100:80"}, Peers: peer, Servers: servers}, want: []string{"ask for it by ARP"}},
		"persistence": {disk: old("lb_kind DR\npersistence_timeout 60"), r: request.Request{IsRouted: true, ConvertFrom: "k", Peers: peer}, want: []string{
			"TO DO: a client of tcp 192.0.2.10:80 may meet several real servers", "direct routing needs every director",
		}},
		"NAT":          {disk: old("lb_kind NAT"), r: request.Request{IsRouted: true, ConvertFrom: "k", Peers: peer}, want: []string{"error: 10.9.0.21 is behind NAT"}},
		"gateway":      {r: request.Request{IsRouted: true, NATGateway: "192.168.6.1"}, want: []string{"error: --gateway"}},
		"interface":    {r: request.Request{IsRouted: true, Interface: "eth0"}, want: []string{"error: --interface"}},
		"another mode": {r: request.Request{IsRouted: true, Mode: "flood"}, want: []string{"error: --routed"}},
		"no route":     {r: request.Request{IsRouted: true, VirtualAddrs: vip, Peers: request.ListFlag{"172.16.0.1"}, Servers: servers}, want: []string{"error: this director has no route"}},
	} {
		m := setuptest.NewMachine(c.disk)
		m.FindSource = func(host netip.Addr) (source netip.Addr) {
			if netip.MustParsePrefix("10.0.0.0/8").Contains(host) {
				source = netip.MustParseAddr("10.9.0.2")
			}
			return source
		}
		files, remarks, err := setuptest.GenerateFiles(t.Context(), m, c.r, nil, "/etc/saru")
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

func TestSpreadClusterIsSetUp(t *testing.T) {
	line := func(change func(*request.Request)) request.Request {
		r := request.Request{Mode: "spread", VirtualAddrs: request.ListFlag{"10.9.0.100:80"}, Peers: request.ListFlag{"10.9.0.3"}, Servers: request.ListFlag{"10.9.0.21"}}
		change(&r)
		return r
	}
	hops := request.ListFlag{"10.9.0.201", "10.9.0.202"}
	withHops := func(hops ...string) request.Request { return line(func(r *request.Request) { r.NextHops = hops }) }
	old := func(options string) setuptest.FakeDisk {
		return setuptest.FakeDisk{"k": "vrrp_instance VI {\ninterface eth0\nvirtual_router_id 51\nvirtual_ipaddress {\n10.9.0.100\n}\n}\n" +
			"virtual_server 10.9.0.100 80 {\nlb_algo rr\nprotocol TCP\n" + options + "\nreal_server 10.9.0.21 80 {\n}\n}\n"}
	}
	persistent := old("lb_kind DR\npersistence_timeout 60")
	converted := func(r request.Request) request.Request {
		r.Mode, r.ConvertFrom, r.Peers = "spread", "k", request.ListFlag{"10.9.0.3"}
		return r
	}
	present := setuptest.FakeDisk{"/etc/saru/saru.toml": "[share]\nmode = 'spread'\nnext_hops = ['10.9.0.201', '10.9.0.202']\n"}
	twoLANs := request.ListFlag{"10.9.0.100:80", "192.168.6.100:80"}
	for name, c := range map[string]struct {
		disk setuptest.FakeDisk
		r    request.Request
		// A leading "!" marks a text that must be absent.
		want []string
	}{
		"next hops": {r: withHops(hops...), want: []string{
			"mode      = \"spread\"\nnext_hops = [\"10.9.0.201\", \"10.9.0.202\"]", "path = {}",
			"!mac ", "!backend", "!gather", "!reset_delay", "!sense", "!forward =", "!TO DO", "!--next_hops", "!--mode",
		}},
		"next hops imply the mode": {r: line(func(r *request.Request) { r.Mode, r.NextHops = "", hops }), want: []string{`mode      = "spread"`}},
		"one virtual IP":           {r: withHops(), want: []string{"one director gets all clients of 10.9.0.100", "--next_hops with 2 free", "!next_hops ="}},
		"two virtual IPs":          {r: line(func(r *request.Request) { r.VirtualAddrs = request.ListFlag{"10.9.0.100:80", "10.9.0.101:80"} }), want: []string{"!next_hops"}},
		"three directors":          {r: line(func(r *request.Request) { r.Peers, r.NextHops = request.ListFlag{"10.9.0.3", "10.9.0.4"}, hops }), want: []string{"give --next_hops 6 addresses"}},
		"family without next hops": {r: line(func(r *request.Request) {
			r.VirtualAddrs, r.Servers, r.Interface, r.NextHops = request.ListFlag{"10.9.0.100:80", "[2001:db8::100]:80"}, request.ListFlag{"10.9.0.21", "2001:db8::21"}, "eth0", hops
		}), want: []string{"all clients of 2001:db8::100"}},
		"two LANs": {r: line(func(r *request.Request) {
			r.VirtualAddrs, r.NextHops = twoLANs, request.ListFlag{"192.168.6.201", "10.9.0.201"}
		}), want: []string{
			"\"eth0\"\nmode      = \"spread\"\nnext_hops = [\"10.9.0.201\"]", "\"eth1\"\nmode      = \"spread\"\nnext_hops = [\"192.168.6.201\"]",
		}},
		"fast path":               {r: line(func(r *request.Request) { r.FastPath = "tc" }), want: []string{`fast_path = "tc"`, "!backend"}},
		"proxy":                   {r: line(func(r *request.Request) { r.Servers, r.Target = nil, "local" }), want: []string{"end whenever its address moves", "!--sticky"}},
		"sticky":                  {r: line(func(r *request.Request) { r.IsSticky, r.NextHops = true, hops }), want: []string{`sense     = "src-addr"`}},
		"sticky without next hop": {r: line(func(r *request.Request) { r.IsSticky = true }), want: []string{"--sticky changes nothing", "!sense"}},
		"server's port":           {r: line(func(r *request.Request) { r.Servers = request.ListFlag{"10.9.0.21:8080"} }), want: []string{"since mode spread has no NAT"}},

		"persistence":                  {disk: persistent, r: converted(request.Request{NextHops: hops}), want: []string{"TO DO: a client of tcp 10.9.0.100:80 may meet several", `scheduler "mh"`}},
		"persistence, sticky":          {disk: persistent, r: converted(request.Request{NextHops: hops, IsSticky: true}), want: []string{`sense     = "src-addr"`, "!several real servers"}},
		"persistence without next hop": {disk: persistent, r: converted(request.Request{}), want: []string{`mode      = "spread"`, "!several real servers"}},
		"next hops stay":               {disk: present, r: withHops(hops...), want: []string{"!TO DO"}},
		"next hop is dropped":          {disk: present, r: withHops("10.9.0.201", "10.9.0.203"), want: []string{"TO DO: the new file lacks the next hops 10.9.0.202,"}},

		"default mode":           {r: line(func(r *request.Request) { r.Mode = "" }), want: []string{`mode      = "forward"`, "use --mode spread"}},
		"default mode for proxy": {r: line(func(r *request.Request) { r.Mode, r.Servers, r.Target = "", nil, "local" }), want: []string{`mode      = "single"`, "!spread"}},
		"default mode with NAT": {r: line(func(r *request.Request) {
			r.Mode, r.Servers, r.NATGateway = "", request.ListFlag{"192.168.6.4"}, "192.168.6.1"
		}), want: []string{"[share.inside]", "!spread"}},

		"NAT":                  {disk: old("lb_kind NAT"), r: converted(request.Request{}), want: []string{"error: 10.9.0.21 is behind NAT"}},
		"NAT without gateway":  {disk: old("lb_kind NAT"), r: converted(request.Request{NATGateway: "none"}), want: []string{"error: 10.9.0.21 is behind NAT"}},
		"gateway":              {r: line(func(r *request.Request) { r.NATGateway = "192.168.6.1" }), want: []string{"error: --gateway: LVS-NAT does not work in mode spread"}},
		"full NAT":             {r: line(func(r *request.Request) { r.HasFullNAT = true }), want: []string{"error: --full_nat: in mode spread"}},
		"preference":           {r: line(func(r *request.Request) { r.PreferredDirectors = r.Peers }), want: []string{"error: --prefer"}},
		"database":             {r: line(func(r *request.Request) { r.Servers, r.PrimaryCheck = nil, "/bin/true" }), want: []string{"error: --primary_check"}},
		"another mode":         {r: line(func(r *request.Request) { r.Mode, r.NextHops = "forward", hops }), want: []string{"error: --next_hops: mode forward has none"}},
		"routed":               {r: request.Request{IsRouted: true, NextHops: hops}, want: []string{"error: --next_hops: mode routed has none"}},
		"next hop with a port": {r: withHops("10.9.0.201:80"), want: []string{`error: --next_hops "10.9.0.201:80"`}},
		"real server":          {r: withHops("10.9.0.21"), want: []string{"error: --next_hops 10.9.0.21: is a real server"}},
		"on neither LAN":       {r: line(func(r *request.Request) { r.VirtualAddrs, r.NextHops = twoLANs, request.ListFlag{"10.8.0.1"} }), want: []string{"error: --next_hops 10.8.0.1: is on no LAN"}},
	} {
		files, remarks, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(c.disk), c.r, nil, "/etc/saru")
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

func TestSpreadLineRunsAgainUntilItsNextHopsChange(t *testing.T) {
	s := setuptest.NewSite(t)
	withHops := func(hops ...string) setup.Command {
		c := setup.Command{Request: setuptest.UsualRequest}
		c.Mode, c.NextHops = "spread", hops
		return c
	}
	s.ExpectRefusal(0, withHops("10.97.0.2"), "is a director's own address")
	s.ExpectRefusal(0, withHops("10.97.0.100"), "is in share.addresses too")
	s.ExpectRefusal(0, withHops("2001:db8::1"), "no address of this family")

	line := withHops("10.97.0.201", "10.97.0.202")
	_, err := s.Run(0, line)
	must(t, err)
	first := s.Contents()
	out, err := s.Run(0, line)
	if err != nil || !reflect.DeepEqual(s.Contents(), first) || !strings.Contains(out, "ip route replace 10.97.0.100 nexthop via 10.97.0.201 nexthop via 10.97.0.202\n") {
		t.Errorf("a second run: %v, %q\n%s", err, s.Contents(), out)
	}
	// Without the record, only the files' values tell another line from this one.
	must(t, os.Remove(filepath.Join(s.Dir, write.InputsFileName)))
	s.ExpectRefusal(0, withHops("10.97.0.201", "10.97.0.203"), "--force")
	s.ExpectRefusal(0, withHops(), "--force")
}
