package setup

import (
	"fmt"
	"strings"
	"testing"
)

func TestNATWithoutGatewayGetsOneOwnerOrARefusal(t *testing.T) {
	const service = "virtual_server 10.9.0.110 80 {\nprotocol TCP\nlb_kind %s\nreal_server 10.9.0.21 80 {\n}\n}\n"
	instance := formatInstance("OUT", "10.9.0.110", "priority 150")
	disk := fakeDisk{
		"nat.conf":      "global_defs {\nlvs_timeouts tcp 7200 soon\nlvs_timeouts udp 60\n}\n" + instance + fmt.Sprintf(service, "NAT"),
		"dr.conf":       instance + fmt.Sprintf(service, "DR"),
		"ldirectord.cf": "virtual=10.9.0.110:80\n\treal=10.9.0.21:80 masq\n",

		"/0.5.0/checkd.toml": "[check.connect-1]\nconnect = {}\n",
		"/old/saru.toml":     "[share]\naddresses = ['10.9.0.110']\n",
	}
	vip, near, inside := ListFlag{"10.9.0.110:80"}, ListFlag{"10.9.0.21"}, ListFlag{"192.168.6.21"}
	const single, fullNAT = `mode = "single"`, "full_nat = true"
	for name, c := range map[string]struct {
		r              Request
		dir, has, lack string
	}{
		"masquerading keepalived": {r: Request{ConvertFrom: "nat.conf", NATGateway: "none"}, has: single, lack: fullNAT},
		"masquerading ldirectord": {r: Request{ConvertFrom: "ldirectord.cf", NATGateway: "none"}, has: single},
		"a cluster that floods":   {r: Request{ConvertFrom: "nat.conf", NATGateway: "none"}, dir: "/old", has: "mac =", lack: single},
		"direct routing":          {r: Request{ConvertFrom: "dr.conf", NATGateway: "none"}, has: "mac =", lack: single},
		"servers without gateway": {r: Request{VirtualAddrs: vip, Servers: near, NATGateway: "none"}, has: "get direct routing", lack: single},
		"timeouts":                {r: Request{ConvertFrom: "nat.conf"}, has: `[timeouts] tcp = '2h0m0s' udp = '1m0s'|"soon" is not taken`, lack: "ipvsadm"},

		"a new cluster":   {r: Request{HasFullNAT: true, VirtualAddrs: vip, Servers: near}, has: single + "|" + fullNAT + "|forward = 'nat'|path = {}", lack: taskPrefix},
		"on the director": {r: Request{HasFullNAT: true, VirtualAddrs: vip, Servers: ListFlag{"10.9.0.2-3"}}, has: fullNAT, lack: "path = {}"},
		"files of 0.5.0":  {r: Request{HasFullNAT: true, VirtualAddrs: vip, Servers: near}, dir: "/0.5.0", has: fullNAT, lack: "path = {}"},
		"behind a router": {r: Request{HasFullNAT: true, VirtualAddrs: vip, Servers: ListFlag{"10.55.0.21:8080"}}, has: fullNAT, lack: taskPrefix},
		"keepalived":      {r: Request{HasFullNAT: true, ConvertFrom: "nat.conf"}, has: fullNAT},
		"ldirectord":      {r: Request{HasFullNAT: true, ConvertFrom: "ldirectord.cf"}, has: fullNAT},
		"a second LAN":    {r: Request{HasFullNAT: true, VirtualAddrs: append(vip, "192.168.6.1"), Servers: inside}, has: `"10.9.0.110", "192.168.6.1 dev eth1"`},
		"no source there": {r: Request{HasFullNAT: true, VirtualAddrs: vip, Servers: inside}, has: "a free one of 192.168.6.0/24", lack: fullNAT},
		"another mode":    {r: Request{HasFullNAT: true, VirtualAddrs: vip, Servers: near, IsRouted: true}, has: "use --mode single", lack: fullNAT},
		"no NAT":          {r: Request{HasFullNAT: true, ConvertFrom: "dr.conf"}, has: "no real server by NAT", lack: fullNAT},
	} {
		c.r.Peers = ListFlag{"10.9.0.3"}
		m := newMachine(disk)
		m.IsImporting = true
		files, remarks, err := GenerateFiles(t.Context(), m, c.r, nil, c.dir)
		all := strings.Join(strings.Fields(fmt.Sprintf("%s %s %v", files, remarks, err)), " ")
		for want := range strings.SplitSeq(c.has, "|") {
			if !strings.Contains(all, want) || c.lack != "" && strings.Contains(all, c.lack) {
				t.Errorf("%s: want %q and not %q in\n%s", name, want, c.lack, all)
			}
		}
	}
}
