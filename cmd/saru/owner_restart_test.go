package main

import (
	"strings"
	"testing"
)

// A standby has added nothing, so it has no state file, although its table survives a crash.
func TestRestartOfKilledStandbyKeepsOperatorsAddress(t *testing.T) {
	l := newOwnerNetworkLab(t, 2)
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	l.checkOwner(d1)
	l.run(d2.ns, "ip address add "+vip4+"/24 dev eth0 label eth0:web")
	for range 2 {
		d2.start()
		d2.await(isServedBy("d1"))
		d2.kill()
	}
	if text := d2.showNetwork(); !strings.Contains(text, vip4+"/24") {
		t.Errorf("the operator's address is gone:\n%s", text)
	}
}
