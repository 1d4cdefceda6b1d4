package source

import (
	"net/netip"
	"testing"
	"time"

	"saru/ipvs"
	"saru/ipvs/usersync"
)

func TestDumpLeavesOutSupersededTemplates(t *testing.T) {
	for _, c := range []struct {
		name, virtual, dest string
		template, listed    bool
	}{
		{"a valid template", "10.0.0.1:80", "10.0.0.2:80", true, true},
		{"invalidated by Linux 7.1", "10.0.0.1:80", "10.0.0.2:65535", true, false},
		{"of a fwmark, invalidated by Linux 7.1", "0.0.0.5:0", "10.0.0.2:65535", true, false},
		{"invalidated by an older kernel", "10.0.0.1:65535", "10.0.0.2:65535", true, true},
		{"a connection to the last port", "10.0.0.1:80", "10.0.0.2:65535", false, true},
	} {
		r := usersync.Record{Remaining: time.Minute}
		r.Client = netip.MustParseAddrPort("192.0.2.1:0")
		r.Virtual, r.Dest, r.Template = netip.MustParseAddrPort(c.virtual), netip.MustParseAddrPort(c.dest), c.template
		if listed := new(Entry).set(&r, ipvs.Timeouts{}); listed != c.listed {
			t.Errorf("%s: listed is %t, want %t", c.name, listed, c.listed)
		}
	}
}
