package main

import (
	"testing"

	"saru/test/need"
)

func TestAnycastAddressWithoutServersIsWithdrawnAlone(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	const both = "192.0.2.10 192.0.2.11"
	l := newRoutedLab(t, 1, "route.last_resort = false")
	l.editConfig(`target = "local"`, "")
	l.editConfig(`["192.0.2.10"]`, `["192.0.2.10", "192.0.2.11"]`)
	d1 := l.nodes[0]
	l.script(d1.ns, "for a in %s; do ipvsadm -A -u $a:53 -s rr; ipvsadm -a -u $a:53 -r 10.1.50.2 -i; done", both)
	d1.start()
	d1.awaitRoutes(both, "")
	l.script(d1.ns, "ipvsadm -d -u 192.0.2.11:53 -r 10.1.50.2")
	d1.awaitRoutes(routedVIP, "")
	// Any service of the address will do.
	l.script(d1.ns, "ipvsadm -A -u 192.0.2.11:54 -s rr; ipvsadm -a -u 192.0.2.11:54 -r 10.1.50.2 -i")
	d1.awaitRoutes(both, "")
}
