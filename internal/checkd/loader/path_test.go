package loader

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"saru/health"
)

func lines(text string) string { return strings.ReplaceAll(text, "|", "\n") }

func TestPathCheckTakesAddressAndPortFromItsService(t *testing.T) {
	const (
		path = "[check.p]|path = {}|"
		uses = "[[service]]|check = 'p'|servers = '10.0.0.2'|"
		web  = uses + "listen = '10.0.0.1:80'|"
	)
	for _, c := range []struct{ text, checks, remark string }{
		{path + web + "port = 8080", "10.0.0.2:80 tcp 10.0.0.1:80 <nil>", ""},
		{path + web + "forward = 'gue:6080+csum'|protocol = 'udp'", "10.0.0.2:80 udp 10.0.0.1:80 &{gue 6080 csum}", ""},
		{path + uses + "listen = '[2001:db8::1]:80'|forward = 'tun'", "10.0.0.2:80 tcp [2001:db8::1]:80 &{ 0 }", ""},
		{path + web + "fallback = '127.0.0.1'", "10.0.0.2:80 tcp 10.0.0.1:80 <nil>", ""},
		{path + uses + "listen = ['10.0.0.1:80', '10.0.0.9:80']", "10.0.0.2:80 tcp 10.0.0.1:80 <nil>10.0.0.2:80 tcp 10.0.0.9:80 <nil>", ""},
		{path + uses + "listen = '10.0.0.1'|persistent = '1m'", "10.0.0.2:0 tcp 10.0.0.1:0 <nil>", ""},
		{path + "port = 21|" + uses + "listen = '10.0.0.1'|persistent = '1m'", "10.0.0.2:21 tcp 10.0.0.1:21 <nil>", ""},
		{"[check.p]|path = { udp = true }|address = '10.0.0.1'|port = 53|" + uses + "mark = [1, 2]", "10.0.0.2:53 udp 10.0.0.1:53 <nil>", ""},
		{path + uses + "mark = 1", "", `f:5: check "p" leaves out services of a firewall mark`},
		{path + web + "forward = 'nat'", "", `f:5: check "p" leaves out servers under NAT`},
	} {
		r, got := mustLoad(t, lines(c.text)), ""
		for _, p := range r.Probes {
			got += fmt.Sprint(p.Target, " ", p.Service.Label(), " ", p.Tunnel)
		}
		if remarks := strings.Join(r.Remarks, "\n"); got != c.checks || !strings.HasPrefix(remarks, c.remark) || (remarks == "") != (c.remark == "") {
			t.Errorf("%s: the checks are %q and the remarks %q", c.text, got, remarks)
		}
	}
	for text, want := range map[string]string{
		path + "mark = 1":                             "f:3: mark has no effect",
		path + "interface = 'eth0'":                   "f:3: interface has no effect",
		path + "connects = 3":                         "f:3: connects has no effect",
		path + "source = '10.0.0.1'|" + web:           "cannot reach 10.0.0.1 from its source",
		path + "address = '::2'|" + uses + "mark = 1": "differ in address family",
		"[check.p]|path = { udp = true }|" + uses + "listen = '10.0.0.1'|persistent = '1m'": "but no port",
	} {
		if _, err := load("", lines(text)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: the error is %v, want %q", text, err, want)
		}
	}
}

// A service that was changed from direct routing may have relied on its path check.
func TestPathCheckAloneGetsARemarkUnderFullNAT(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("saru.toml", []byte(lines("[share]|full_nat = true|addresses = ['10.0.0.1']")), 0o600); err != nil {
		t.Fatal(err)
	}
	for checks, wantsRemark := range map[string]bool{"'p'": true, "['p', 'c']": false} {
		r := mustLoad(t, lines("check.p.path = {}|check.c.connect = {}|[[service]]|listen = '10.0.0.1:80'|forward = 'nat'|servers = '10.0.0.2'|check = "+checks))
		if strings.Contains(fmt.Sprint(r.Remarks), "dead server") != wantsRemark {
			t.Errorf("%s: the remarks are %q", checks, r.Remarks)
		}
	}
}

func TestPathCheckIDDependsOnTheForwardingMethod(t *testing.T) {
	seen := map[health.TargetCheckID]string{}
	for method := range strings.FieldsSeq("dr tun gre gre+csum gue:1 gue:2 gue:1+csum") {
		id := mustLoad(t, lines("check.p.path = {}|"+service+"check = 'p'|servers = '10.0.0.2 forward="+method+"'")).Probes[0].ID
		if other, twice := seen[id]; twice {
			t.Errorf("%s and %s share their verdict", method, other)
		}
		seen[id] = method
	}
}

func TestAddPathCheckSkipsServersUnderNAT(t *testing.T) {
	const servers = "servers = ['10.0.0.2', '10.0.0.3 forward=nat', '10.0.0.4 check=none forward=tun', '10.0.0.5 forward=dr check=path', '10.0.0.6 forward=nat check=none']|"
	before := mustLoad(t, lines("check.path.connect = {}|"+service+"check = 'path'|"+servers+
		"[[service]]|listen = '10.0.0.1:81'|forward = 'nat'|"+servers+"[[service]]|mark = 1|servers = '10.0.0.2'"))
	if !before.File.AddPathCheck(false, false) || before.File.AddPathCheck(false, false) {
		t.Fatal("the check was not added exactly once")
	}
	text, err := before.File.EncodeTOML(nil)
	if err != nil {
		t.Fatal(err)
	}
	after := mustLoad(t, string(text))
	for i, s := range after.Services {
		for j, server := range s.Servers {
			others := slices.DeleteFunc(slices.Clone(server.Probes), func(p *health.TargetCheck) bool { return p.Check.Kind == "path" })
			wantsPath := server.Forward != health.NAT && s.ID.Mark == 0
			if len(others) != len(before.Services[i].Servers[j].Probes) || (len(server.Probes) == len(others)+1) != wantsPath || len(after.Remarks) > 0 {
				t.Fatalf("%v of %v has wrong checks, or there are remarks %q:\n%s", server.Addr, s.ID, after.Remarks, text)
			}
		}
	}
}
