package shares_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/transfer"
	"saru/test/lib/fixture/setuptest"
)

func TestGatewayInAnInstanceOfItsOwnMovesWithTheServices(t *testing.T) {
	const service = "virtual_server %s 80 {\nprotocol TCP\nlb_kind NAT\nreal_server %s 80 {\n}\n}\n"
	outside := setuptest.FormatInstance("OUT", "10.9.0.110", "priority 150")
	inside := setuptest.FormatInstance("IN", "192.168.6.1", "interface eth1", "priority 150")
	twoLANs := fmt.Sprintf(service, "10.9.0.110", "192.168.6.21")
	oneLAN := outside + setuptest.FormatInstance("IN", "10.9.0.111", "priority 150") + fmt.Sprintf(service, "10.9.0.110", "10.9.0.21")
	const together, apart = "[[10.9.0.110 192.168.6.1 dev eth1]]", "[[10.9.0.110] [192.168.6.1]]"
	for name, c := range map[string]struct{ text, gateway, want, remark string }{
		"two LANs":             {text: outside + inside + twoLANs, gateway: "", want: together, remark: "now moves with"},
		"the gateway is first": {text: inside + outside + twoLANs, gateway: "", want: together, remark: "now moves with"},
		"no gateway":           {text: outside + inside + twoLANs, gateway: "none", want: apart, remark: ""},
		"another owner":        {text: outside + strings.Replace(inside, "150", "50", 1) + twoLANs, gateway: "", want: apart, remark: "moves apart"},
		"services of its own":  {text: outside + inside + twoLANs + fmt.Sprintf(service, "192.168.6.1", "192.168.6.22"), gateway: "192.168.6.1", want: apart, remark: ""},
		"one LAN":              {text: oneLAN, gateway: "", want: "[[10.9.0.110] [10.9.0.111]]", remark: "moves apart"},
		"one LAN and the flag": {text: oneLAN, gateway: "10.9.0.111", want: "[[10.9.0.110 10.9.0.111]]", remark: "now moves with"},
	} {
		r := setuptest.RequestFrom(t, "d1", "10.9.0.3=d2")
		if c.gateway != "" {
			r.NATGateway = c.gateway
			r.Mode = "single"
		}
		disk := setuptest.FakeDisk{"d1": c.text, "d2": strings.NewReplacer("150", "100", "50", "100").Replace(c.text)}
		files, all, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), r, nil, "/etc/saru")
		must(t, err)
		shares, _ := setuptest.ParseSaruTOML(t, string(files[configdir.SaruFile]))
		var got [][]string
		for _, s := range shares {
			got = append(got, s.Addresses)
		}
		remarks := strings.Join(all, "\n")
		hasRemark := strings.Contains(remarks, "real servers' gateway")
		if fmt.Sprint(got) != c.want || hasRemark != (c.remark != "") || !strings.Contains(remarks, c.remark) || strings.Contains(remarks, setuptest.TaskPrefix) {
			t.Errorf("%s: got %v, want %s and %q in\n%s", name, got, c.want, c.remark, remarks)
		}
		partner := setuptest.NewMachine(setuptest.FakeDisk{machine.KeepalivedPath: disk["d2"]})
		partner.Addresses = []machine.Addr{{Prefix: netip.MustParsePrefix("10.9.0.3/24"), Device: "eth0"}, {Prefix: netip.MustParsePrefix("192.168.6.3/24"), Device: "eth1"}}
		if remarks := transfer.CompareWithOwnConfig(t.Context(), partner, files, "/etc/saru"); len(remarks) > 0 {
			t.Errorf("%s: the import says %v", name, remarks)
		}
	}
}

// keepalived needs an instance for each address family, so a site with both has two gateways.
func TestEachLANsGatewayMovesWithItsServices(t *testing.T) {
	const service = "virtual_server %s 80 {\nprotocol TCP\nlb_kind NAT\nreal_server %s 80 {\n}\n}\n"
	const outside, inside = "priority 150", "priority 150\ninterface eth1"
	services := setuptest.FormatInstance("OUT", "10.9.0.110", outside) + setuptest.FormatInstance("OUT6", "2001:db8::110", outside) +
		fmt.Sprintf(service, "10.9.0.110", "192.168.6.21") + fmt.Sprintf(service, "2001:db8::110", "2001:db8:6::21")
	twoInstances := setuptest.FormatInstance("IN", "192.168.6.1", inside) + setuptest.FormatInstance("IN6", "2001:db8:6::1", inside)
	oneInstance := setuptest.FormatInstance("IN", "192.168.6.1", inside, "virtual_ipaddress_excluded {\n2001:db8:6::1\n}")
	secondUser := setuptest.FormatInstance("MAIL", "10.9.0.111", outside) + fmt.Sprintf(service, "10.9.0.111", "192.168.6.22")
	const paired = "[10.9.0.110 192.168.6.1 dev eth1] [2001:db8::110 2001:db8:6::1 dev eth1]"
	for name, c := range map[string]struct {
		text, gateway, want, apart string
		remarks                    int
	}{
		"no flag":           {text: twoInstances, gateway: "", want: paired, apart: "", remarks: 2},
		"the flag for IPv4": {text: twoInstances, gateway: "192.168.6.1", want: paired, apart: "", remarks: 2},
		"the flag for IPv6": {text: twoInstances, gateway: "2001:db8:6::1", want: paired, apart: "", remarks: 2},
		"one instance":      {text: oneInstance, gateway: "", want: "[10.9.0.110 192.168.6.1 dev eth1 2001:db8:6::1 dev eth1] [2001:db8::110]", apart: "2001:db8:6::1 moves apart from vrrp_instance OUT6", remarks: 2},
		"a second user":     {text: twoInstances + secondUser, gateway: "", want: paired + " [10.9.0.111]", apart: "192.168.6.1 moves apart from vrrp_instance MAIL", remarks: 3},
	} {
		m := setuptest.NewMachine(setuptest.FakeDisk{})
		p := netip.MustParsePrefix
		m.Addresses = []machine.Addr{
			{Prefix: p("10.9.0.2/24"), Device: "eth0"},
			{Prefix: p("2001:db8::2/64"), Device: "eth0"},
			{Prefix: p("192.168.6.2/24"), Device: "eth1"},
			{Prefix: p("192.168.6.4/24"), Device: "eth1"},
			{Prefix: p("2001:db8:6::2/64"), Device: "eth1"},
		}
		file, remarks := setuptest.ConvertKeepalived(t, m, request.Request{NATGateway: c.gateway}, services+c.text)
		shares, _ := setuptest.ParseSaruTOML(t, file)
		var got [][]string
		for _, s := range shares {
			got = append(got, s.Addresses)
		}
		if fmt.Sprint(got) != "["+c.want+"]" || strings.Count(remarks, "real servers' gateway") != c.remarks || !strings.Contains(remarks, c.apart) {
			t.Errorf("%s: got %v, want %s; the remarks are\n%s", name, got, c.want, remarks)
		}
	}
}

// The gateway may be on no instance, or the real servers behind a router.
func TestNamedGatewayMovesWithTheServicesBehindIt(t *testing.T) {
	formatService := func(name, address, server string) string {
		return setuptest.FormatInstance(name, address, "priority 150") +
			fmt.Sprintf("virtual_server %s 80 {\nprotocol TCP\nlb_kind NAT\nreal_server %s 80 {\n}\n}\n", address, server)
	}
	six := formatService("SIX", "2001:db8::110", "2001:db8:6::21")
	near := formatService("NEAR", "10.9.0.110", "192.168.6.21")
	far := formatService("FAR", "10.9.0.111", "192.168.7.21")
	inside := setuptest.FormatInstance("IN", "192.168.6.1", "priority 150", "interface eth1")
	second := formatService("MAIL", "10.9.0.112", "192.168.6.22")
	for name, c := range map[string]struct{ text, want, apart string }{
		"another family":  {text: six + near, want: "[2001:db8::110] [10.9.0.110 192.168.6.1/24 dev eth1]", apart: ""},
		"another network": {text: far + near, want: "[10.9.0.111] [10.9.0.110 192.168.6.1/24 dev eth1]", apart: ""},
		"a router":        {text: six + far, want: "[2001:db8::110] [10.9.0.111 192.168.6.1/24 dev eth1]", apart: ""},
		"an instance":     {text: six + far + inside, want: "[2001:db8::110] [10.9.0.111 192.168.6.1 dev eth1]", apart: ""},
		"a second user":   {text: near + second, want: "[10.9.0.110 192.168.6.1/24 dev eth1] [10.9.0.112]", apart: "moves apart from vrrp_instance MAIL"},
	} {
		m := setuptest.NewMachine(setuptest.FakeDisk{})
		m.Addresses = []machine.Addr{{Prefix: netip.MustParsePrefix("10.9.0.2/24"), Device: "eth0"}, {Prefix: netip.MustParsePrefix("192.168.6.2/24"), Device: "eth1"}}
		file, remarks := setuptest.ConvertKeepalived(t, m, request.Request{Mode: "single", NATGateway: "192.168.6.1"}, c.text)
		shares, _ := setuptest.ParseSaruTOML(t, file)
		var got [][]string
		for _, s := range shares {
			got = append(got, s.Addresses)
		}
		if fmt.Sprint(got) != "["+c.want+"]" || strings.Contains(remarks, "moves apart") != (c.apart != "") || !strings.Contains(remarks, c.apart) {
			t.Errorf("%s: got %v, want %s; the remarks are\n%s", name, got, c.want, remarks)
		}
	}
}

// The imported files do not say which flags have made them.
func TestImportTakesTheGatewayFlagForNoDifference(t *testing.T) {
	const service = "virtual_server 10.9.0.110 80 {\nprotocol TCP\nlb_kind %s\nreal_server %s 80 {\n}\n}\n"
	outside := setuptest.FormatInstance("OUT", "10.9.0.110", "priority 150")
	inside := setuptest.FormatInstance("IN", "192.168.6.1/24", "interface eth1", "priority 150")
	near := outside + fmt.Sprintf(service, "NAT", "192.168.6.21")
	oneLAN := outside + fmt.Sprintf(service, "NAT", "10.9.0.21")
	direct := outside + fmt.Sprintf(service, "DR", "192.168.6.21")
	for name, c := range map[string]struct{ text, onlyInFirst, mode, gateway, want string }{
		"two LANs":             {text: near, onlyInFirst: "", mode: "single", gateway: "192.168.6.1", want: ""},
		"one LAN":              {text: oneLAN, onlyInFirst: "", mode: "single", gateway: "10.9.0.1", want: ""},
		"a router":             {text: outside + fmt.Sprintf(service, "NAT", "192.168.7.21"), onlyInFirst: "", mode: "single", gateway: "192.168.6.1", want: ""},
		"none":                 {text: near, onlyInFirst: "", mode: "flood", gateway: "none", want: ""},
		"none beside an owner": {text: near + inside, onlyInFirst: "", mode: "flood", gateway: "none", want: ""},
		"a clients' address":   {text: near, onlyInFirst: setuptest.FormatInstance("MAIL", "10.9.0.111/24"), mode: "single", gateway: "", want: "in share.addresses;"},
		"both":                 {text: near, onlyInFirst: setuptest.FormatInstance("MAIL", "10.9.0.111/24"), mode: "single", gateway: "192.168.6.1", want: "in share.addresses;"},
		"one LAN, an instance": {text: oneLAN, onlyInFirst: setuptest.FormatInstance("MAIL", "10.9.0.111/24"), mode: "single", gateway: "", want: "in share.addresses;"},
		"no NAT":               {text: direct, onlyInFirst: inside, mode: "single", gateway: "", want: "in share.addresses"},
	} {
		r := request.Request{ConvertFrom: "k", Peers: request.ListFlag{"10.9.0.3"}, Mode: c.mode, NATGateway: c.gateway}
		files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(setuptest.FakeDisk{"k": c.text + c.onlyInFirst}), r, nil, "/etc/saru")
		must(t, err)
		partner := setuptest.NewMachine(setuptest.FakeDisk{machine.KeepalivedPath: c.text})
		partner.Addresses = []machine.Addr{{Prefix: netip.MustParsePrefix("10.9.0.3/24"), Device: "eth0"}, {Prefix: netip.MustParsePrefix("192.168.6.3/24"), Device: "eth1"}}
		remarks := transfer.CompareWithOwnConfig(t.Context(), partner, files, "/etc/saru")
		if len(remarks) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(remarks), c.want) {
			t.Errorf("%s: got %v, want %q", name, remarks, c.want)
		}
	}
}

func TestAddedGatewayIsOnEachDirectorsOwnInterface(t *testing.T) {
	for _, c := range []struct{ server, gateway, want string }{
		{server: "10.9.0.21", gateway: "10.9.0.1", want: "[10.9.0.110 10.9.0.1/24]"},
		// The portable form replaces this name, as long as no override has it.
		{server: "192.168.6.21", gateway: "192.168.6.1", want: "[10.9.0.110 192.168.6.1/24 dev eth1]"},
	} {
		text := setuptest.FormatInstance("OUT", "10.9.0.110") + "virtual_server 10.9.0.110 80 {\nprotocol TCP\nlb_kind NAT\nreal_server " + c.server + " 80 {\n}\n}\n"
		r := setuptest.RequestFrom(t, "d1", "10.9.0.3=d2")
		r.Mode = "single"
		r.NATGateway = c.gateway
		disk := setuptest.FakeDisk{"d1": text, "d2": strings.ReplaceAll(text, "eth0", "ens4")}
		files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), r, nil, "/etc/saru")
		must(t, err)
		s := files.PeekSections().SelectDirector(netip.MustParseAddr("10.9.0.3")).Shares[0]
		if s.Interface != "ens4" || fmt.Sprint(s.Addresses) != c.want {
			t.Errorf("the partner has %v on %s, want %s on ens4", s.Addresses, s.Interface, c.want)
		}
	}
}

func TestNATWithoutGatewayGetsOneOwnerOrARefusal(t *testing.T) {
	const service = "virtual_server 10.9.0.110 80 {\nprotocol TCP\nlb_kind %s\nreal_server 10.9.0.21 80 {\n}\n}\n"
	instance := setuptest.FormatInstance("OUT", "10.9.0.110", "priority 150")
	disk := setuptest.FakeDisk{
		"nat.conf":      "global_defs {\nlvs_timeouts tcp 7200 soon\nlvs_timeouts udp 60\n}\n" + instance + fmt.Sprintf(service, "NAT"),
		"dr.conf":       instance + fmt.Sprintf(service, "DR"),
		"ldirectord.cf": "virtual=10.9.0.110:80\n\treal=10.9.0.21:80 masq\n",

		"/0.5.0/checkd.toml": "[check.connect-1]\nconnect = {}\n",
		"/old/saru.toml":     "[share]\naddresses = ['10.9.0.110']\nmode = 'flood'\n",
	}
	vip, near, inside := request.ListFlag{"10.9.0.110:80"}, request.ListFlag{"10.9.0.21"}, request.ListFlag{"192.168.6.21"}
	const single, fullNAT = `mode = "single"`, "full_nat = true"
	for name, c := range map[string]struct {
		r              request.Request
		dir, has, lack string
	}{
		"masquerading keepalived": {r: request.Request{ConvertFrom: "nat.conf", NATGateway: "none"}, has: single + "|masquerade", lack: fullNAT},
		"masquerading ldirectord": {r: request.Request{ConvertFrom: "ldirectord.cf", NATGateway: "none"}, has: single},
		"a cluster that floods":   {r: request.Request{ConvertFrom: "nat.conf", NATGateway: "none"}, dir: "/old", has: "mac =", lack: single},
		"direct routing":          {r: request.Request{ConvertFrom: "dr.conf", NATGateway: "none"}, has: single, lack: "masquerade"},
		"servers without gateway": {r: request.Request{VirtualAddrs: vip, Servers: near, NATGateway: "none"}, has: "get direct routing", lack: single},
		"timeouts":                {r: request.Request{ConvertFrom: "nat.conf"}, has: `[timeouts] tcp = '2h0m0s' udp = '1m0s'|"soon" is not taken`, lack: "ipvsadm"},

		"a new cluster":   {r: request.Request{HasFullNAT: true, VirtualAddrs: vip, Servers: near}, has: single + "|" + fullNAT + "|forward = 'nat'|path = {}", lack: setuptest.TaskPrefix},
		"on the director": {r: request.Request{HasFullNAT: true, VirtualAddrs: vip, Servers: request.ListFlag{"10.9.0.2-3"}}, has: fullNAT, lack: "path = {}"},
		"files of 0.5.0":  {r: request.Request{HasFullNAT: true, VirtualAddrs: vip, Servers: near}, dir: "/0.5.0", has: fullNAT, lack: "path = {}"},
		"behind a router": {r: request.Request{HasFullNAT: true, VirtualAddrs: vip, Servers: request.ListFlag{"10.55.0.21:8080"}}, has: fullNAT, lack: setuptest.TaskPrefix},
		"keepalived":      {r: request.Request{HasFullNAT: true, ConvertFrom: "nat.conf"}, has: fullNAT},
		"ldirectord":      {r: request.Request{HasFullNAT: true, ConvertFrom: "ldirectord.cf"}, has: fullNAT},
		"a second LAN":    {r: request.Request{HasFullNAT: true, VirtualAddrs: append(vip, "192.168.6.1"), Servers: inside}, has: `"10.9.0.110", "192.168.6.1 dev eth1"`},
		"no source there": {r: request.Request{HasFullNAT: true, VirtualAddrs: vip, Servers: inside}, has: "a free one of 192.168.6.0/24", lack: fullNAT},
		"another mode":    {r: request.Request{HasFullNAT: true, VirtualAddrs: vip, Servers: near, IsRouted: true}, has: "use --mode single", lack: fullNAT},
		"no NAT":          {r: request.Request{HasFullNAT: true, ConvertFrom: "dr.conf"}, has: "no real server by NAT", lack: fullNAT},
	} {
		c.r.Peers = request.ListFlag{"10.9.0.3"}
		m := setuptest.NewMachine(disk)
		m.IsImporting = true
		files, remarks, err := setuptest.GenerateFiles(t.Context(), m, c.r, nil, c.dir)
		all := strings.Join(strings.Fields(fmt.Sprintf("%s %s %v", files, remarks, err)), " ")
		for want := range strings.SplitSeq(c.has, "|") {
			if !strings.Contains(all, want) || c.lack != "" && strings.Contains(all, c.lack) {
				t.Errorf("%s: want %q and not %q in\n%s", name, want, c.lack, all)
			}
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
