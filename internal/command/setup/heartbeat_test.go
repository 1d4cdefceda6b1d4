package setup

import (
	"strings"
	"testing"

	"saru/internal/checkd/loader/keywords"
)

func TestHeartbeatPairIsConverted(t *testing.T) {
	const address = "walter 10.9.0.100"
	for name, c := range map[string]struct {
		cf, resources string
		// want lists texts that the output must contain, or with a leading "!" must not contain.
		want []string
	}{
		"one line over two interfaces": {"", "Walter 10.9.0.100/24/eth0:0/10.9.0.127 IPaddr2::192.168.6.1/255.255.255.128/192.168.6.127 IPv6addr::2001:db8:0:0:0:0:0:1/64/eth0 db", []string{
			`"10.9.0.100/24 label eth0:0 broadcast 10.9.0.127"`, `"192.168.6.1/25 dev eth1 broadcast 192.168.6.127"`, `"2001:db8::1/64"`,
			`mode = "single" local = "owner" prefer = ["walter"]`, `#resources = ["db"]`, "![[share]]",
		}},
		"the prefix of the LAN": {"", address, []string{`["10.9.0.100/24"]`, "failback = true", "!resources ="}},
		"two nodes":             {"", address + " a\nwendy 10.9.0.101 b", []string{`prefer = ["walter"]`, `prefer = ["wendy"]`, `["a"]`, `["b"]`}},
		"no address":            {"", "wendy 389-ds", []string{"addresses = []", `prefer = ["wendy"]`, `#resources = ["389-ds"]`}},
		"unknown node":          {"", "wanda 10.9.0.100", []string{"haresources:1: TO DO: wanda is no node"}},
		"address comes last":    {"", "walter db 10.9.0.100", []string{"haresources:1: the addresses now move before"}},
		"source address":        {"", address + " IPsrcaddr::10.9.0.100 Route::a", []string{"TO DO: IPsrcaddr is not taken", "Route stays", `#resources = ["Route::a"]`}},
		"announcements":         {"", address + " SendArp::10.9.0.100/eth0 SendArp::10.9.0.7/eth0", []string{`resources = ["SendArp::10.9.0.7/eth0"]`}},
		"mon without servers":   {"", address + " mon", []string{`#resources = ["mon"]`}},
		"mail may run twice":    {"", address + " MailTo::root", []string{` resources = ["MailTo::root"]`, "!remove the"}},
		"no failback":           {"Auto_Failback No", address, []string{"failback = false"}},
		"legacy failback":       {"auto_failback legacy", address, []string{"failback = true"}},
		"nice failback":         {"nice_failback on", address, []string{"failback = false"}},
		"bad failback":          {"auto_failback of", address, []string{"failback = true", `ha.cf:3: auto_failback: "of"`}},
		"ucast to itself":       {"ucast eth0 10.9.0.2", address, []string{`join = ["10.9.0.2", "10.9.0.3"]`}},
		"ucast to the peer":     {"ucast eth0 10.9.0.2\nucast eth1 192.168.6.3", address, []string{`join = ["192.168.6.2", "192.168.6.3"]`}},
		"ipfail":                {"deadtime 0.3\nping 10.9.0.254\nrespawn hacluster /usr/lib/heartbeat/ipfail -d", address, []string{`ping = ["10.9.0.254"]`, "!ha.cf:"}},
		"ping without ipfail":   {"ping 10.9.0.254", address, []string{"ha.cf:3: without ipfail"}},
		"ping group":            {"ping_group g 10.9.0.253 10.9.0.254\nrespawn a ipfail", address, []string{`["10.9.0.253", "10.9.0.254"]`, "ha.cf:3: ping_group"}},
		"include":               {"include more.cf", address, []string{"failback = false", "more.cf:2: TO DO: stonith_host", "!secret"}},
		"harmless":              {"deadtime 0.3\nkeepalive 1\nbcast eth0\nautojoin none\ncrm no\nlogfacility none\nuse_logd no", address, []string{"!ha.cf:"}},
		"crossover cable":       {"bcast eth0, eth1", address, []string{"ha.cf:3: the directors no longer talk over eth1", "!over eth0"}},
		"second ucast":          {"ucast eth0 10.9.0.3\nucast eth1 192.168.6.3", address, []string{"ha.cf:4: the directors no longer talk over eth1"}},
		"lost effects":          {"deadping 30\nenv A=b\nlogfacility local0", address, []string{"ha.cf:3: deadping", "ha.cf:4: env", "ha.cf:5: logfacility"}},
		"unknown":               {"dedtime 5", address, []string{"ha.cf:3: dedtime is not taken"}},
	} {
		t.Run(name, func(t *testing.T) {
			d := heartbeatFiles(c.cf, c.resources)
			d["more.cf"] = "auto_failback off\nstonith_host * apc 10.9.0.9 admin secret"
			files, notes, err := GenerateFiles(t.Context(), newMachine(d), Request{ConvertFrom: "ha.cf"}, nil, "/")
			must(t, err)
			got := strings.Join(append(notes, strings.Fields(string(files[saruFileName]))...), " ")
			for _, want := range c.want {
				if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == absent {
					t.Errorf("want %s in\n%s", want, got)
				}
			}
		})
	}
}

func TestEveryNamedDirectiveOfHeartbeatReachesTheNotes(t *testing.T) {
	for place, k := range keywords.All() {
		if place.Block != keywords.HAConf || k.Treatment == keywords.Converted {
			continue
		}
		_, notes, err := GenerateFiles(t.Context(), newMachine(heartbeatFiles(place.Name+" 1", "walter 10.9.0.100")), Request{ConvertFrom: "ha.cf"}, nil, "/")
		must(t, err)
		if isNamed := strings.Count(strings.Join(notes, "\n"), "ha.cf:3: ") == 1; isNamed != (k.Treatment == keywords.Named) {
			t.Errorf("%s: %q", place.Name, notes)
		}
	}
}

func TestHAConfWithoutNodesIsNamed(t *testing.T) {
	d := fakeDisk{"ha.cf": "", "haresources": "walter 10.9.0.100"}
	_, notes, err := GenerateFiles(t.Context(), newMachine(d), Request{ConvertFrom: "ha.cf", Peers: ListFlag{"wendy"}}, nil, "/")
	if must(t, err); !strings.Contains(strings.Join(notes, "\n"), "ha.cf: it names no node") {
		t.Error(notes)
	}
}

func TestUnusableHeartbeatFilesGetATrueMessage(t *testing.T) {
	for _, c := range [][3]string{
		{"", "# nothing\n", "haresources has no virtual IP"},
		{"include ha.cf", "walter 10.9.0.100", "ha.cf:3: more than 64 files"},
		{"", "walter 10.9.0.100/33", "haresources:1: "},
		{"", "walter 10.9.0.100/24/eth0/10.9.0", "haresources:1: "},
	} {
		_, _, err := GenerateFiles(t.Context(), newMachine(heartbeatFiles(c[0], c[1])), Request{ConvertFrom: "ha.cf"}, nil, "/")
		if err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%q: %v", c, err)
		}
	}
}
