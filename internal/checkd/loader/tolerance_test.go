package loader

import (
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"saru/health"
)

// In these cases "|" stands for a line break.
const (
	tcpService = "virtual_server 10.0.0.1 80 {|protocol TCP|"
	twoServers = "real_server 10.0.0.2 80 {|weight 3|}|real_server 10.0.0.3 80 {|}|"
)

// Each file gives the table of its clean twin, and a remark at the line that differs.
func TestWhatTheOldProgramToleratesIsAccepted(t *testing.T) {
	const (
		clean  = tcpService + twoServers + "}"
		server = tcpService + "real_server 10.0.0.2 80 {|"
		one    = server + "}|}"
		ld     = "quiescent=yes|" + virtual
		ldOne  = ld + "real=10.0.0.2:80 gate 5"
	)
	for _, c := range []struct{ text, twin, remark string }{
		{tcpService + twoServers, clean, `f:1: virtual_server lacks its "}"`},
		{clean + "|}", clean, `f:9: this "}" belongs to no block`},
		{strings.Replace(clean, "2 80 {", "2 80", 1), clean, `f:3: real_server lacks its "{"`},
		{strings.Replace(clean, "2 80 {", "2 80|{|{", 1), clean, `f:5: this "{" belongs to no block`},
		{strings.Replace(clean, "{|weight 3|}", "{ weight 3 }", 1), clean, ""},
		{server + "TCP_CHECK{|}|}|}", one, ""},
		{strings.Replace(one, "|real", "|\u00a0 real", 1), one, "f:3: the character U+00A0 is read as a space"},
		{strings.Replace(one, "TCP", "TCP\u200b", 1), one, "f:2: the character U+200B is read as a space"},
		{tcpService + "real_server 10.0.0.2 80{ weight 3 }", server + "weight 3|}|}", `f:1: virtual_server lacks its "}"`},
		// The second server is inside the first, so its lines go to the first.
		{server + "real_server 10.0.0.3 80 {|weight 7|}|}", server + "weight 7|}|}", "f:4: real_server is not taken: keepalived ignores it too in real_server"},
		{"virtual_server 10.0.0.1 81|" + "}|" + one, one, `f:1: virtual_server lacks its "{"`},
		{"global_defs {|notification_email|a@example.com }|}|" + one, one, `f:2: notification_email lacks its "{"`},
		{server + "weight x|}|}", one, `f:4: weight: "x" is not a number`},
		{server + "weight 3;|}|}", server + "weight 3|}|}", `f:4: weight: "3;" is read as 3`},
		{server + "weight|}|}", one, "f:4: weight has no value"},
		{server + "Weight 3|}|}", one, "f:4: Weight is not taken: keepalived knows it only as weight"},
		{server + "inhibit_on_failure maybe|}|}", one, "f:4: inhibit_on_failure"},
		{server + "TCP_CHECK now {|}|}|}", one, "f:4: TCP_CHECK: the text after"},
		{server + "TCP_CHECK {|connect_timeout 0|}|}|}", one, "f:5: connect_timeout"},
		{server + "MISC_CHECK {|}|}|}", one, "f:4: a MISC_CHECK without misc_path"},
		{server + "HTTP_GET {|url {|path /|digest none|}|}|}|}", one, "f:7: digest"},
		{server + "HTTP_GET {|url {|path /|status_code ok|}|}|}|}", one, "f:7: status_code"},
		{server + "}|real_server 2001:db8::2 80 {|}|}", one, "f:5: a real_server of the other address family"},
		{server + "}|lb_kind ROUTE|}", one, `f:5: lb_kind: "ROUTE" is not`},
		{server + "}|lb_kind dr|}", server + "}|lb_kind DR|}", "f:5: lb_kind dr is read as DR"},
		{server + "}|lb_kind DR please|}", server + "}|lb_kind DR|}", "f:5: lb_kind: the text after"},
		{server + "}|sh-port|}", one, "f:5: sh-port is ignored"},
		{server + "}|persistence_timeout long|}", one, "f:5: persistence_timeout"},
		{server + "}|persistence_granularity <mask>|}", one, "f:5: persistence_granularity"},
		{server + "}|virtualhost \"www|}", one, "f:5: a quote is missing"},
		{strings.Replace(one, "TCP", "HTTP", 1), strings.Replace(one, "TCP", "UDP", 1), `f:2: unknown protocol "HTTP"`},
		{one + "|virtual_server group gone {|real_server 10.0.0.2 80 {|}|}", one, `f:6: virtual_server_group "gone" is missing`},
		{one + "|local_address_group g {|10.0.0.9|}", one, "f:6: local_address_group is not taken"},
		{server + "}|weight 4|}", server + "weight 4|}|}", ""},
		{server + "}|weight 0|}", one, "f:5: weight 0 of a virtual_server is ignored"},
		{strings.Replace(one, "1 80", "1/24 80", 1), one, ""},
		{strings.Replace(one, "2 80", "2-3 80", 1), server + "}|real_server 10.0.0.3 80 {|}|}", "f:3: real_server 10.0.0.2-3 is taken as a range, although"},
		{strings.Replace(one, "2 80", "2/24 80", 1), one, ""},
		{strings.Replace(one, "1 80", "1:80", 1), one, "f:1: virtual_server 10.0.0.1:80 is taken, although keepalived skips it"},
		{strings.Replace(one, "2 80", "2:80", 1), one, "f:3: real_server 10.0.0.2:80 is taken, although keepalived skips it"},
		{server + "}|sorry_server 10.0.0.9:80|}", server + "}|sorry_server 10.0.0.9 80|}", "f:5: sorry_server 10.0.0.9:80 is taken, although"},
		{"virtual_server fwmark 1 {|real_server 10.0.0.2:80 {|}|}", "virtual_server fwmark 1 {|real_server 10.0.0.2 80 {|}|}", "f:2: real_server"},
		{strings.Replace(one, "1 80", "1 0", 1), strings.Replace(one, "1 80 {", "1 0 {|persistence_timeout", 1), "f:1: a service for all ports is persistent"},
		{"global_defs {|smtp_server <host>|}|" + one, one, `f:2: smtp_server "<host>" is not taken`},
		{"global_defs {|smtp_server mail 99999|}|" + one, one, `f:2: smtp_server "mail:99999" is not taken`},
		{"global_defs {|notification_email_from me@|}|" + one, one, `f:2: notification_email_from: "me@" is not taken`},
		{"global_defs {|smtp_server mail|notification_email {|you@|root|}|}|" + one, one, `f:3: notification_email: "you@" is not taken`},

		{`fallbackcommand=""|` + ldOne, ldOne, "f:1: fallbackcommand has no value"},
		{`callback=""|` + ldOne, ldOne, "f:1: callback has no value"},
		{ld + "real=10.0.0.2:80 gate weight 5", ldOne, `f:3: real: the text before "5" is ignored`},
		{ld + "real=10.0.0.2:80 gate, 5", ldOne, "f:3: real: the text before"},
		{ld + `real=10.0.0.2:80 gate 5, "a", "b"`, ldOne, ""},
		{ldOne + "|\tscheduler=rr;", ldOne + "|\tscheduler=rr", "f:4: scheduler is read as rr"},
		{ldOne + "|\tprotocol='udp'", ldOne + "|\tprotocol=udp", "f:4: protocol is read as udp"},
		{ldOne + "|\tservice=http or so", ldOne, "f:4: service is read as http"},
		{ldOne + "|\tpersistent=about 60", ldOne + "|\tpersistent=60", "f:4: persistent=about 60 is read as 60"},
		{ldOne + "|\tvirtualhost=\"www", ldOne, "f:4: virtualhost"},
	} {
		r, err := load("", strings.ReplaceAll(c.text, "|", "\n"))
		if err != nil {
			t.Errorf("%q: %v", c.text, err)
			continue
		}
		if got, want := table(r, health.Up).String(), table(mustLoad(t, strings.ReplaceAll(c.twin, "|", "\n")), health.Up).String(); got != want {
			t.Errorf("%q gives\n%swant\n%s", c.text, got, want)
		}
		if got := strings.Join(r.Remarks, "\n"); !strings.Contains(got, c.remark) {
			t.Errorf("%q:\n got %s\nwant %s", c.text, got, c.remark)
		}
	}
}

func TestEscapedCommentSignIsText(t *testing.T) {
	r := mustLoad(t, strings.ReplaceAll(tcpService+`real_server 10.0.0.2 80 {|HTTP_GET {|url {|path /a\!b\#c # d|}|}|}|}`, "|", "\n"))
	if text := roundTripTOML(t, r); !strings.Contains(text, "'/a!b#c'") {
		t.Error(text)
	}
}

func TestSpecialSpacesInCommentsAndQuotesGetNoRemark(t *testing.T) {
	const text = "# a\u00a0b|" + tcpService + "snmp_name \"a\u3000b\"|" + twoServers + "}"
	if r := mustLoad(t, lines(text)); strings.Contains(strings.Join(r.Remarks, "\n"), "U+") {
		t.Error(r.Remarks)
	}
}

func TestBracesThatKeepalivedSeesGetNoRemark(t *testing.T) {
	const text = "global_defs|{|notification_email { a@example.com }|notification_email|{ b@example.com|c@example.com }|}|" + tcpService + twoServers + "}"
	if r := mustLoad(t, strings.ReplaceAll(text, "|", "\n")); len(r.Remarks) > 0 {
		t.Error(r.Remarks)
	}
}

// A server is down when it has failed for as long as under keepalived.
func TestChecksRetryAsUnderKeepalived(t *testing.T) {
	for _, c := range []struct {
		checker        string
		pause          time.Duration
		fall, pathFall int
	}{
		{"TCP_CHECK {", time.Second, 2, 18},
		{"HTTP_GET {|url {|path /|}", 3 * time.Second, 2, 20},
		{"DNS_CHECK {|name example.com", 6 * time.Second, 4, 45},
		{"MISC_CHECK {|misc_path /bin/true", 0, 1, 13},
		{"TCP_CHECK {|connect_timeout 1|retry 3|delay_before_retry 10", 10 * time.Second, 4, 41},
		{"delay_before_retry 0|TCP_CHECK {", 10 * time.Millisecond, 2, 18},
	} {
		for _, isImporting := range []bool{true, false} {
			text := tcpService + "lb_kind DR|delay_loop 6|real_server 10.0.0.2 80 {|" + c.checker + "|}|}|}"
			l := Loader{Files: fstest.MapFS{"f": {Data: []byte(lines(text))}}, IsImporting: isImporting}
			r, err := l.Load(t.Context(), "f")
			if err != nil {
				t.Fatal(err)
			}
			got := r.Probes[0].Check
			// An import names the rule for a lone director, and end_connections.
			wantRemarks := 0
			if isImporting {
				wantRemarks = 2
			}
			if got.Interval != 6*time.Second || got.RetryInterval != c.pause || got.Fall != c.fall || len(r.Remarks) != wantRemarks {
				t.Errorf("%s: %+v, %q", c.checker, got, r.Remarks)
			}
			r.File.AddPathCheck(false, true)
			if fall := *r.File.Checks["path"].Fall; fall != c.pathFall {
				t.Errorf("%s: the path check has fall = %d, want %d", c.checker, fall, c.pathFall)
			}
		}
	}
}
