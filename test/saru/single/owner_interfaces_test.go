package main

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/test/need"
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
	d2.await(isServedBy("d1"), hasStandby("d2"))
	awaitGateways(d1)
	d1.awaitExit("health", 0, "")
	l.stopCleanly(d1)
	awaitGateways(d2)
	if addrs := l.run(d1.ns, "ip address"); strings.Contains(addrs, gateway+"/") {
		t.Errorf("left on d1:\n%s", addrs)
	}
}

// addTunnel gives a director the interface tun0, which has a carrier until the result is closed.
func (n *node) addTunnel() *os.File {
	need.LinkType(n.T, "tun")
	need.Files(n.T, "/dev/net/tun")
	tun := &netlink.Tuntap{LinkAttrs: netlink.LinkAttrs{Name: "tun0"}, Mode: netlink.TUNTAP_MODE_TUN, Queues: 1}
	n.must(inNamespace(n.ns, func() error { return netlink.LinkAdd(tun) }))
	n.Cleanup(func() { tun.Fds[0].Close() })
	n.exec("ip", "link", "set", "tun0", "up")
	return tun.Fds[0]
}

func TestAddressesOnInterfacesWithoutMACMoveWithOwner(t *testing.T) {
	t.Parallel()
	const onLo, onTunnel = "198.51.100.1", "10.9.8.1"
	l := newRouterLab(t, "")
	l.editConfig("'10.9.0.100/24'", "'"+onLo+" dev lo', '"+onTunnel+"/24 dev tun0', '10.9.0.100/24'")
	d1, d2 := l.nodes[0], l.nodes[1]
	tunnel := d1.addTunnel()
	d2.addTunnel()
	awaitOwner := func(owner, standby *node) {
		t.Helper()
		l.awaitAnswer(l.near, onLo, owner)
		l.awaitAnswer(l.near, onTunnel, owner)
		l.eventually("the standby has neither address", func() string {
			if addrs := l.run(standby.ns, "ip address"); strings.Contains(addrs, onLo) || strings.Contains(addrs, onTunnel) {
				return addrs
			}
			return ""
		})
	}
	l.startEach()
	d2.await(isServedBy("d1"), hasStandby("d2"))
	d2.await(func(st *api.Status) bool { return slices.Contains(st.Share.VIPsByInterface["lo"], onLo) })
	awaitOwner(d1, d2)
	d1.awaitExit("health", 0, "")
	d1.checkOutput("check", 0, onTunnel+" on tun0")

	l.must(tunnel.Close())
	d2.awaitStatusText("interface tun0 is without a carrier")
	awaitOwner(d2, d1)
	d2.kill()
	l.eventually("the lease keeps clients out", func() string {
		if err := dialFromWithin(l.near, onLo, pace.lease); err == nil {
			return "d2 answers"
		}
		return ""
	})
}

// The advice for addresses on lo would be wrong here.
func TestAddressThatKeepalivedLeftIsReportedAsNotMoving(t *testing.T) {
	t.Parallel()
	l := newOwnerNetworkLab(t, 1)
	d1 := l.nodes[0]
	d1.exec("ip", "address", "add", vip4+"/24", "dev", "eth0")
	d1.start()
	d1.awaitExit("health", 1, "must be added by saru only")
	d1.checkOutput("check", 1, "stays here when the share moves")
}
