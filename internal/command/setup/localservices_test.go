package setup

import (
	"fmt"
	"strings"
	"testing"
)

func TestOwnRealServerBecomesAProbeOnlyIfNothingIsLostUnsaid(t *testing.T) {
	const connect, resign = "TCP_CHECK {\n}\n", "notify_down /bin/resign\n"
	for name, c := range map[string]struct {
		service, server   string
		isProbed, hasTask bool
	}{
		"a check of the port":     {"lb_kind DR", connect + resign, true, false},
		"NAT to the same port":    {"lb_kind NAT", connect + resign, true, false},
		"NAT that moves nothing":  {"lb_kind NAT", connect, false, true},
		"a check of another port": {"lb_kind DR", "TCP_CHECK {\nconnect_port 9200\n}\n" + resign, true, true},
		"a check by a program":    {"lb_kind DR", "MISC_CHECK {\nmisc_path /bin/lag\n}\n" + resign, true, true},
		"a sorry server":          {"lb_kind DR\nsorry_server 10.9.0.3 3306", connect, false, true},
	} {
		text := formatInstance("A", "10.9.0.110", "state MASTER") +
			fmt.Sprintf("virtual_server 10.9.0.110 3306 {\nprotocol TCP\n%s\nreal_server 10.9.0.2 3306 {\n%s}\n}\n", c.service, c.server)
		file, remarks := convertKeepalived(t, newMachine(fakeDisk{}), Request{}, text)
		if strings.Contains(file, "probe_ports") != c.isProbed || strings.Contains(remarks, taskPrefix) != c.hasTask {
			t.Errorf("%s:\n%s\n%s", name, file, remarks)
		}
	}
	r := Request{VirtualAddrs: ListFlag{"10.9.0.110:80"}, Servers: ListFlag{"10.9.0.2"}}
	if file, _ := convertKeepalived(t, newMachine(fakeDisk{}), r, formatInstance("A", "10.9.0.110")); !strings.Contains(file, "checkd") {
		t.Errorf("--servers was not taken:\n%s", file)
	}
}
