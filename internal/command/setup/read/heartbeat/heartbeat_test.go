package heartbeat_test

import (
	"strings"
	"testing"
	"time"

	"saru/internal/checkd/loader/keywords"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
)

func TestHeartbeatPairIsConverted(t *testing.T) {
	const address = "walter 10.9.0.100"
	for name, c := range map[string]struct {
		cf, resources string
		// want lists texts that the output must contain, or with a leading "!" must not contain.
		want []string
	}{
		"one line over two interfaces": {cf: "", resources: "Walter 10.9.0.100/24/eth0:0/10.9.0.127 IPaddr2::192.168.6.1/255.255.255.128/192.168.6.127 IPv6addr::2001:db8:0:0:0:0:0:1/64/eth0 db", want: []string{
			`"10.9.0.100/24 label eth0:0 broadcast 10.9.0.127"`, `"192.168.6.1/25 dev eth1 broadcast 192.168.6.127"`, `"2001:db8::1/64"`,
			`mode = "single" local = "owner" prefer = ["walter"]`, `#resources = ["db"]`, "![[share]]",
		}},
		"the prefix of the LAN": {cf: "", resources: address, want: []string{`["10.9.0.100/24"]`, "failback = true", "!resources ="}},
		"repeated slashes":      {cf: "bcast eth0", resources: "walter IPaddr::10.9.0.110//8//eth0:10", want: []string{`"10.9.0.110/8 label eth0:10`}},
		"two nodes":             {cf: "", resources: address + " a\nwendy 10.9.0.101 b", want: []string{`prefer = ["walter"]`, `prefer = ["wendy"]`, `["a"]`, `["b"]`}},
		"no address":            {cf: "", resources: "wendy 389-ds", want: []string{"addresses = []", `prefer = ["wendy"]`, `#resources = ["389-ds"]`}},
		"unknown node":          {cf: "", resources: "wanda 10.9.0.100", want: []string{"haresources:1: TO DO: wanda is no node"}},
		"address comes last":    {cf: "", resources: "walter db 10.9.0.100", want: []string{"haresources:1: the addresses now move before"}},
		"source address":        {cf: "", resources: address + " IPsrcaddr::10.9.0.100 Route::a", want: []string{"TO DO: IPsrcaddr is not taken", "Route stays", `#resources = ["Route::a"]`}},
		"announcements":         {cf: "", resources: address + " SendArp::10.9.0.100/eth0 SendArp::10.9.0.7/eth0", want: []string{`resources = ["SendArp::10.9.0.7/eth0"]`}},
		"mon without servers":   {cf: "", resources: address + " mon", want: []string{`#resources = ["mon"]`}},
		"mail may run twice":    {cf: "", resources: address + " MailTo::root", want: []string{` resources = ["MailTo::root"]`, "!remove the"}},
		"no failback":           {cf: "Auto_Failback No", resources: address, want: []string{"failback = false"}},
		"legacy failback":       {cf: "auto_failback legacy", resources: address, want: []string{"failback = true"}},
		"nice failback":         {cf: "nice_failback on", resources: address, want: []string{"failback = false"}},
		"bad failback":          {cf: "auto_failback of", resources: address, want: []string{"failback = true", `ha.cf:3: auto_failback: "of"`}},
		"ucast to itself":       {cf: "ucast eth0 10.9.0.2", resources: address, want: []string{`join = ["10.9.0.2", "10.9.0.3"]`}},
		"ucast to the peer":     {cf: "ucast eth0 10.9.0.2\nucast eth1 192.168.6.3", resources: address, want: []string{`join = ["192.168.6.2", "192.168.6.3"]`}},
		"ipfail":                {cf: "deadtime 0.3\nping 10.9.0.254\nrespawn hacluster /usr/lib/heartbeat/ipfail -d", resources: address, want: []string{`ping = ["10.9.0.254"]`, "!ha.cf:"}},
		"ping without ipfail":   {cf: "ping 10.9.0.254", resources: address, want: []string{"ha.cf:3: without ipfail"}},
		"ping group":            {cf: "ping_group g 10.9.0.253 10.9.0.254\nrespawn a ipfail", resources: address, want: []string{`["10.9.0.253", "10.9.0.254"]`, "ha.cf:3: ping_group"}},
		"include":               {cf: "include more.cf", resources: address, want: []string{"failback = false", "more.cf:2: stonith_host", "!secret"}},
		"harmless":              {cf: "deadtime 0.3\nkeepalive 1\nbcast eth0\nautojoin none\ncrm no\nlogfacility none\nuse_logd no", resources: address, want: []string{"!ha.cf:"}},
		"crossover cable":       {cf: "bcast eth0, eth1", resources: address, want: []string{"ha.cf:3: the directors no longer talk over eth1", "!over eth0"}},
		"cable and resources":   {cf: "bcast eth0, eth1", resources: address + " db", want: []string{"ha.cf:3: TO DO: the directors no longer talk over eth1"}},
		"second ucast":          {cf: "ucast eth0 10.9.0.3\nucast eth1 192.168.6.3", resources: address, want: []string{"ha.cf:4: the directors no longer talk over eth1"}},
		"lost effects":          {cf: "deadping 30\nenv A=b\nlogfacility local0", resources: address, want: []string{"ha.cf:3: deadping", "ha.cf:4: env", "ha.cf:5: logfacility"}},
		"unknown":               {cf: "dedtime 5", resources: address, want: []string{"ha.cf:3: dedtime is not taken"}},
	} {
		t.Run(name, func(t *testing.T) {
			d := setuptest.HeartbeatFiles(c.cf, c.resources)
			d["more.cf"] = "auto_failback off\nstonith_host * apc 10.9.0.9 admin secret"
			files, notes, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(d), request.Request{ConvertFrom: "ha.cf"}, nil, "/")
			must(t, err)
			got := strings.Join(append(notes, strings.Fields(string(files[configdir.SaruFile]))...), " ")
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
		_, notes, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(setuptest.HeartbeatFiles(place.Name+" 1", "walter 10.9.0.100")), request.Request{ConvertFrom: "ha.cf"}, nil, "/")
		must(t, err)
		if isNamed := strings.Count(strings.Join(notes, "\n"), "ha.cf:3: ") == 1; isNamed != (k.Treatment == keywords.Named) {
			t.Errorf("%s: %q", place.Name, notes)
		}
	}
}

func TestHAConfWithoutNodesIsNamed(t *testing.T) {
	d := setuptest.FakeDisk{"ha.cf": "", "haresources": "walter 10.9.0.100"}
	_, notes, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(d), request.Request{ConvertFrom: "ha.cf", Peers: request.ListFlag{"wendy"}}, nil, "/")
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
		_, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(setuptest.HeartbeatFiles(c[0], c[1])), request.Request{ConvertFrom: "ha.cf"}, nil, "/")
		if err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%q: %v", c, err)
		}
	}
}

// Resources run on one director, so the others must not get clients that need them.
func TestResourcesGetModeSingleOrARemark(t *testing.T) {
	const apache = "walter 10.9.0.100/24/eth0 Filesystem::/dev/sdb1::/srv::ext4 apache2\n"
	for name, c := range map[string]struct {
		resources, mode           string
		wantsSingle, wantsWarning bool
	}{
		"the directors answer":   {resources: apache, mode: "", wantsSingle: true, wantsWarning: false},
		"another mode is named":  {resources: apache, mode: "flood", wantsSingle: false, wantsWarning: true},
		"there are real servers": {resources: setuptest.Resources, mode: "", wantsSingle: true, wantsWarning: false},
		"only an address":        {resources: "walter 10.9.0.100/24/eth0\n", mode: "", wantsSingle: true, wantsWarning: false},
	} {
		files, remarks, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(setuptest.HeartbeatFiles("", c.resources)), request.Request{ConvertFrom: "ha.cf", Mode: c.mode}, nil, "/etc/saru")
		must(t, err)
		isSingle, warns := strings.Contains(string(files[configdir.SaruFile]), `"single"`), strings.Contains(strings.Join(remarks, "\n"), "use --mode single")
		if isSingle != c.wantsSingle || warns != c.wantsWarning {
			t.Errorf("%s:\n%s\n%q", name, files[configdir.SaruFile], remarks)
		}
	}
}

func TestConvertedResourcesGetTimeForARecovery(t *testing.T) {
	for _, resource := range []string{"mysql", "Delay::40"} {
		m := setuptest.NewMachine(setuptest.HeartbeatFiles("", "walter 10.9.0.100/24/eth0 "+resource))
		files, _, err := setuptest.GenerateFiles(t.Context(), m, request.Request{ConvertFrom: "ha.cf"}, nil, "/etc/saru")
		must(t, err)
		if shares, _ := setuptest.ParseSaruTOML(t, string(files[configdir.SaruFile])); shares[0].Notify.Timeout.Std() != 10*time.Minute {
			t.Errorf("%s", files[configdir.SaruFile])
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestFencedResourcesAreNotConverted(t *testing.T) {
	for _, line := range []string{"stonith apcmaster /etc/ha.d/apc.cf", "Stonith_Host * apc 10.9.0.9 admin secret"} {
		for resource, stops := range map[string]bool{"Filesystem::/dev/sdb::/srv": true, "MailTo::root": false, "ldirectord::www": false} {
			d := setuptest.HeartbeatFiles(line, "walter 10.9.0.100 192.168.6.1 "+resource)
			files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(d), request.Request{ConvertFrom: "ha.cf"}, nil, "/")
			hasStopped := err != nil && files == nil && strings.Contains(err.Error(), "ha.cf:3: TO DO: stonith") && !strings.Contains(err.Error(), "secret")
			if hasStopped != stops || !stops && err != nil {
				t.Errorf("%s with %s gives %v", line, resource, err)
			}
		}
	}
}
