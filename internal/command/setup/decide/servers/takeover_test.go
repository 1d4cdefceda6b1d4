package servers_test

import (
	"fmt"
	"strings"
	"testing"

	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
)

func TestOwnRealServerReplacesIPVSOnlyIfNothingIsLostUnsaid(t *testing.T) {
	const connect, resign = "TCP_CHECK {\n}\n", "notify_down /bin/resign\n"
	for name, c := range map[string]struct {
		service, server  string
		isLocal, hasTask bool
	}{
		"a check of the port":     {service: "lb_kind DR", server: connect + resign, isLocal: true, hasTask: false},
		"NAT to the same port":    {service: "lb_kind NAT", server: connect + resign, isLocal: true, hasTask: false},
		"NAT that moves nothing":  {service: "lb_kind NAT", server: connect, isLocal: false, hasTask: true},
		"a check of another port": {service: "lb_kind DR", server: "TCP_CHECK {\nconnect_port 9200\n}\n" + resign, isLocal: true, hasTask: false},
		"a check by a program":    {service: "lb_kind DR", server: "MISC_CHECK {\nmisc_path /bin/lag\n}\n" + resign, isLocal: true, hasTask: false},
		"a check of mail":         {service: "lb_kind DR", server: "SMTP_CHECK {\n}\n" + resign, isLocal: true, hasTask: true},
		"a check of a whole URL":  {service: "lb_kind DR", server: "HTTP_GET {\nurl {\npath http://shop/up\n}\n}\n" + resign, isLocal: true, hasTask: true},
		"a sorry server":          {service: "lb_kind DR\nsorry_server 10.9.0.3 3306", server: connect, isLocal: false, hasTask: true},
	} {
		text := setuptest.FormatInstance("A", "10.9.0.110", "state MASTER") +
			fmt.Sprintf("virtual_server 10.9.0.110 3306 {\nprotocol TCP\n%s\nreal_server 10.9.0.2 3306 {\n%s}\n}\n", c.service, c.server)
		file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{"curl": ""}), request.Request{}, text)
		if strings.Contains(file, `"local"`) != c.isLocal || strings.Contains(remarks, setuptest.TaskPrefix) != c.hasTask {
			t.Errorf("%s:\n%s\n%s", name, file, remarks)
		}
	}
	r := request.Request{VirtualAddrs: request.ListFlag{"10.9.0.110:80"}, Servers: request.ListFlag{"10.9.0.2"}}
	if file, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), r, setuptest.FormatInstance("A", "10.9.0.110")); !strings.Contains(file, "checkd") {
		t.Errorf("--servers was not taken:\n%s", file)
	}
}

func TestDirectorsThatAreTheRealServersAnswerThemselves(t *testing.T) {
	const connect = "TCP_CHECK {\n}"
	for name, c := range map[string]struct {
		options, check, other, want string
		isLocal                     bool
	}{
		"balanced":         {options: "lb_algo rr", check: connect, other: "10.9.0.3", want: `"single"`, isLocal: true},
		"persistent":       {options: "persistence_timeout 50", check: connect, other: "10.9.0.3", want: `"single"`, isLocal: true},
		"one at a time":    {options: "lb_algo fo", check: connect, other: "10.9.0.3", want: `"single"`, isLocal: true},
		"a program":        {options: "", check: "MISC_CHECK {\nmisc_path /bin/primary\n}", other: "10.9.0.3", want: "/bin/primary", isLocal: true},
		"a page":           {options: "", check: "SSL_GET {\nurl {\npath /healthz\nstatus_code 200\n}\n}", other: "10.9.0.3", want: "https://127.0.0.1:80/healthz", isLocal: true},
		"a further server": {options: "", check: connect, other: "10.9.0.21", want: `"single"`, isLocal: false},
		"NAT":              {options: "lb_kind NAT", check: connect, other: "10.9.0.3", want: `"single"`, isLocal: false},
	} {
		text := setuptest.FormatInstance("A", "10.9.0.110", "state MASTER") + setuptest.FormatServiceOn(c.options, c.check, "10.9.0.2", c.other)
		file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{"curl": ""}), request.Request{}, text)
		setuptest.ParseSaruTOML(t, file)
		if !strings.Contains(file, c.want) || strings.Contains(file, `services  = ["10.9.0.110:80"]`) != c.isLocal || c.isLocal && strings.Contains(remarks, setuptest.TaskPrefix) {
			t.Errorf("%s:\n%s\n%s", name, file, remarks)
		}
	}
}

func TestOwnRealServerKeepsItsTimeForARestart(t *testing.T) {
	format := func(own string) string {
		return setuptest.FormatInstance("A", "10.9.0.110") + setuptest.FormatServiceOn("delay_loop 6", "TCP_CHECK {\nretry 5\ndelay_before_retry 4\n}", own)
	}
	file, remarks := setuptest.ConvertAll(t, format("10.9.0.2"), format("10.9.0.3"))
	_, trackers := setuptest.ParseSaruTOML(t, file)
	got := fmt.Sprintln(trackers[0].Connect, trackers[0].Interval, trackers[0].RetryInterval, *trackers[0].Fall)
	if got != "10.9.0.0/24:80 6s 4s 6\n" || !strings.Contains(file, `services  = ["10.9.0.110:80"]`) || strings.Contains(remarks, setuptest.TaskPrefix) {
		t.Errorf("%s\n%s", file, remarks)
	}
}

// Such a check may be all that kept clients from a replica, so a director on which it fails must not serve.
func TestConvertedCheckKeepsClientsFromServersThatFailIt(t *testing.T) {
	page := func(path string) string { return "HTTP_GET {\nurl {\npath " + path + "\n}\nconnect_port 8008\n}" }
	both := func(check string) string { return setuptest.FormatServiceOn("", check, "10.9.0.2", "10.9.0.3") }
	replicas := strings.ReplaceAll(both(page("/replica")), " 80 ", " 81 ")
	for name, c := range map[string]struct {
		services, mode string
		// effects has those of the trackers.
		effects   string
		isPrimary bool
	}{
		"Patroni":               {services: both(page("/primary")), mode: "single", effects: "close,", isPrimary: true},
		"only its own server":   {services: setuptest.FormatServiceOn("", page("/primary"), "10.9.0.2"), mode: "single", effects: "close,", isPrimary: true},
		"a script for the role": {services: both("MISC_CHECK {\nmisc_path /opt/role\n}"), mode: "single", effects: "close,", isPrimary: true},
		"beside a read service": {services: both(page("/primary")) + replicas, mode: "single", effects: "close,,", isPrimary: true},
		"an unknown check":      {services: both(page("/up")), mode: "single", effects: "close,", isPrimary: false},
		"one of two services":   {services: both(page("/up")) + replicas, mode: "single", effects: ",,", isPrimary: false},
	} {
		disk := setuptest.FakeDisk{"curl": "", "/opt/role": "#!/bin/sh\nmysql -Ne 'select @@read_only' | grep 0"}
		file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(disk), request.Request{}, setuptest.FormatInstance("A", "10.9.0.110", "state MASTER")+c.services)
		shares, trackers := setuptest.ParseSaruTOML(t, file)
		effects := ""
		for _, tracker := range trackers {
			effects += tracker.Effect + ","
		}
		if shares[0].Mode != c.mode || effects != c.effects || strings.Contains(remarks, "primary = true") != c.isPrimary {
			t.Errorf("%s:\n%s\n%s", name, file, remarks)
		}
	}
}

// keepalived's checks of real servers never kept a director from becoming MASTER.
func TestConvertedCheckDoesNotBlockATakeoverThatWorked(t *testing.T) {
	const role, unknown = "MISC_CHECK {\nmisc_path /opt/role\n}", "MISC_CHECK {\nmisc_path /opt/up\n}"
	own := setuptest.FormatServiceOn("", role, "10.9.0.2")
	both := setuptest.FormatServiceOn("", unknown, "10.9.0.2", "10.9.0.3")
	for name, c := range map[string]struct{ text, effect string }{
		"a script promotes":         {text: setuptest.FormatInstance("A", "10.9.0.110", "notify_master /opt/promote") + own, effect: ""},
		"a script for all roles":    {text: setuptest.FormatInstance("A", "10.9.0.110", "notify /opt/promote") + both, effect: ""},
		"an address has other uses": {text: setuptest.FormatInstance("A", "10.9.0.110\n10.9.0.111") + both, effect: ""},
		"no script for MASTER":      {text: setuptest.FormatInstance("A", "10.9.0.110", "notify_fault /opt/up") + own, effect: "close"},
	} {
		disk := setuptest.FakeDisk{"/opt/role": "#!/bin/sh\nmysql -Ne 'select @@read_only' | grep 0", "/opt/up": "#!/bin/sh", "/opt/promote": "#!/bin/sh"}
		file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(disk), request.Request{}, c.text)
		shares, trackers := setuptest.ParseSaruTOML(t, file)
		if shares[0].Mode != "single" || len(trackers) != 1 || trackers[0].Effect != c.effect {
			t.Errorf("%s:\n%s\n%s", name, file, remarks)
		}
		if strings.Contains(remarks, "unless a script promotes") != (name == "a script promotes") {
			t.Errorf("%s has the notes\n%s", name, remarks)
		}
	}
}

func TestTwoOwnDatabasesUnderNATNeverShareTheClients(t *testing.T) {
	format := func(server string) string {
		return setuptest.FormatInstance("A", "10.9.0.110") + setuptest.FormatServiceOn("lb_kind NAT", "TCP_CHECK {\n}", server)
	}
	file, remarks := setuptest.ConvertAll(t, format("10.9.0.2"), format("10.9.0.3"))
	if !strings.Contains(file, `target    = "local"`) || strings.Contains(remarks, setuptest.TaskPrefix) {
		t.Errorf("with each director as its own server:\n%s\n%s", file, remarks)
	}
	_, remarks = setuptest.ConvertAll(t, format("172.17.0.2"), format("172.17.0.3"))
	if strings.Contains(remarks, "add it to") || !strings.Contains(remarks, setuptest.TaskPrefix+"the server 172.17.0.3:80") {
		t.Errorf("with a container on each:\n%s", remarks)
	}
}
