package loader

import (
	"strings"
	"testing"
)

// checkd refuses a restart with a file that may be incomplete. Version 0.2.0 took a checker
// without braces, so such a file must survive an upgrade.
func TestOnlyBlocksThatAlwaysNeededBracesMakeAFileIncomplete(t *testing.T) {
	for lines, want := range map[string]bool{
		"real_server 10.0.0.2 80 {|TCP_CHECK|}":  false,
		"real_server 10.0.0.2 80 {|PING_CHECK|}": false,
		"real_server 10.0.0.2 80 {|HTTP_GET|}":   false,
		"real_server 10.0.0.2 80":                true,
	} {
		r := mustLoad(t, strings.ReplaceAll(tcpService+lines+"|}", "|", "\n"))
		if (r.IncompleteErr != nil) != want || !strings.Contains(strings.Join(r.Remarks, "\n"), "lacks its braces") {
			t.Errorf("%s: %v, remarks %q", lines, r.IncompleteErr, r.Remarks)
		}
	}
}
