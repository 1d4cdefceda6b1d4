package loader

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"saru/internal/checkd/settings"
)

func TestConversionNamesConnectionsThatStayOnAnUnusedServer(t *testing.T) {
	const check, sorry = "TCP_CHECK {\n}", "\nsorry_server 10.9.0.22 3306"
	for _, c := range []struct {
		protocol, service, server  string
		namesFailed, namesFallback bool
	}{
		{"TCP", "lb_kind NAT", check, true, false},
		{"TCP", "lb_kind NAT" + sorry, check, true, true},
		{"TCP", "lb_kind DR" + sorry, check, false, true},
		{"TCP", "lb_kind DR", check, false, false},
		{"TCP", "lb_kind DR\nsorry_server 127.0.0.1 3306", check, false, false},
		{"TCP", "lb_kind NAT", "", false, false},
		{"TCP", "lb_kind NAT\ninhibit_on_failure", check, false, false},
		{"TCP", "lb_kind NAT\npersistence_timeout 1" + sorry, check, true, true},
		{"UDP", "lb_kind NAT" + sorry, check, false, false},
	} {
		text := fmt.Sprintf("virtual_server 10.9.0.100 3306 {\nprotocol %s\n%s\nreal_server 10.9.0.21 3306 {\n%s\n}\n}\n", c.protocol, c.service, c.server)
		l := Loader{Files: fstest.MapFS{"f": {Data: []byte(text)}}}
		r, err := l.Load(t.Context(), "f")
		if err != nil {
			t.Fatal(err)
		}
		var report settings.Report
		RemarkOnGeneralRules(&settings.File{}, r.Services, settings.FileLine{File: "f"}, &report)
		got := fmt.Sprint(report.ListRemarks())
		if strings.Contains(got, "stay on a failed server") != c.namesFailed || strings.Contains(got, "stay on the fallback") != c.namesFallback {
			t.Errorf("%+v gives %s", c, got)
		}
	}
}

func TestConversionEndsConnectionsWhereOldProgramDeletedServers(t *testing.T) {
	const sorry = "\nsorry_server 10.9.0.22 3306"
	for _, c := range []struct {
		service string
		want    bool
	}{
		{"lb_kind NAT", true},
		{"lb_kind DR" + sorry, true},
		{"lb_kind DR", true},
		{"lb_kind NAT\ninhibit_on_failure", false},
		{"lb_kind DR\nsorry_server_inhibit" + sorry, false},
	} {
		text := fmt.Sprintf("virtual_server 10.9.0.100 3306 {\nprotocol TCP\n%s\nreal_server 10.9.0.21 3306 {\nTCP_CHECK {\n}\n}\n}\n", c.service)
		for _, isImporting := range []bool{true, false} {
			l := Loader{Files: fstest.MapFS{"f": {Data: []byte(text)}}, IsImporting: isImporting}
			r, err := l.Load(t.Context(), "f")
			if err != nil {
				t.Fatal(err)
			}
			// A file that checkd runs as it is must mean what it means to older directors.
			if got := r.Services[0].EndsConnections; got != (c.want && isImporting) {
				t.Errorf("%+v, importing %t: end_connections is %t", c, isImporting, got)
			}
		}
	}
}

func TestFailedMasqServerIsSaidToStayOnlyWhereItDoes(t *testing.T) {
	const text = "quiescent=no\nvirtual=10.9.0.100:80\n\treal=10.9.0.21:80 masq\n\tprotocol=tcp\n\tchecktype=connect\n"
	for _, isImporting := range []bool{true, false} {
		l := Loader{Files: fstest.MapFS{"f": {Data: []byte(text)}}, IsImporting: isImporting}
		r, err := l.Load(t.Context(), "f")
		if err != nil {
			t.Fatal(err)
		}
		if ends := r.Services[0].EndsConnections; strings.Contains(fmt.Sprint(r.Remarks), "is not deleted") == ends {
			t.Errorf("end_connections is %t, and the remarks are %q", ends, r.Remarks)
		}
	}
}
