package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/test/need"
)

// After its link has come up, a director's own IPv6 addresses are tentative for a second or two.
// An owner has only the virtual ones meanwhile, and must resolve its neighbours from those.
func TestOwnerWithoutOwnIPv6AddressResolvesNeighbours(t *testing.T) {
	l := newModeLab(t, 1, "mode = \"single\"\nlocal = \"owner\"")
	l.editConfig(fmt.Sprintf("%q", vip6), fmt.Sprintf("%q", vip6+"/64"))
	d1 := l.nodes[0]
	l.run(d1.ns, "ip link set eth0 addrgenmode none")
	l.run(d1.ns, "ip -6 addr flush dev eth0")
	d1.start()
	d1.await(isServedBy("d1"))
	const host = "2001:db8:9::9"
	// A solicitation of the host would tell the director its MAC.
	l.run(l.host, "ip neigh replace "+vip6+" dev eth0 nud permanent lladdr "+d1.macOf("eth0"))
	l.run(d1.ns, "ip neigh flush all")
	l.eventually("the owner resolves the host", func() string {
		l.must(inNamespace(d1.ns, func() error { return sendOneDatagram(vip6, host) }))
		if entry := l.run(d1.ns, "ip neigh show "+host); !strings.Contains(entry, "lladdr") {
			return "the entry is " + entry
		}
		return ""
	})
}

// A director without a carrier hears nothing. That is no fault of a VLAN or of ARP inspection.
func TestPulledCableIsReportedAsNothingElse(t *testing.T) {
	need.Long(t)
	l := newRouterLab(t, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startEach()
	l.checkOwner(d1)
	l.run(l.switchNS, "ip link set d1-far down")
	l.awaitAnswer(l.far, farVIP4, d2)
	d2.awaitStatusText("interface eth1 is without a carrier")
	// A missing reply becomes a fault after two rounds of the check.
	for end := time.Now().Add(13 * time.Second); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if out, _ := d1.saru("health"); strings.Contains(out, "no reply to") {
			t.Fatalf("saru health: %s", out)
		}
	}
}

// A restart would make the share wait for the mistyped interface.
func TestReloadWithMissingInterfaceAdvisesNoRestart(t *testing.T) {
	l := newModeLab(t, 1, "mode = \"single\"\nlocal = \"owner\"")
	d1 := l.nodes[0]
	d1.start()
	l.checkOwner(d1)
	l.editConfig(fmt.Sprintf("%q", vip6), fmt.Sprintf("%q, '10.9.6.1/24 dev eht1'", vip6))
	d1.signal(syscall.SIGHUP)
	d1.awaitExit("health", 1, "this machine has no interface eht1")
	l.checkOwner(d1)
}

func TestPulledCableIsNoSplitOfTheLAN(t *testing.T) {
	s := newSplitSite(t, splitSiteOptions{mode: "single", directors: 2})
	d1 := s.nodes[0]
	s.startEach()
	d1.await(hasAnyStandby)
	s.run(s.switchNS, "ip link set d1 down")
	d1.awaitStatusText("interface eth0 is without a carrier")
	s.eventually("clients are served", s.findUnservedClient)
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if out, _ := d1.saru("health"); strings.Contains(out, "cut off from") {
			t.Fatalf("saru health: %s", out)
		}
	}
}
