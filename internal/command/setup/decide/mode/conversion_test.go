package mode_test

import (
	"net/netip"
	"testing"

	"saru/health"
	"saru/internal/checkd/writer"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/test/lib/fixture/setuptest"
)

func TestEveryConversionHasOneActiveDirectorUnlessModeAsksForMore(t *testing.T) {
	const service = "virtual=10.9.0.100:3306\n\treal=10.9.0.21:3306 gate\n"
	const mon = "hostgroup db 10.9.0.21\n\nwatch db\n service mysql\n  interval 5s\n  monitor tcp.monitor -p 3306\n  period wd {Sun-Sat}\n" +
		"   alert lvs.alert -P tcp -V 10.9.0.100:3306 -R 10.9.0.21 -W 1 -F dr\n   upalert lvs.alert -P tcp -V 10.9.0.100:3306 -R 10.9.0.21 -W 1 -F dr -u\n"
	const nodes = "node walter\nnode wendy\n"
	instance := setuptest.FormatInstance("A", "10.9.0.110")
	ha, k := request.Request{ConvertFrom: "ha.cf"}, request.Request{ConvertFrom: "k"}
	for name, c := range map[string]struct {
		disk setuptest.FakeDisk
		r    request.Request
	}{
		"ldirectord":                {disk: setuptest.FakeDisk{"l.cf": service}, r: request.Request{ConvertFrom: "l.cf"}},
		"ldirectord without IPVS":   {disk: setuptest.FakeDisk{"l.cf": service}, r: request.Request{ConvertFrom: "l.cf", Target: request.TargetLocal}},
		"heartbeat with ldirectord": {disk: setuptest.FakeDisk{"ha.cf": nodes, "haresources": "walter 10.9.0.100 ldirectord::l.cf", "l.cf": service}, r: ha},
		"heartbeat with mon":        {disk: setuptest.FakeDisk{"ha.cf": nodes, "haresources": "walter 10.9.0.100 mon", "/etc/mon.cf": mon}, r: ha},
		"the kernel's table":        {disk: nil, r: request.Request{ConvertFrom: machine.KernelTable}},
		"no virtual server":         {disk: setuptest.FakeDisk{"k": instance}, r: k},
		"a farm":                    {disk: setuptest.FakeDisk{"k": instance + setuptest.FormatServiceOn("", "", "10.9.0.21", "10.9.0.22")}, r: k},
		"the servers of both":       {disk: setuptest.FakeDisk{"k": instance + setuptest.FormatServiceOn("", "", "10.9.0.2", "10.9.0.3")}, r: k},
	} {
		t.Run(name, func(t *testing.T) {
			m := setuptest.NewMachine(c.disk)
			m.ReadIPVSTable = func() ([]writer.Service, error) {
				id := health.ServiceID{Protocol: spec.ProtocolTCP, Addr: netip.MustParseAddrPort("10.9.0.100:3306")}
				server := health.Real{Addr: netip.MustParseAddrPort("10.9.0.21:3306"), Forward: health.DirectRouting, Weight: 1}
				return []writer.Service{{ID: id, Servers: []writer.Server{{Real: server}}}}, nil
			}
			c.r.Peers = request.ListFlag{"10.9.0.3"}
			for flag, want := range map[string]string{"": "single", "forward": "forward"} {
				c.r.Mode = flag
				files, _, err := setuptest.GenerateFiles(t.Context(), m, c.r, nil, "/etc/saru")
				must(t, err)
				if mode, _ := files.ReadMode(); mode != want {
					t.Errorf("with --mode %q the mode is %s", flag, mode)
				}
			}
		})
	}
}
