package loader

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"saru/health"
)

// An operator reported that keepalived's reload fails with so many services and servers.
const largeServices, largeServers = 2284, 37298

// layouts write one farm in each format. A server's arguments are its address, its
// weight and its VIP.
var layouts = []struct{ format, top, head, server, tail string }{
	{FormatTOML, "[check.web]\nhttp = {}\n", "[[service]]\nlisten = '%s:80'\ncheck = 'web'\nservers = [\n", "'%[1]s weight=%[2]d',\n", "]\n"},
	{FormatLdirectord, "", "virtual=%s:80\n\tscheduler=wlc\n", "\treal=%[1]s:80 gate %[2]d\n", ""},
	{FormatKeepalived, "", "virtual_server %s 80 {\nprotocol TCP\nlb_kind DR\n", "real_server %[1]s 80 {\nweight %[2]d\nHTTP_GET {\nurl {\npath /\n}\n}\n}\n", "}\n"},
	{FormatMon, "", "# %s\n", "watch %[1]s\nservice http\ninterval 1s\nmonitor http.monitor\nperiod\nalert lvs.alert -V %[3]s:80 -R %[1]s -W %[2]d\n\n", ""},
}

func farm(layout, services, servers int) string {
	l := layouts[layout]
	var b strings.Builder
	b.WriteString(l.top)
	for i := range services {
		vip := fmt.Sprintf("10.0.%d.%d", i/256, i%256)
		fmt.Fprintf(&b, l.head, vip)
		for j := i; j < servers; j += services {
			fmt.Fprintf(&b, l.server, fmt.Sprintf("10.1.%d.%d", j/256, j%256), j%7, vip)
		}
		b.WriteString(l.tail)
	}
	return b.String()
}

func TestAllFormatsGiveTheSameTable(t *testing.T) {
	want := table(mustLoad(t, farm(0, 30, 500)), health.Up).String()
	for i, l := range layouts {
		r := mustLoad(t, farm(i, 30, 500))
		if got := table(r, health.Up).String(); got != want || len(r.Probes) != 500 {
			t.Errorf("%s gives %d checks and:\n%s", l.format, len(r.Probes), got)
		}
	}
}

func BenchmarkLoad(b *testing.B) {
	for i, l := range layouts {
		b.Run(l.format, func(b *testing.B) {
			text := farm(i, largeServices, largeServers)
			for b.Loop() {
				if r := mustLoad(b, text); len(r.Services) != largeServices || len(r.Probes) != largeServers {
					b.Fatalf("%d services, %d probes", len(r.Services), len(r.Probes))
				}
			}
		})
	}
}

func BenchmarkTable(b *testing.B) {
	r := mustLoad(b, farm(0, largeServices, largeServers))
	now := time.Now()
	st := &health.State{Verdicts: map[health.TargetCheckID]health.Verdict{}}
	for i, p := range r.Probes {
		st.Verdicts[p.ID] = health.Verdict{Status: health.Status(i % 3), Since: now}
	}
	for b.Loop() {
		r.Table(st, now)
	}
}
