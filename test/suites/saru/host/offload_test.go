package host

import (
	"strings"
	"testing"

	"saru/internal/kernel/underlay"
	kernel "saru/test/lib/lab"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// Bonds stand in for cards, since they have the switch for LRO.
func TestOnlyModesThatForwardKeepLROOff(t *testing.T) {
	need.Kernel(t, need.CountedClock)
	need.LinkType(t, "bond")
	l := &publishedPort{KeptConnections: &sarulab.KeptConnections{ClientLAN: sarulab.NewClientLAN(t, 1, "mode = 'flood'")}}
	l.stackInterfaces("bond mode active-backup", "port0")
	d1 := l.Nodes[0]
	enableLRO := func() { l.Must(sarulab.InNamespace(d1.NS, func() error { return kernel.EnableLRO("eth0") })) }
	findLRO := func() string {
		var devices []string
		l.Must(sarulab.InNamespace(d1.NS, func() (err error) {
			devices, err = underlay.FindLRO("eth0")
			return err
		}))
		return strings.Join(devices, " ")
	}
	enableLRO()
	l.Start()
	if findLRO() != "eth0" {
		t.Error("mode flood has switched LRO off")
	}
	l.StopCleanly(d1)

	d1.EditOwnConfig("'flood'", "'forward'")
	l.Start()
	if on := findLRO(); on != "" {
		t.Fatalf("mode forward serves with LRO on %s", on)
	}
	enableLRO()
	d1.AwaitLogText("(LRO) is on for eth0")
	l.Eventually("LRO is off again", findLRO)
	l.StopCleanly(d1)

	enableLRO()
	d1.EditOwnConfig("'forward'", "'single'")
	d1.EditOwnConfig(`"local"`, `"ipvs"`)
	d1.Start()
	l.Eventually("LRO is off for IPVS", findLRO)
}
