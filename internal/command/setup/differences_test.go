package setup

import (
	"fmt"
	"strings"
	"testing"
)

func TestAdviceOfCheckdFitsAConversion(t *testing.T) {
	const ldirectord = "autoreload=no\nvirtual=10.9.0.100:80\n\treal=10.9.0.21:80 gate\n\tchecktype=connect\n"
	const mon = "watch 10.9.0.21\nservice http\ninterval 5s\nmonitor http.monitor\nperiod wd {Sun-Sat}\n" +
		"alert lvs.alert -P tcp -V 10.9.0.100:80 -R 10.9.0.21 -W 1 -F dr\n"
	instance := formatInstance("A", "10.9.0.110")
	heartbeat := heartbeatFiles("", "walter 10.9.0.100/24/eth0 ldirectord::/l.cf")
	heartbeat["/l.cf"] = ldirectord
	for _, c := range []struct{ from, text, want, unwanted string }{
		{"f", instance + formatServiceOn("", "TCP_CHECK {\n}", "10.9.0.21"), "last server", "killed"},
		{"f", instance + formatServiceOn("", "notify_down /bin/promote", "10.9.0.21"), "killed after 30s", "last server"},
		{"f", instance + formatServiceOn("", "TCP_CHECK {\n}", "10.9.0.2"), "director itself", "last server"},
		{"f", ldirectord, "last server", "rereads"},
		{"ha.cf", "", "last server", "rereads"},
		{"f", mon, "fails after 1m", "killed"},
		{"f", "-A -t 10.9.0.100:80 -s rr\n", "--from ipvs", "--format"},
	} {
		heartbeat["f"] = c.text
		m := newMachine(heartbeat)
		m.IsImporting = true
		_, remarks, err := GenerateFiles(t.Context(), m, Request{ConvertFrom: c.from, Peers: ListFlag{"10.9.0.3"}}, nil, "/etc/saru")
		if got := fmt.Sprint(remarks, err); !strings.Contains(got, c.want) || strings.Contains(got, c.unwanted) {
			t.Errorf("%s\nwant %q and not %q in %s", c.text, c.want, c.unwanted, got)
		}
	}
}
