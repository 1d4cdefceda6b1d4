package main

import (
	"testing"
	"time"

	"saru/test/need"
)

// newTwoSubnets returns two directors in mode forward, of which d2 is in another subnet. The
// router has both subnets on one LAN, or each on its own.
func newTwoSubnets(t *testing.T, isOneLAN bool) *lab {
	l := newLab(t, 2, "")
	d1, d2, router := l.nodes[0], l.nodes[1], l.newNS()
	l.plug(router, "br0", "router", "10.9.0.1")
	l.run(router, "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0")
	if isOneLAN {
		l.run(router, "ip address add 10.9.1.1/24 dev eth0")
	} else {
		l.addBridge("br1")
		l.run(l.switchNS, "ip link set d2 master br1")
		l.plugInside(router, "eth1", "router1", "10.9.1.1")
	}
	l.must(d1.sh("ip route add default via 10.9.0.1"))
	l.must(d2.sh("ip address flush dev eth0; ip address add 10.9.1.3/24 dev eth0; ip route add default via 10.9.1.1"))
	d2.editOwnConfig(`bind = "10.9.0.3"`, `bind = "10.9.1.3"`)
	l.editConfig(`"10.9.0.3"`, `"10.9.1.3"`)
	l.editConfig("[share]", "[share]\nmode = 'forward'")
	l.startEach()
	return l
}

func TestModeForwardAcrossSubnetsIsNamed(t *testing.T) {
	t.Parallel()
	d1 := newTwoSubnets(t, false).nodes[0]
	d1.awaitStatusText("a router is between eth0 and d2, and mode forward needs all directors on one LAN")
	if out, err := d1.saru("health"); err == nil {
		t.Errorf("healthy: %s", out)
	}
	d1.checkOutput("check", 0, `WARNING +10\.9\.1\.3 is behind a router on eth0.*"routed"`)
}

func TestTwoSubnetsOnOneLANAreNoFault(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newTwoSubnets(t, true)
	l.awaitBuckets("both share", l.sharedBy(2))
	// The check needs two rounds.
	time.Sleep(10 * time.Second)
	l.nodes[0].awaitLANFault()
}
