package preflight

import (
	"net/netip"
	"testing"

	"saru/health"
)

func TestDirectorsAsRealServersAreRefusedOnlyIfConnectionsMustFail(t *testing.T) {
	own, other := netip.MustParseAddrPort("10.9.0.2:80"), netip.MustParseAddrPort("10.9.0.3:80")
	for name, c := range map[string]struct {
		mode               string
		change             func(*health.Service)
		isNamed, isCertain bool
	}{
		"forward":           {"forward", func(*health.Service) {}, true, true},
		"flood":             {"flood", func(*health.Service) {}, true, false},
		"single":            {"single", func(*health.Service) {}, true, false},
		"a mark":            {"flood", func(s *health.Service) { s.ID.Mark = 1 }, false, false},
		"a mark in forward": {"forward", func(s *health.Service) { s.ID.Mark = 1 }, true, true},
		"a hash":            {"flood", func(s *health.Service) { s.Scheduler = "mh" }, false, false},
		"a reserve":         {"forward", func(s *health.Service) { s.Servers[1].Tier = 1 }, true, false},
		"perhaps a witness": {"forward", func(s *health.Service) { s.Servers = s.Servers[1:] }, true, false},
		"each has itself":   {"forward", func(s *health.Service) { s.Servers = s.Servers[:1] }, false, false},
		"NAT":               {"single", func(s *health.Service) { s.Servers[0].Forward, s.Servers[1].Forward = health.NAT, health.NAT }, false, false},
	} {
		s := health.Service{Scheduler: "wlc"}
		for _, at := range []netip.AddrPort{own, other} {
			s.Servers = append(s.Servers, health.Server{Addr: at, Forward: health.DirectRouting, Weight: 1})
		}
		c.change(&s)
		d := Directors{Mode: c.mode, Own: []netip.Addr{own.Addr()}, Others: []netip.Addr{other.Addr()}}
		if text, isCertain := d.DescribeUseAsRealServers([]health.Service{s}); (text != "") != c.isNamed || isCertain != c.isCertain {
			t.Errorf("%s: certain %v, %q", name, isCertain, text)
		}
	}
}
