package setup

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestGatewayInAnInstanceOfItsOwnMovesWithTheServices(t *testing.T) {
	const service = "virtual_server %s 80 {\nprotocol TCP\nlb_kind NAT\nreal_server %s 80 {\n}\n}\n"
	outside := formatInstance("OUT", "10.9.0.110", "priority 150")
	inside := formatInstance("IN", "192.168.6.1", "interface eth1", "priority 150")
	twoLANs := fmt.Sprintf(service, "10.9.0.110", "192.168.6.21")
	oneLAN := outside + formatInstance("IN", "10.9.0.111", "priority 150") + fmt.Sprintf(service, "10.9.0.110", "10.9.0.21")
	const together, apart = "[[10.9.0.110 192.168.6.1 dev eth1]]", "[[10.9.0.110] [192.168.6.1]]"
	for name, c := range map[string]struct{ text, gateway, want, remark string }{
		"two LANs":             {outside + inside + twoLANs, "", together, "now moves with"},
		"the gateway is first": {inside + outside + twoLANs, "", together, "now moves with"},
		"no gateway":           {outside + inside + twoLANs, "none", apart, ""},
		"another owner":        {outside + strings.Replace(inside, "150", "50", 1) + twoLANs, "", apart, "moves apart"},
		"services of its own":  {outside + inside + twoLANs + fmt.Sprintf(service, "192.168.6.1", "192.168.6.22"), "192.168.6.1", apart, ""},
		"one LAN":              {oneLAN, "", "[[10.9.0.110] [10.9.0.111]]", "moves apart"},
		"one LAN and the flag": {oneLAN, "10.9.0.111", "[[10.9.0.110 10.9.0.111]]", "now moves with"},
	} {
		r := requestFrom(t, "d1", "10.9.0.3=d2")
		if c.gateway != "" {
			r.NATGateway = c.gateway
			r.Mode = "single"
		}
		disk := fakeDisk{"d1": c.text, "d2": strings.NewReplacer("150", "100", "50", "100").Replace(c.text)}
		files, all, err := GenerateFiles(t.Context(), newMachine(disk), r, nil, "/etc/saru")
		must(t, err)
		shares, _ := parseSaruTOML(t, string(files[saruFileName]))
		var got [][]string
		for _, s := range shares {
			got = append(got, s.Addresses)
		}
		remarks := strings.Join(all, "\n")
		hasRemark := strings.Contains(remarks, "real servers' gateway")
		if fmt.Sprint(got) != c.want || hasRemark != (c.remark != "") || !strings.Contains(remarks, c.remark) || strings.Contains(remarks, taskPrefix) {
			t.Errorf("%s: got %v, want %s and %q in\n%s", name, got, c.want, c.remark, remarks)
		}
		partner := newMachine(fakeDisk{keepalivedConfigPath: disk["d2"]})
		partner.addresses = []interfaceAddr{{netip.MustParsePrefix("10.9.0.3/24"), "eth0"}, {netip.MustParsePrefix("192.168.6.3/24"), "eth1"}}
		if remarks := partner.compareWithOwnConfig(t.Context(), files, "/etc/saru"); len(remarks) > 0 {
			t.Errorf("%s: the import says %v", name, remarks)
		}
	}
}

// keepalived needs an instance for each address family, so a site with both has two gateways.
func TestEachLANsGatewayMovesWithItsServices(t *testing.T) {
	const service = "virtual_server %s 80 {\nprotocol TCP\nlb_kind NAT\nreal_server %s 80 {\n}\n}\n"
	const outside, inside = "priority 150", "priority 150\ninterface eth1"
	services := formatInstance("OUT", "10.9.0.110", outside) + formatInstance("OUT6", "2001:db8::110", outside) +
		fmt.Sprintf(service, "10.9.0.110", "192.168.6.21") + fmt.Sprintf(service, "2001:db8::110", "2001:db8:6::21")
	twoInstances := formatInstance("IN", "192.168.6.1", inside) + formatInstance("IN6", "2001:db8:6::1", inside)
	oneInstance := formatInstance("IN", "192.168.6.1", inside, "virtual_ipaddress_excluded {\n2001:db8:6::1\n}")
	secondUser := formatInstance("MAIL", "10.9.0.111", outside) + fmt.Sprintf(service, "10.9.0.111", "192.168.6.22")
	const paired = "[10.9.0.110 192.168.6.1 dev eth1] [2001:db8::110 2001:db8:6::1 dev eth1]"
	for name, c := range map[string]struct {
		text, gateway, want, apart string
		remarks                    int
	}{
		"no flag":           {twoInstances, "", paired, "", 2},
		"the flag for IPv4": {twoInstances, "192.168.6.1", paired, "", 2},
		"the flag for IPv6": {twoInstances, "2001:db8:6::1", paired, "", 2},
		"one instance":      {oneInstance, "", "[10.9.0.110 192.168.6.1 dev eth1 2001:db8:6::1 dev eth1] [2001:db8::110]", "2001:db8:6::1 moves apart from vrrp_instance OUT6", 2},
		"a second user":     {twoInstances + secondUser, "", paired + " [10.9.0.111]", "192.168.6.1 moves apart from vrrp_instance MAIL", 3},
	} {
		m := newMachine(fakeDisk{})
		p := netip.MustParsePrefix
		m.addresses = []interfaceAddr{
			{p("10.9.0.2/24"), "eth0"},
			{p("2001:db8::2/64"), "eth0"},
			{p("192.168.6.2/24"), "eth1"},
			{p("192.168.6.4/24"), "eth1"},
			{p("2001:db8:6::2/64"), "eth1"},
		}
		file, remarks := convertKeepalived(t, m, Request{NATGateway: c.gateway}, services+c.text)
		shares, _ := parseSaruTOML(t, file)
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
		return formatInstance(name, address, "priority 150") +
			fmt.Sprintf("virtual_server %s 80 {\nprotocol TCP\nlb_kind NAT\nreal_server %s 80 {\n}\n}\n", address, server)
	}
	six := formatService("SIX", "2001:db8::110", "2001:db8:6::21")
	near := formatService("NEAR", "10.9.0.110", "192.168.6.21")
	far := formatService("FAR", "10.9.0.111", "192.168.7.21")
	inside := formatInstance("IN", "192.168.6.1", "priority 150", "interface eth1")
	second := formatService("MAIL", "10.9.0.112", "192.168.6.22")
	for name, c := range map[string]struct{ text, want, apart string }{
		"another family":  {six + near, "[2001:db8::110] [10.9.0.110 192.168.6.1/24 dev eth1]", ""},
		"another network": {far + near, "[10.9.0.111] [10.9.0.110 192.168.6.1/24 dev eth1]", ""},
		"a router":        {six + far, "[2001:db8::110] [10.9.0.111 192.168.6.1/24 dev eth1]", ""},
		"an instance":     {six + far + inside, "[2001:db8::110] [10.9.0.111 192.168.6.1 dev eth1]", ""},
		"a second user":   {near + second, "[10.9.0.110 192.168.6.1/24 dev eth1] [10.9.0.112]", "moves apart from vrrp_instance MAIL"},
	} {
		m := newMachine(fakeDisk{})
		m.addresses = []interfaceAddr{{netip.MustParsePrefix("10.9.0.2/24"), "eth0"}, {netip.MustParsePrefix("192.168.6.2/24"), "eth1"}}
		file, remarks := convertKeepalived(t, m, Request{Mode: "single", NATGateway: "192.168.6.1"}, c.text)
		shares, _ := parseSaruTOML(t, file)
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
	outside := formatInstance("OUT", "10.9.0.110", "priority 150")
	inside := formatInstance("IN", "192.168.6.1/24", "interface eth1", "priority 150")
	near := outside + fmt.Sprintf(service, "NAT", "192.168.6.21")
	oneLAN := outside + fmt.Sprintf(service, "NAT", "10.9.0.21")
	direct := outside + fmt.Sprintf(service, "DR", "192.168.6.21")
	for name, c := range map[string]struct{ text, onlyInFirst, mode, gateway, want string }{
		"two LANs":             {near, "", "single", "192.168.6.1", ""},
		"one LAN":              {oneLAN, "", "single", "10.9.0.1", ""},
		"a router":             {outside + fmt.Sprintf(service, "NAT", "192.168.7.21"), "", "single", "192.168.6.1", ""},
		"none":                 {near, "", "flood", "none", ""},
		"none beside an owner": {near + inside, "", "flood", "none", ""},
		"a clients' address":   {near, formatInstance("MAIL", "10.9.0.111/24"), "single", "", "in share.addresses;"},
		"both":                 {near, formatInstance("MAIL", "10.9.0.111/24"), "single", "192.168.6.1", "in share.addresses;"},
		"one LAN, an instance": {oneLAN, formatInstance("MAIL", "10.9.0.111/24"), "single", "", "in share.addresses;"},
		"no NAT":               {direct, inside, "single", "", "in share.addresses"},
	} {
		r := Request{ConvertFrom: "k", Peers: ListFlag{"10.9.0.3"}, Mode: c.mode, NATGateway: c.gateway}
		files, _, err := GenerateFiles(t.Context(), newMachine(fakeDisk{"k": c.text + c.onlyInFirst}), r, nil, "/etc/saru")
		must(t, err)
		partner := newMachine(fakeDisk{keepalivedConfigPath: c.text})
		partner.addresses = []interfaceAddr{{netip.MustParsePrefix("10.9.0.3/24"), "eth0"}, {netip.MustParsePrefix("192.168.6.3/24"), "eth1"}}
		remarks := partner.compareWithOwnConfig(t.Context(), files, "/etc/saru")
		if len(remarks) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(remarks), c.want) {
			t.Errorf("%s: got %v, want %q", name, remarks, c.want)
		}
	}
}

func TestAddedGatewayIsOnEachDirectorsOwnInterface(t *testing.T) {
	for _, c := range []struct{ server, gateway, want string }{
		{"10.9.0.21", "10.9.0.1", "[10.9.0.110 10.9.0.1/24]"},
		// The portable form replaces this name, as long as no override has it.
		{"192.168.6.21", "192.168.6.1", "[10.9.0.110 192.168.6.1/24 dev eth1]"},
	} {
		text := formatInstance("OUT", "10.9.0.110") + "virtual_server 10.9.0.110 80 {\nprotocol TCP\nlb_kind NAT\nreal_server " + c.server + " 80 {\n}\n}\n"
		r := requestFrom(t, "d1", "10.9.0.3=d2")
		r.Mode = "single"
		r.NATGateway = c.gateway
		disk := fakeDisk{"d1": text, "d2": strings.ReplaceAll(text, "eth0", "ens4")}
		files, _, err := GenerateFiles(t.Context(), newMachine(disk), r, nil, "/etc/saru")
		must(t, err)
		s := peekConversion(files[saruFileName]).selectDirector(netip.MustParseAddr("10.9.0.3")).shares[0]
		if s.Interface != "ens4" || fmt.Sprint(s.Addresses) != c.want {
			t.Errorf("the partner has %v on %s, want %s on ens4", s.Addresses, s.Interface, c.want)
		}
	}
}
