package prober

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"saru/ipvs"
	"saru/partition"
)

// Probes keep away from real servers with a limit of connections, and know which schedulers give
// them all to one real server.
func TestProbeTargetsDependOnSchedulerAndThresholds(t *testing.T) {
	vips, web := []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")}, netip.MustParseAddrPort("10.9.0.100:80")
	spread, pinned := probeTarget{web, true, false, 0}, probeTarget{web, true, true, 0}
	closed := probeTarget{addr: netip.AddrPortFrom(web.Addr(), discardPort)}
	one, two, limited := []ipvs.Dest{{}}, []ipvs.Dest{{}, {}}, []ipvs.Dest{{}, {Upper: 25}}
	for _, c := range []struct {
		scheduler string
		flags     uint32
		servers   []ipvs.Dest
		want      probeTarget
	}{
		{"wlc", 0, two, spread},
		{"rr", ipvs.ServiceOnePacket, two, spread},
		{"rr", 0, limited, closed},
		{"ovf", 0, two, closed},
		{"sh", 0, two, pinned},
		{"sh", ipvs.ServiceSched1, two, pinned},
		{"sh", ipvs.ServiceSched2, two, spread},
		{"sh", 0, one, spread},
		{"mh", 0, two, pinned},
		{"mh", ipvs.ServiceSched2, two, spread},
		{"dh", 0, two, pinned},
		{"lblc", 0, two, pinned},
	} {
		p := &probePath{is4: true, listRealServers: func(ipvs.Service) ([]ipvs.Dest, error) { return c.servers, nil }}
		service := ipvs.Service{Family: unix.AF_INET, Protocol: partition.TCP, Addr: web, Scheduler: c.scheduler, Flags: c.flags}
		if got := p.selectTargets(vips, []ipvs.Service{service}, nil); len(got) != 1 || got[0] != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
	p := &probePath{is4: true, listRealServers: func(ipvs.Service) ([]ipvs.Dest, error) { return limited, nil }}
	if got := p.selectTargets(vips, []ipvs.Service{{Family: unix.AF_INET, FWMark: 1}}, nil); len(got) > 0 {
		t.Errorf("a firewall mark with a threshold may get the probes to %v", got)
	}
}
