package setup_test

import (
	"strings"
	"testing"

	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/config"
	"saru/test/lib/fixture/setuptest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestFilesAreGeneratedFromFlagsAndOldConfigurations(t *testing.T) {
	vip, peer, k, flood := request.ListFlag{"10.9.0.100:80"}, request.ListFlag{"wendy"}, request.Request{ConvertFrom: "k"}, request.Request{ConvertFrom: "k", Mode: "flood"}
	for name, c := range map[string]struct {
		disk    setuptest.FakeDisk
		r       request.Request
		answers string
		// want lists texts that the output must contain, or with a leading "!" must not
		// contain.
		want []string
	}{
		"flags": {r: request.Request{VirtualAddrs: vip, Peers: peer, Servers: request.ListFlag{"10.9.0.21-22"}}, want: []string{
			`join = ["10.9.0.2", "10.9.0.3"]`, `interface = "eth0" mode = "forward"`, "10.9.0.21-22", "connect", "!peers", "!target", "!inside",
			"[check.path] path = {}", "check = ['connect-1', 'path']", "!is new", `expect = ["syncd", "checkd"]`,
		}},
		"no servers":       {r: request.Request{VirtualAddrs: vip, Peers: peer}, want: []string{`target = "local" services = ["10.9.0.100:80"]`, "![sync]", "--target ipvs"}},
		"another checker":  {r: request.Request{VirtualAddrs: vip, Peers: peer, Target: "ipvs"}, want: []string{"The directors and the key are those of saru.toml", "!peers", `expect = ["syncd"]`, "!checkd"}},
		"own among peers":  {r: request.Request{VirtualAddrs: vip, Peers: request.ListFlag{"10.9.0.3", "192.168.6.2", "wendy"}}, want: []string{`join = ["10.9.0.3", "192.168.6.2"]`}},
		"text stays text":  {r: request.Request{VirtualAddrs: vip, Peers: peer, ClusterName: "a\",\nb"}, want: []string{`name = "a\",\nb"`}},
		"answers":          {answers: "10.9.0.100:80\n10.9.0.21, 10.9.0.22\n 10.9.0.4\u00a0wendy\r\n", want: []string{`"10.9.0.2", "10.9.0.3", "10.9.0.4"`, "10.9.0.22"}},
		"suggested source": {disk: setuptest.FakeDisk{"/etc/keepalived/keepalived.conf": setuptest.VRRPInstance}, answers: "\n", want: []string{"203.0.113.7", `target = "local"`}},
		"NAT on one LAN": {r: request.Request{VirtualAddrs: vip, Peers: peer, Servers: request.ListFlag{"10.9.0.21"}, NATGateway: "10.9.0.101"}, want: []string{
			`networks = ["10.9.0.21/32"]`, "'nat'", "!path",
		}},
		"director as real server": {r: request.Request{VirtualAddrs: vip, Peers: peer, Servers: request.ListFlag{"10.9.0.3", "10.9.0.21"}}, want: []string{
			"10.9.0.3 is both a director and a real server", "!path = {}",
		}},
		"director as real server on another LAN": {r: request.Request{VirtualAddrs: vip, Peers: peer, Servers: request.ListFlag{"192.168.6.2-3"}}, want: []string{
			"192.168.6.2 is both a director and a real server", "!path = {}",
		}},
		"converted servers get a path check": {disk: setuptest.FakeDisk{"k": setuptest.VRRPInstance + setuptest.VirtualServer}, r: k, want: []string{"check = ['path']", "the path check is new"}},
		"converted UDP service gets no path check": {
			disk: setuptest.FakeDisk{"k": setuptest.VRRPInstance + strings.Replace(setuptest.VirtualServer, "TCP", "UDP", 1)}, r: k, want: []string{"'udp'", "!path = {}"},
		},
		"converted service on all ports gets no path check": {
			disk: setuptest.FakeDisk{"k": setuptest.VRRPInstance + strings.ReplaceAll(setuptest.VirtualServer, " 80 {", " 0 {\npersistence_timeout 60")}, r: k, want: []string{"persistent", "!path = {}"},
		},
		"converted server behind a router gets no path check": {
			disk: setuptest.FakeDisk{"k": setuptest.VRRPInstance + strings.NewReplacer("DR", "TUN", "10.9.0.21", "172.30.0.21").Replace(setuptest.VirtualServer)}, r: k,
			want: []string{"172.30.0.21 is behind a router", "!path = {}"},
		},
		"keepalived": {disk: setuptest.FakeDisk{"k": setuptest.VRRPInstance + "include more", "more": setuptest.VirtualServer}, r: flood, want: []string{
			`join = ["192.168.6.2", "192.168.6.3"]`, `id = 2 addresses = ["203.0.113.7"] interface = "eth2"`,
			`[legacy] interface = "eth1" group = "224.0.0.81:8848" syncid = 51`, "k:19: in mode flood notify_master is a comment", `#master = "/bin/master"`, "10.9.0.21", "!secret",
		}},
		"one at a time": {disk: setuptest.HeartbeatFiles("auto_failback off", setuptest.Resources), r: request.Request{ConvertFrom: "ha.cf", Mode: "single"}, want: []string{
			`prefer = ["walter"] failback = false`, "!mac =",
		}},
		"heartbeat": {disk: setuptest.HeartbeatFiles("ping 10.9.0.254", setuptest.Resources), r: request.Request{ConvertFrom: "haresources", Mode: "flood"}, want: []string{
			`join = ["10.9.0.2", "10.9.0.3"]`, `ping = ["10.9.0.254"]`, `addresses = ["10.9.0.100"] interface = "eth0"`,
			`[share.inside] interface = "eth1" address = "192.168.6.1"`, `["192.168.6.0/24", "192.168.7.5/32"]`, "haresources:1: TO DO: the resources are a comment",
			`#resources = ["db::root::secret"]`,
		}},
		"resources follow their address": {disk: setuptest.HeartbeatFiles("", "walter 10.9.0.100 a\nwendy 203.0.113.7/24/eth2 web::1 c\nwendy 10.9.0.101 d"), r: request.Request{ConvertFrom: "ha.cf", Mode: "flood"}, want: []string{
			`#resources = ["a", "d"] timeout = "10m" [[share]] id = 2`, `#resources = ["web::1", "c"]`, "haresources:3: this line's resources now follow",
		}},
		"script_user": {disk: setuptest.FakeDisk{"k": "global_defs {\nscript_user nobody\n}\n" + setuptest.VRRPInstance}, r: k, want: []string{`user = "nobody"`}},
		"two paths to one peer": {disk: setuptest.HeartbeatFiles("ucast eth1 192.168.6.3\nucast eth0 10.9.0.3", setuptest.Resources), r: request.Request{ConvertFrom: "ha.cf"}, want: []string{
			`join = ["192.168.6.2", "192.168.6.3"]`,
		}},
		"VRRP on two LANs": {disk: setuptest.FakeDisk{"k": setuptest.VRRPInstance + "vrrp_instance B {\ninterface eth1\nunicast_peer {\n10.9.0.3\n}\n}"}, r: k, want: []string{
			`join = ["192.168.6.2", "192.168.6.3"]`, "k:23: unicast_peer is not taken",
		}},
		"link-local address": {disk: setuptest.FakeDisk{"k": strings.Replace(setuptest.VRRPInstance, "203.0.113.7 dev eth2", "}\nvirtual_ipaddress_excluded {\nfe80::1/64\n2001:db8::1", 1)}, r: flood, want: []string{
			`["10.9.0.100", "2001:db8::1"]`, "k:19: TO DO: fe80::1 is not taken",
		}},
		"network of the virtual IP alone": {disk: setuptest.FakeDisk{"k": strings.Replace(setuptest.VRRPInstance, "113.7", "113.7/28", 1)}, r: flood, want: []string{
			"route to 203.0.113.0/28", "!route to 10.9",
		}},
		"check from this director": {disk: setuptest.FakeDisk{"k": setuptest.VRRPInstance + strings.Replace(setuptest.VirtualServer, "}", "TCP_CHECK {\nbindto 10.9.0.2\n}\n}", 1)}, r: k, want: []string{
			"!source =", "source 10.9.0.2 is not taken",
		}},
		"global effects": {disk: setuptest.FakeDisk{"k": "net_namespace a\nglobal_defs {\nvrrp_notify_fifo /f\nstartup_script /s\n}\n" + setuptest.VRRPInstance}, r: k, want: []string{
			"k:1: TO DO: net_namespace", "k:3: TO DO: vrrp_notify_fifo", "k:4: TO DO: startup_script",
		}},
		"priorities":            {r: request.Request{VirtualAddrs: vip, Peers: peer, Mode: "single", Target: "ipvs"}, want: []string{"set share.prefer"}},
		"services without IPVS": {disk: setuptest.FakeDisk{"k": setuptest.VRRPInstance + setuptest.VirtualServer}, r: request.Request{ConvertFrom: "k", Target: request.TargetLocal}, want: []string{"services are not taken"}},
		"include in ha.cf":      {disk: setuptest.HeartbeatFiles("include more", setuptest.Resources), r: request.Request{ConvertFrom: "ha.cf"}, want: []string{"ha.cf:3: TO DO: include is not"}},
		"masquerade":            {disk: setuptest.HeartbeatFiles("", ""), r: request.Request{ConvertFrom: "www.cf", Peers: peer, NATGateway: request.None}, want: []string{`["10.9.0.100"]`, "!inside"}},
	} {
		t.Run(name, func(t *testing.T) {
			files, all, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(c.disk), c.r, setuptest.DialogWithAnswers(c.answers), "/etc/saru")
			must(t, err)
			for _, name := range files.Names() {
				all = append(all, strings.Fields(string(files[name]))...)
			}
			got := strings.Join(all, " ")
			for _, want := range c.want {
				if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == absent {
					t.Errorf("want %s in\n%s", want, got)
				}
			}
		})
	}
}

func TestGenerateFilesErrorsNameTheRemedy(t *testing.T) {
	vip, peer, ha := request.ListFlag{"10.9.0.100"}, request.ListFlag{"wendy"}, request.Request{ConvertFrom: "ha.cf"}
	for _, c := range []struct {
		disk setuptest.FakeDisk
		r    request.Request
		want string
	}{
		{disk: setuptest.FakeDisk{"/etc/ha.d/ha.cf": ""}, r: request.Request{}, want: "--from /etc/ha.d/ha.cf"},
		{disk: nil, r: request.Request{ConvertFrom: "nothing"}, want: "name a keepalived.conf"},
		{disk: nil, r: request.Request{ConvertFrom: machine.KernelTable}, want: "has no virtual IP"},
		{disk: setuptest.FakeDisk{"k": setuptest.FormatInstance("A", "VIP")}, r: request.Request{ConvertFrom: "k"}, want: `k:5: "VIP" is not taken`},
		{disk: nil, r: request.Request{VirtualAddrs: vip}, want: "--peers"},
		{disk: nil, r: request.Request{VirtualAddrs: vip, Peers: request.ListFlag{"wnedy"}}, want: `"wnedy" is not`},
		{disk: nil, r: request.Request{VirtualAddrs: request.ListFlag{"10.9.0.300"}, Peers: peer}, want: "not an IP address"},
		{disk: nil, r: request.Request{VirtualAddrs: request.ListFlag{"10.8.0.100"}, Peers: peer}, want: "--interface"},
		{disk: nil, r: request.Request{VirtualAddrs: vip, Peers: peer, Servers: peer}, want: "--address 10.9.0.100:80"},
		{disk: nil, r: request.Request{VirtualAddrs: vip, Peers: peer, NATGateway: "x"}, want: "--gateway"},
		{disk: setuptest.HeartbeatFiles("crm respawn", setuptest.Resources), r: ha, want: "ha.cf:3: Pacemaker"},
		{disk: setuptest.HeartbeatFiles("", "walter 10.9.0.100 ldirectord::www"), r: request.Request{ConvertFrom: "ha.cf", Mode: "flood"}, want: "--gateway"},
		{disk: setuptest.HeartbeatFiles("", "walter 10.9.0.100 ldirectord::gone"), r: ha, want: "haresources:1: cannot read"},
		{disk: setuptest.HeartbeatFiles("", "\nwalter 10.9.0.1000"), r: ha, want: "haresources:2:"},
	} {
		_, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(c.disk), c.r, nil, "/etc/saru")
		if config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %s", c.r, err, c.want)
		}
	}
}
