package loader

import (
	"strings"
	"testing"

	"saru/internal/config"
)

// These are beginnings of files. In the test cases "|" stands for a line break.
const (
	service = "[[service]]|listen = '10.0.0.1:80'|"
	check   = "[check.c]|connect = {}|"
	primary = check + service + "primary = true|check = 'c'|"
	virtual = "virtual=10.0.0.1:80|\t"
	block   = "virtual_server 10.0.0.1 80 {|real_server 10.0.0.2 80 {|"
	watch   = "watch 10.0.0.2|service s|"
)

func TestMisspeltCheckOfAPrimaryIsTheOnlyError(t *testing.T) {
	_, err := load(FormatTOML, strings.ReplaceAll(service+"primary = true|check = 'x'|servers = '10.0.0.2'", "|", "\n"))
	if err == nil || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), `unknown check "x"`) {
		t.Error(err)
	}
}

func TestErrorsNameLineAndCause(t *testing.T) {
	for _, tc := range [][2]string{
		{" |", "f is empty"},
		{"hello", "f: unknown format"},
		{"ldirectord = 'gone'", "f:1: open gone"},
		{"[[service]]", "f:1: a service needs listen"},
		{"[[service]]|mark = 0", "f:2: a firewall mark must be"},
		{"[[service]]|mark = -1", "f:2: a firewall mark must be"},
		{"[[service]]|listen = '10.0.0.1'", "f:2: 10.0.0.1 has no port"},
		{service + service, "f:4: service TCP 10.0.0.1:80 is already defined at f:2"},
		{service + "server = []", `f:3: unknown key "service.server"; did you mean "service.servers"?`},
		{service + "servers = [|'10.0.0.2', # x|'nowhere',|]", `f:5: cannot resolve "nowhere"`},
		{service + "servers = '10.0.0.256'", `f:3: "10.0.0.256" is not an address`},
		{service + "servers = '10.0.0.2:65536'", "f:3: unknown port"},
		{service + "servers = '10.0.0.9-2'", "f:3: the range 10.0.0.9-2 must ascend"},
		{service + "servers = '10.0.0.1-11.0.0.1'", "more than 4096 addresses"},
		{service + "servers = '10.0.0.1-10.0.15.0 check=none" + strings.Repeat(",none", 300) + "'", "f:3: the configuration has more than"},
		{service + "servers = '::1'", "f:3: server ::1 and its service differ in address family"},
		{service + "servers = '10.0.0.2 weight=-1'", "f:3: weight=-1"},
		{service + "servers = '10.0.0.2 wieght=1'", "f:3: unknown server option"},
		{service + "servers = '10.0.0.2 lower=2 upper=1'", "f:3: the lower threshold"},
		{service + "servers = '10.0.0.2 weight=30000000'|slow_start = '1s'", "f:3: weight 30000000 is too large"},
		{service + "forward = 'gre+remcsum'", "f:3: unknown forwarding method"},
		{service + "fallback = '10.0.0.2-3'", "f:3: fallback"},
		{service + "check = 'web'", `f:3: unknown check "web"`},
		{service + "scheduler = 'mh'|slow_start = '9s'", "f:4: slow_start does not work"},
		{primary + "servers = '10.0.0.2-3'|fail_open = true", "f:8: fail_open = true would send"},
		{service + "servers = '10.0.0.2'|quiesce = true|end_connections = true", "f:5: quiesce = true keeps the connections of a failed server"},
		{primary + "servers = '10.0.0.2-3'|quorum = 2", "f:8: a service with primary = true uses only one server; remove quorum"},
		{primary + "servers = '10.0.0.2-3'|hysteresis = 1", "f:8: a service with primary = true uses only one server; remove hysteresis"},
		{primary + "servers = '10.0.0.2-3'|slow_start = '9s'", "f:8: with primary = true, a new primary gets all clients at once"},
		{primary + "servers = '10.0.0.2-3'|quiesce = true", "f:8: with primary = true, quiesce"},
		{primary + "servers = '10.0.0.2-3 quiesce=true'", "with primary = true, quiesce"},
		{primary + "servers = '10.0.0.2-3'|fallback = '10.0.0.3'", "f:8: with primary = true, a fallback among the servers"},
		{primary + "servers = '10.0.0.2-18'", "f:7: a service with primary = true has 17 servers"},
		{primary + "servers = 'db.example.com resolve=all'", "f:7: primary = true does not work with resolve="},
		{primary + "servers = ['10.0.0.2', '10.0.0.3 check=none']", "f:5: primary = true needs a check"},
		{primary + "servers = '10.0.0.2-3 check=c,a'|[check.a]|agent = {}|port = 9", "remove the check that reports a load"},
		{primary + "servers = '10.0.0.2-3 check=h'|[check.h]|http = {}|connects = 2", "remove connects"},
		{service + "one_packet = true", "f:3: one_packet needs UDP"},
		{service + "netmask = '33'", "f:3: netmask"},
		{service + "persistent = 300", "f:3: service.persistent = 300 has no unit"},
		{service + "[[service]]|mark = 1|[[service.alert]]|mail = 'a'|[[service.alert]]|mail = '-oQ'", `f:8: "-oQ" is not a mail address`},
		{service + "[cluster]|listen = 'x'", "f:4: cluster.listen"},
		{"[[alert]]", "f:1: an alert needs either mail or run"},
		{"[check.c]", `f:1: check "c" has 0 protocols`},
		{check + "ping = {}", `f:1: check "c" has 2 protocols`},
		{check + "fall = 0", "f:3: fall = 0"},
		{check + "interval = '0s'", "f:3: interval"},
		{check + "[[service]]|mark = 1|servers = '10.0.0.2 check=c'", `f:5: check "c" has no port`},
		{"[check.c]|http = { pah = '/' }", `f:2: unknown key "check.c.http.pah"; did you mean "check.c.http.path"?`},
		{"[check.c]|http = { expect = '(' }", "f:2: http: expect"},
		{"[check.c]|http = { status = '2xx' }", "f:2: http: status"},
		{"[check.c]|http = { tls = {} }", "f:2: http does not use TLS"},
		{`[check.c]|pop = { password = "hunter2\n" }`, "f:2: pop: password contains"},
		{"[check.c.pop]|password = hunter2", "f:2"},
		{"[check.c]|radius = { secret = hunter2 }", "f:2"},

		{"virtual=10.0.0.1", "f:1: 10.0.0.1 has no port"},
		{virtual + "|" + virtual, "f:3: service TCP 10.0.0.1:80 is already defined at f:1"},
		{virtual + "real=nowhere:80 gate", `f:2: cannot resolve "nowhere"`},
		{virtual + "real=10.0.0.2:80", "f:2: real: write gate, masq or ipip"},
		{virtual + "real=10.0.0.2:80 gate 1 2", `f:2: unexpected "2"`},
		{virtual + "|quiescent=yes|\treal=10.0.0.2 gate", "f:4: real belongs to a virtual"},
		{virtual + "service=ssh", "f:2: service=ssh"},
		{virtual + `password="hunter2"`, `f:2: unknown directive "password"`},
		{virtual + `passwd="hunter2`, "f:2: passwd lacks its closing quote"},
		{virtual + `passwd hunter2`, "f:2: this line is not a directive"},
		{"checktimeout=0|quiescent=maybe", "f:1: checktimeout=0: use a number from 1 to 2147483647\nf:2: quiescent=maybe"},

		{block + "lb_kind FNAT|}|}", "f:3: lb_kind FNAT"},
		{block + "~SEQ(i,1,0,2) x|}|}", "f:3: ~SEQ"},
		{block + "$A=${A}${A}|$A", "f:4: includes or parameters expand too far"},
		{"include f|include f", "f:1: includes or parameters expand too far"},
		{block + "\x1b[1mweight 2|}|}", "contains a control character"},
		{block + "}|}|includer gone", "f:5: include: open gone"},

		{watch + "interval 5", "f:3: interval"},
		{watch + "period|alret lvs.alert", `f:4: unknown keyword; did you mean "alert"?`},
		{watch + "alert x", "f:3: alert needs a period"},
		{watch + "period|alert lvs.alert -R 10.0.0.2", "f:4: write lvs.alert"},
		{watch + "period|alert lvs.alert -V 10.0.0.1:80 -R nowhere", `f:4: cannot resolve "nowhere"`},
	} {
		r, err := load("", strings.ReplaceAll(tc[0], "|", "\n"))
		if r != nil || config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), tc[1]) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q:\n got %v\nwant %s", tc[0], err, tc[1])
		}
	}
}

func TestCheckWithTwoProtocolsGetsOneErrorWithTheRemedy(t *testing.T) {
	_, err := load("", strings.ReplaceAll(check+"path = {}|"+service+"servers = '10.0.0.2 check=c'", "|", "\n"))
	const want = `f:1: check "c" has 2 protocols (connect, path); give each a [check.NAME] of its own, and list them in the service's check`
	if err == nil || err.Error() != want {
		t.Errorf("got %v\nwant %s", err, want)
	}
}

func TestConfigRemarksNameLineAndCause(t *testing.T) {
	for _, tc := range [][2]string{
		{service, "f:1: this service has no real servers"},
		{service + "servers = ['10.1.0.1',|'web_01']", "f:4: real server 10.1.0.1:80 is listed twice; using the first entry, at f:3"},
		{service + "servers = 'pool'", "f:3: pool has 2 addresses; using the lowest, 10.1.0.3"},
		{service + "servers = '10.0.0.2'|quorum = 2", "f:4: the quorum is never reached"},
		{service + "scheduler = 'sh'|servers = '10.0.0.2 check=a'|[check.a]|agent = {}|port = 1", "f:3: weights do not follow load"},
		{check, `f:1: no server uses check "c"`},
		{virtual + "receive=\"caf\xe9\"", "f:2: this value is not UTF-8"},
		{virtual + "persistent=5m", "f:2: persistent=5m is read as 5"},
		{virtual + "fallbackcommand=a; b", "f:2: no shell reads this command"},
		{block + "notify_up a|notify_up b|}|}", "f:4: notify_up is not taken"},
		{"virtual_server 10.0.0.1 80 {|}", "f:1: a virtual_server without real servers is left out"},
	} {
		r := mustLoad(t, strings.ReplaceAll(tc[0], "|", "\n"))
		if got := strings.Join(r.Remarks, "\n"); !strings.Contains(got, tc[1]) {
			t.Errorf("%q:\n got %s\nwant %s", tc[0], got, tc[1])
		}
	}
}
