package director

import (
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"saru/ipvs"
	"saru/partition"
)

func TestFilling(t *testing.T) {
	at := func(s string) ipvs.Service { return ipvs.Service{Addr: netip.MustParseAddrPort(s)} }
	web, mail, foreign := at("10.9.0.100:80"), at("10.9.0.100:25"), at("10.9.0.99:80")
	mark4, mark6 := ipvs.Service{Family: unix.AF_INET, FWMark: 1}, ipvs.Service{Family: unix.AF_INET6, FWMark: 1}
	r := fillingReader{vips: partition.Hosts(web.Addr.Addr()), is: noServices}
	for _, step := range []struct {
		name     string
		services []ipvs.Service
		weight   uint32
		want     filling
	}{
		{"empty", nil, 1, noServices},
		{"the first service comes", []ipvs.Service{web}, 1, noServices},
		{"another comes", []ipvs.Service{web, mail}, 1, noServices},
		{"no more come, the real servers are quiesced", []ipvs.Service{web, mail}, 0, noServers},
		{"they are up", []ipvs.Service{web, mail}, 1, filled},
		{"one service goes", []ipvs.Service{mail}, 1, filled},
		{"a mark takes its place", []ipvs.Service{mark4}, 1, filled},
		{"other shares' services remain", []ipvs.Service{foreign, mark6}, 1, noServices},
	} {
		r.services = func() ([]ipvs.Service, error) { return slices.Clone(step.services), nil }
		r.dests = func(s ipvs.Service) ([]ipvs.Dest, error) {
			if !slices.Contains(step.services, s) {
				return nil, nil
			}
			return []ipvs.Dest{{Weight: step.weight}}, nil
		}
		if err := r.read(); err != nil || r.is != step.want {
			t.Errorf("%s: %d, %v; want %d", step.name, r.is, err, step.want)
		}
	}
}
