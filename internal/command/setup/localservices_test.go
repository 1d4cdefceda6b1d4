package setup

import (
	"fmt"
	"strings"
	"testing"
)

func TestOwnRealServerReplacesIPVSOnlyIfNothingIsLostUnsaid(t *testing.T) {
	const connect, resign = "TCP_CHECK {\n}\n", "notify_down /bin/resign\n"
	for name, c := range map[string]struct {
		service, server  string
		isLocal, hasTask bool
	}{
		"a check of the port":     {"lb_kind DR", connect + resign, true, false},
		"NAT to the same port":    {"lb_kind NAT", connect + resign, true, false},
		"NAT that moves nothing":  {"lb_kind NAT", connect, false, true},
		"a check of another port": {"lb_kind DR", "TCP_CHECK {\nconnect_port 9200\n}\n" + resign, true, false},
		"a check by a program":    {"lb_kind DR", "MISC_CHECK {\nmisc_path /bin/lag\n}\n" + resign, true, false},
		"a check of mail":         {"lb_kind DR", "SMTP_CHECK {\n}\n" + resign, true, true},
		"a check of a whole URL":  {"lb_kind DR", "HTTP_GET {\nurl {\npath http://shop/up\n}\n}\n" + resign, true, true},
		"a sorry server":          {"lb_kind DR\nsorry_server 10.9.0.3 3306", connect, false, true},
	} {
		text := formatInstance("A", "10.9.0.110", "state MASTER") +
			fmt.Sprintf("virtual_server 10.9.0.110 3306 {\nprotocol TCP\n%s\nreal_server 10.9.0.2 3306 {\n%s}\n}\n", c.service, c.server)
		file, remarks := convertKeepalived(t, newMachine(fakeDisk{"curl": ""}), Request{}, text)
		if strings.Contains(file, `"local"`) != c.isLocal || strings.Contains(remarks, taskPrefix) != c.hasTask {
			t.Errorf("%s:\n%s\n%s", name, file, remarks)
		}
	}
	r := Request{VirtualAddrs: ListFlag{"10.9.0.110:80"}, Servers: ListFlag{"10.9.0.2"}}
	if file, _ := convertKeepalived(t, newMachine(fakeDisk{}), r, formatInstance("A", "10.9.0.110")); !strings.Contains(file, "checkd") {
		t.Errorf("--servers was not taken:\n%s", file)
	}
}

func formatServiceOn(options, check string, servers ...string) string {
	text := "virtual_server 10.9.0.110 80 {\nprotocol TCP\nlb_kind DR\n" + options + "\n"
	for _, server := range servers {
		text += "real_server " + server + " 80 {\n" + check + "\n}\n"
	}
	return text + "}\n"
}

func TestDirectorsThatAreTheRealServersAnswerThemselves(t *testing.T) {
	const connect = "TCP_CHECK {\n}"
	for name, c := range map[string]struct {
		options, check, other, want string
		isLocal                     bool
	}{
		"balanced":         {"lb_algo rr", connect, "10.9.0.3", `mode      = "auto"`, true},
		"persistent":       {"persistence_timeout 50", connect, "10.9.0.3", `"src-addr"`, true},
		"one at a time":    {"lb_algo fo", connect, "10.9.0.3", `"single"`, true},
		"a program":        {"", "MISC_CHECK {\nmisc_path /bin/primary\n}", "10.9.0.3", "/bin/primary", true},
		"a page":           {"", "SSL_GET {\nurl {\npath /healthz\nstatus_code 200\n}\n}", "10.9.0.3", "https://127.0.0.1:80/healthz", true},
		"a further server": {"", connect, "10.9.0.21", `"single"`, false},
		"NAT":              {"lb_kind NAT", connect, "10.9.0.3", `"single"`, false},
	} {
		text := formatInstance("A", "10.9.0.110", "state MASTER") + formatServiceOn(c.options, c.check, "10.9.0.2", c.other)
		file, remarks := convertKeepalived(t, newMachine(fakeDisk{"curl": ""}), Request{}, text)
		parseSaruTOML(t, file)
		if !strings.Contains(file, c.want) || strings.Contains(file, `services  = ["10.9.0.110:80"]`) != c.isLocal || c.isLocal && strings.Contains(remarks, taskPrefix) {
			t.Errorf("%s:\n%s\n%s", name, file, remarks)
		}
	}
}

func TestOwnRealServerKeepsItsTimeForARestart(t *testing.T) {
	format := func(own string) string {
		return formatInstance("A", "10.9.0.110") + formatServiceOn("delay_loop 6", "TCP_CHECK {\nretry 5\ndelay_before_retry 4\n}", own)
	}
	file, remarks := convertAll(t, format("10.9.0.2"), format("10.9.0.3"))
	_, trackers := parseSaruTOML(t, file)
	got := fmt.Sprintln(trackers[0].Connect, trackers[0].Interval, trackers[0].RetryInterval, *trackers[0].Fall)
	if got != "10.9.0.0/24:80 6s 4s 6\n" || !strings.Contains(file, `services  = ["10.9.0.110:80"]`) || strings.Contains(remarks, taskPrefix) {
		t.Errorf("%s\n%s", file, remarks)
	}
}

// Such a check may be all that kept clients from a replica, so a director on which it fails must not serve.
func TestConvertedCheckKeepsClientsFromServersThatFailIt(t *testing.T) {
	page := func(path string) string { return "HTTP_GET {\nurl {\npath " + path + "\n}\nconnect_port 8008\n}" }
	both := func(check string) string { return formatServiceOn("", check, "10.9.0.2", "10.9.0.3") }
	replicas := strings.ReplaceAll(both(page("/replica")), " 80 ", " 81 ")
	for name, c := range map[string]struct {
		services, mode string
		// effects has those of the trackers.
		effects   string
		isPrimary bool
	}{
		"Patroni":               {both(page("/primary")), "single", "close,", true},
		"only its own server":   {formatServiceOn("", page("/primary"), "10.9.0.2"), "single", "close,", true},
		"a script for the role": {both("MISC_CHECK {\nmisc_path /opt/role\n}"), "single", "close,", true},
		"beside a read service": {both(page("/primary")) + replicas, "single", "close,,", true},
		"an unknown check":      {both(page("/up")), "auto", "close,", false},
		"one of two services":   {both(page("/up")) + replicas, "auto", ",,", false},
	} {
		disk := fakeDisk{"curl": "", "/opt/role": "#!/bin/sh\nmysql -Ne 'select @@read_only' | grep 0"}
		file, remarks := convertKeepalived(t, newMachine(disk), Request{}, formatInstance("A", "10.9.0.110", "state MASTER")+c.services)
		shares, trackers := parseSaruTOML(t, file)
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
	own := formatServiceOn("", role, "10.9.0.2")
	both := formatServiceOn("", unknown, "10.9.0.2", "10.9.0.3")
	for name, c := range map[string]struct{ text, effect string }{
		"a script promotes":         {formatInstance("A", "10.9.0.110", "notify_master /opt/promote") + own, ""},
		"a script for all roles":    {formatInstance("A", "10.9.0.110", "notify /opt/promote") + both, ""},
		"an address has other uses": {formatInstance("A", "10.9.0.110\n10.9.0.111") + both, ""},
		"no script for MASTER":      {formatInstance("A", "10.9.0.110", "notify_fault /opt/up") + own, "close"},
	} {
		disk := fakeDisk{"/opt/role": "#!/bin/sh\nmysql -Ne 'select @@read_only' | grep 0", "/opt/up": "#!/bin/sh", "/opt/promote": "#!/bin/sh"}
		file, remarks := convertKeepalived(t, newMachine(disk), Request{}, c.text)
		shares, trackers := parseSaruTOML(t, file)
		if shares[0].Mode != "single" || len(trackers) != 1 || trackers[0].Effect != c.effect {
			t.Errorf("%s:\n%s\n%s", name, file, remarks)
		}
		if strings.Contains(remarks, "unless a script promotes") != (name == "a script promotes") {
			t.Errorf("%s has the notes\n%s", name, remarks)
		}
	}
}
