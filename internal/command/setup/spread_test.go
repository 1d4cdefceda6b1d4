package setup

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

func TestSpreadClusterIsSetUp(t *testing.T) {
	line := func(change func(*Request)) Request {
		r := Request{Mode: "spread", VirtualAddrs: ListFlag{"10.9.0.100:80"}, Peers: ListFlag{"10.9.0.3"}, Servers: ListFlag{"10.9.0.21"}}
		change(&r)
		return r
	}
	hops := ListFlag{"10.9.0.201", "10.9.0.202"}
	withHops := func(hops ...string) Request { return line(func(r *Request) { r.NextHops = hops }) }
	old := func(options string) fakeDisk {
		return fakeDisk{"k": "vrrp_instance VI {\ninterface eth0\nvirtual_router_id 51\nvirtual_ipaddress {\n10.9.0.100\n}\n}\n" +
			"virtual_server 10.9.0.100 80 {\nlb_algo rr\nprotocol TCP\n" + options + "\nreal_server 10.9.0.21 80 {\n}\n}\n"}
	}
	persistent := old("lb_kind DR\npersistence_timeout 60")
	converted := func(r Request) Request {
		r.Mode, r.ConvertFrom, r.Peers = "spread", "k", ListFlag{"10.9.0.3"}
		return r
	}
	present := fakeDisk{"/etc/saru/saru.toml": "[share]\nmode = 'spread'\nnext_hops = ['10.9.0.201', '10.9.0.202']\n"}
	twoLANs := ListFlag{"10.9.0.100:80", "192.168.6.100:80"}
	for name, c := range map[string]struct {
		disk fakeDisk
		r    Request
		// A leading "!" marks a text that must be absent.
		want []string
	}{
		"next hops": {r: withHops(hops...), want: []string{
			"mode      = \"spread\"\nnext_hops = [\"10.9.0.201\", \"10.9.0.202\"]", "path = {}",
			"!mac ", "!backend", "!gather", "!reset_delay", "!sense", "!forward =", "!TO DO", "!--next_hops", "!--mode",
		}},
		"next hops imply the mode": {r: line(func(r *Request) { r.Mode, r.NextHops = "", hops }), want: []string{`mode      = "spread"`}},
		"one virtual IP":           {r: withHops(), want: []string{"one director gets all clients of 10.9.0.100", "--next_hops with 2 free", "!next_hops ="}},
		"two virtual IPs":          {r: line(func(r *Request) { r.VirtualAddrs = ListFlag{"10.9.0.100:80", "10.9.0.101:80"} }), want: []string{"!next_hops"}},
		"three directors":          {r: line(func(r *Request) { r.Peers, r.NextHops = ListFlag{"10.9.0.3", "10.9.0.4"}, hops }), want: []string{"give --next_hops 6 addresses"}},
		"family without next hops": {r: line(func(r *Request) {
			r.VirtualAddrs, r.Servers, r.Interface, r.NextHops = ListFlag{"10.9.0.100:80", "[2001:db8::100]:80"}, ListFlag{"10.9.0.21", "2001:db8::21"}, "eth0", hops
		}), want: []string{"all clients of 2001:db8::100"}},
		"two LANs": {r: line(func(r *Request) { r.VirtualAddrs, r.NextHops = twoLANs, ListFlag{"192.168.6.201", "10.9.0.201"} }), want: []string{
			"\"eth0\"\nmode      = \"spread\"\nnext_hops = [\"10.9.0.201\"]", "\"eth1\"\nmode      = \"spread\"\nnext_hops = [\"192.168.6.201\"]",
		}},
		"fast path":               {r: line(func(r *Request) { r.FastPath = "tc" }), want: []string{`fast_path = "tc"`, "!backend"}},
		"proxy":                   {r: line(func(r *Request) { r.Servers, r.Target = nil, "local" }), want: []string{"end whenever its address moves", "!--sticky"}},
		"sticky":                  {r: line(func(r *Request) { r.IsSticky, r.NextHops = true, hops }), want: []string{`sense     = "src-addr"`}},
		"sticky without next hop": {r: line(func(r *Request) { r.IsSticky = true }), want: []string{"--sticky changes nothing", "!sense"}},
		"server's port":           {r: line(func(r *Request) { r.Servers = ListFlag{"10.9.0.21:8080"} }), want: []string{"since mode spread has no NAT"}},

		"persistence":                  {disk: persistent, r: converted(Request{NextHops: hops}), want: []string{"TO DO: a client of tcp 10.9.0.100:80 may meet several", `scheduler "mh"`}},
		"persistence, sticky":          {disk: persistent, r: converted(Request{NextHops: hops, IsSticky: true}), want: []string{`sense     = "src-addr"`, "!several real servers"}},
		"persistence without next hop": {disk: persistent, r: converted(Request{}), want: []string{`mode      = "spread"`, "!several real servers"}},
		"next hops stay":               {disk: present, r: withHops(hops...), want: []string{"!TO DO"}},
		"next hop is dropped":          {disk: present, r: withHops("10.9.0.201", "10.9.0.203"), want: []string{"TO DO: the new file lacks the next hops 10.9.0.202,"}},

		"default mode":           {r: line(func(r *Request) { r.Mode = "" }), want: []string{`mode      = "auto"`, "use --mode spread"}},
		"default mode for proxy": {r: line(func(r *Request) { r.Mode, r.Servers, r.Target = "", nil, "local" }), want: []string{`mode      = "auto"`, "!spread"}},
		"default mode with NAT":  {r: line(func(r *Request) { r.Mode, r.Servers, r.NATGateway = "", ListFlag{"192.168.6.4"}, "192.168.6.1" }), want: []string{"[share.inside]", "!spread"}},

		"NAT":                  {disk: old("lb_kind NAT"), r: converted(Request{}), want: []string{"error: 10.9.0.21 is behind NAT"}},
		"NAT without gateway":  {disk: old("lb_kind NAT"), r: converted(Request{NATGateway: "none"}), want: []string{"error: 10.9.0.21 is behind NAT"}},
		"gateway":              {r: line(func(r *Request) { r.NATGateway = "192.168.6.1" }), want: []string{"error: --gateway: LVS-NAT does not work in mode spread"}},
		"full NAT":             {r: line(func(r *Request) { r.HasFullNAT = true }), want: []string{"error: --full_nat: in mode spread"}},
		"preference":           {r: line(func(r *Request) { r.PreferredDirectors = r.Peers }), want: []string{"error: --prefer"}},
		"database":             {r: line(func(r *Request) { r.Servers, r.PrimaryCheck = nil, "/bin/true" }), want: []string{"error: --primary_check"}},
		"another mode":         {r: line(func(r *Request) { r.Mode, r.NextHops = "auto", hops }), want: []string{"error: --next_hops: mode auto has none"}},
		"routed":               {r: Request{IsRouted: true, NextHops: hops}, want: []string{"error: --next_hops: mode routed has none"}},
		"next hop with a port": {r: withHops("10.9.0.201:80"), want: []string{`error: --next_hops "10.9.0.201:80"`}},
		"real server":          {r: withHops("10.9.0.21"), want: []string{"error: --next_hops 10.9.0.21: is a real server"}},
		"on neither LAN":       {r: line(func(r *Request) { r.VirtualAddrs, r.NextHops = twoLANs, ListFlag{"10.8.0.1"} }), want: []string{"error: --next_hops 10.8.0.1: is on no LAN"}},
	} {
		files, remarks, err := GenerateFiles(t.Context(), newMachine(c.disk), c.r, nil, "/etc/saru")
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
	s := newSite(t)
	withHops := func(hops ...string) Command {
		c := Command{Request: request}
		c.Mode, c.NextHops = "spread", hops
		return c
	}
	s.expectRefusal(0, withHops("10.97.0.2"), "is a director's own address")
	s.expectRefusal(0, withHops("10.97.0.100"), "is in share.addresses too")
	s.expectRefusal(0, withHops("2001:db8::1"), "no address of this family")

	line := withHops("10.97.0.201", "10.97.0.202")
	_, err := s.run(0, line)
	must(t, err)
	first := s.contents()
	out, err := s.run(0, line)
	if err != nil || !reflect.DeepEqual(s.contents(), first) || !strings.Contains(out, "ip route replace 10.97.0.100 nexthop via 10.97.0.201 nexthop via 10.97.0.202\n") {
		t.Errorf("a second run: %v, %q\n%s", err, s.contents(), out)
	}
	// Without the record, only the files' values tell another line from this one.
	must(t, os.Remove(filepath.Join(s.dir, inputsFileName)))
	s.expectRefusal(0, withHops("10.97.0.201", "10.97.0.203"), "--force")
	s.expectRefusal(0, withHops(), "--force")
}
