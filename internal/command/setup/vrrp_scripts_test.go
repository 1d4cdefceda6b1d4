package setup

import (
	"strings"
	"testing"
)

func TestRemarksQuoteNoArguments(t *testing.T) {
	for _, statement := range []string{
		`notify_master /bin/role secret`,
		`notify_master /bin/role root secret`,
		`notify_master "PGPASSWORD=secret psql"`,
		`notify_master "'mysql -psecret'"`,
		`notify_master "/bin/sh /etc/keepalived/claim.sh /secret"`,
		"track_script {\ns\n}",
		"authentication {\nauth_pass\nsecret\n}",
	} {
		text := "vrrp_script s {\nscript \"MYSQL_PWD=secret mysql\"\n}\n" + formatInstance("A", "10.9.0.110", statement)
		if _, remarks := convertKeepalived(t, newMachine(sampleScripts()), Request{}, text); strings.Contains(remarks, "secret") {
			t.Errorf("%s: %s", statement, remarks)
		}
	}
}

func TestScriptInAShellLineIsRead(t *testing.T) {
	text := formatInstance("A", "10.9.0.110", `notify_master "/bin/sh -c '/etc/keepalived/starts.sh now >/dev/null'"`)
	if _, remarks := convertKeepalived(t, newMachine(sampleScripts()), Request{}, text); !strings.Contains(remarks, "TO DO: /etc/keepalived/starts.sh:3") {
		t.Error(remarks)
	}
}
