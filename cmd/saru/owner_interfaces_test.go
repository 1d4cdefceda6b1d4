package main

import (
	"strings"
	"testing"

	"github.com/vishvananda/netns"
)

func TestSameLinkLocalGatewayOnTwoInterfaces(t *testing.T) {
	t.Parallel()
	const gateway = "fe80::1"
	l := newRouterLab(t, "")
	l.editConfig("'10.9.0.100/24'", "'10.9.0.100/24', 'fe80::1/64', 'fe80::1/64 dev eth1'")
	d1, d2 := l.nodes[0], l.nodes[1]
	awaitGateways := func(n *node) {
		t.Helper()
		for device, host := range map[string]netns.NsHandle{"eth0": l.near, "eth1": l.far} {
			l.eventually("the gateway is at "+device+" of "+n.name, func() string {
				// Sending fails until the interface's own address is usable.
				_ = inNamespace(host, func() error { return sendOneDatagram("", gateway+"%"+indexOfEth0()) })
				if entry := l.run(host, "ip neigh show "+gateway); !strings.Contains(entry, n.macOf(device)) {
					return "the entry is " + entry
				}
				return ""
			})
		}
		if addrs := l.run(n.ns, "ip address"); strings.Count(addrs, gateway+"/64") != 2 {
			t.Errorf("%s has\n%s", n.name, addrs)
		}
	}
	l.startEach()
	d2.awaitStatusText("d1 has share 1; standby: d2")
	awaitGateways(d1)
	d1.awaitExit("health", 0, "")
	l.stopCleanly(d1)
	awaitGateways(d2)
	if addrs := l.run(d1.ns, "ip address"); strings.Contains(addrs, gateway+"/") {
		t.Errorf("left on d1:\n%s", addrs)
	}
}
