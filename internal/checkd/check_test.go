package checkd

import (
	"strings"
	"testing"
	"time"

	"saru/health"
)

func TestAdvice(t *testing.T) {
	for _, c := range []struct {
		virtual            health.Virtual
		quiesce, sysctlOff bool
		want               string
	}{
		{health.Virtual{}, true, true, ""},
		{health.Virtual{}, false, true, "expire_nodest_conn"},
		{health.Virtual{Persistent: time.Minute}, true, true, "expire_quiescent_template"},
		{health.Virtual{Persistent: time.Minute}, true, false, ""},
		{health.Virtual{Scheduler: "mh"}, true, true, ""},
		{health.Virtual{Scheduler: "dh"}, true, true, "expire_nodest_conn"},
		{health.Virtual{ID: health.ServiceID{Protocol: "udp"}}, false, true, ""},
	} {
		s := health.Service{Virtual: c.virtual, Servers: []health.Server{{Quiesce: c.quiesce, Probes: []*health.Probe{{}}}}}
		got := advise(&health.Config{Services: []health.Service{s, s}}, func(string) bool { return c.sysctlOff })
		if len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
