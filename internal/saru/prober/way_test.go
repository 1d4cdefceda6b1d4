package prober

import (
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/saru/probe"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/ipvs"
	"saru/partition"
)

// A director that waits for keepalived does not know the services. A reset from a closed
// port must not acquit a director that reaches no real server.
func TestEmptyIPVSIsNoWitness(t *testing.T) {
	s := &settings.Share{VIPs: partition.Hosts(netip.MustParseAddr("10.9.0.100")), IPVS: true, Buckets: 256, Sense: partition.SrcPort, Method: partition.ByHash}
	full := partition.FullSet(s.Buckets)
	h := &held{now: full, before: []partition.Set{full, full}}
	udp := func(at string) []services.Virtual {
		return []services.Virtual{{Service: ipvs.Service{Family: unix.AF_INET, Protocol: partition.UDP, Addr: netip.MustParseAddrPort(at)}}}
	}
	for _, c := range []struct {
		name     string
		services []services.Virtual
		want     probe.View
	}{
		{"no service", nil, probe.Unknown},
		{"another share's", udp("10.9.0.99:53"), probe.Unknown},
		{"UDP", udp("10.9.0.100:53"), probe.Serves},
		{"a mark", []services.Virtual{{Service: ipvs.Service{Family: unix.AF_INET, FWMark: 1}}}, probe.Serves},
	} {
		w := newClientWay("d1", 1, true, false)
		w.follow(s, func() ([]services.Virtual, error) { return c.services, nil }, time.Second, true)
		w.own = netip.MustParseAddr("10.9.0.2")
		w.look(time.Second, map[string]*held{"d1": {}, "d2": h}, nil)
		for _, a := range w.watcher.Next(time.Second, w.field) {
			w.done(time.Second, a, w.outcome(a, Reply{Sent: true, Came: true}, h))
		}
		if got := w.watcher.Report(time.Second).Views["d2"]; got != c.want {
			t.Errorf("%s: it reports %q, want %q", c.name, got, c.want)
		}
	}
}
