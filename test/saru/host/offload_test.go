package main

import (
	"strings"
	"testing"

	"saru/internal/kernel/underlay"
	kernel "saru/test/lab"
	"saru/test/need"
)

// Bonds stand in for cards, since they have the switch for LRO.
func TestOnlyModesThatForwardKeepLROOff(t *testing.T) {
	need.Kernel(t, need.CountedClock)
	need.LinkType(t, "bond")
	l := &underlayLab{keepLab: &keepLab{modeLab: newModeLab(t, 1, "mode = 'flood'")}}
	l.stackInterfaces("bond mode active-backup", "port0")
	d1 := l.nodes[0]
	enableLRO := func() { l.must(inNamespace(d1.ns, func() error { return kernel.EnableLRO("eth0") })) }
	findLRO := func() string {
		var devices []string
		l.must(inNamespace(d1.ns, func() (err error) {
			devices, err = underlay.FindLRO("eth0")
			return err
		}))
		return strings.Join(devices, " ")
	}
	enableLRO()
	l.start()
	if findLRO() != "eth0" {
		t.Error("mode flood has switched LRO off")
	}
	l.stopCleanly(d1)

	d1.editOwnConfig("'flood'", "'auto'")
	l.start()
	if on := findLRO(); on != "" {
		t.Fatalf("mode auto serves with LRO on %s", on)
	}
	enableLRO()
	d1.awaitLogText("(LRO) is on for eth0")
	l.eventually("LRO is off again", findLRO)
	l.stopCleanly(d1)

	enableLRO()
	d1.editOwnConfig("'auto'", "'single'")
	d1.editOwnConfig(`"local"`, `"ipvs"`)
	d1.start()
	l.eventually("LRO is off for IPVS", findLRO)
}
